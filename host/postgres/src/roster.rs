//! The SQL for the list of hosts and the history of ownership changes.

use std::io;
use std::time::Duration;

use oncue_core::time::Timestamp;
use oncue_store::cluster::{Connection as _, HostReport, HostRow, Roster, Takeover};
use tokio_postgres::Row;

use crate::session::Session;
use crate::statements::{identity, number, to_bigint};

/// The statement that writes a host's status to the `hosts` table.
///
/// It commits asynchronously, so that hosts can still report their status while synchronous commits
/// hang. It limits the lease's length to an hour, because a damaged value could overflow.
const ANNOUNCE: &str = "
    WITH gone AS (
        DELETE FROM hosts WHERE nonce IN (
            SELECT nonce FROM hosts WHERE nonce <> $1 AND (seen < now() - interval '1 hour'
                OR name = $2 AND (url = $3
                    OR seen < now() - interval '1 ms'
                        * (SELECT least(greatest(length_ms, 0), 3600000) FROM lease)))
            FOR UPDATE SKIP LOCKED
        )
    )
    INSERT INTO hosts
        (nonce, name, url, version, applied, lag_ms, trouble, clock_ms, note_keys, notes)
    VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)
    ON CONFLICT (nonce) DO UPDATE SET applied = $5, lag_ms = $6, trouble = $7, clock_ms = $8,
        note_keys = $9, notes = $10, seen = now()
    RETURNING set_config('synchronous_commit', 'off', true)";

const HOSTS: &str = "
    SELECT nonce, name, url, version, applied, lag_ms, trouble, clock_ms, note_keys, notes,
        (extract(epoch FROM seen) * 1000)::bigint AS seen
    FROM (SELECT * FROM hosts ORDER BY seen DESC LIMIT 256) recent ORDER BY name, nonce";

const TAKEOVERS: &str = "
    SELECT epoch, from_host, to_host, reason, (extract(epoch FROM at) * 1000)::bigint AS at
    FROM takeovers ORDER BY epoch DESC LIMIT 100";

pub(crate) fn announce(session: &mut Session, report: &HostReport) -> io::Result<()> {
    let (keys, notes): (Vec<_>, Vec<_>) = report.notes.iter().unzip();
    let host = &report.identity;
    let announced = session.query(
        ANNOUNCE,
        &[
            &to_bigint(report.nonce),
            &host.name,
            &host.url,
            &host.version,
            &to_bigint(report.applied),
            &to_bigint(report.lag.as_millis() as u64),
            &report.trouble,
            &to_bigint(report.now.0),
            &keys,
            &notes,
        ],
    );
    announced.map(drop)
}

pub(crate) fn read(session: &mut Session) -> io::Result<Roster> {
    Ok(Roster {
        state: session.look()?,
        hosts: session.query(HOSTS, &[])?.iter().map(host).collect(),
        takeovers: session
            .query(TAKEOVERS, &[])?
            .iter()
            .map(takeover)
            .collect(),
    })
}

fn host(row: &Row) -> HostRow {
    let [keys, notes]: [Vec<String>; 2] = [row.get("note_keys"), row.get("notes")];
    HostRow {
        report: HostReport {
            nonce: number(row, "nonce"),
            identity: identity(row),
            applied: number(row, "applied"),
            lag: Duration::from_millis(number(row, "lag_ms")),
            trouble: row.get("trouble"),
            now: Timestamp(number(row, "clock_ms")),
            notes: keys.into_iter().zip(notes).collect(),
        },
        seen: Timestamp(number(row, "seen")),
    }
}

fn takeover(row: &Row) -> Takeover {
    Takeover {
        epoch: number(row, "epoch"),
        at: Timestamp(number(row, "at")),
        from: row.get("from_host"),
        to: row.get("to_host"),
        reason: row.get("reason"),
    }
}
