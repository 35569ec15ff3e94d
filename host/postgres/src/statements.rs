//! The SQL for the lease, the log and the base snapshots. Each statement is its own READ COMMITTED
//! transaction.

use std::io;
use std::time::Duration;

use oncue_core::time::Timestamp;
use oncue_store::cluster::{
    BaseSnapshot, Beat, Claim, Connection, Entry, HostReport, Identity, Lease, Reason, Roster,
    State,
};
use oncue_store::log::Position;
use tokio_postgres::Row;

use crate::roster;
use crate::session::Session;

/// The assumed response size when reading log entries or part of a snapshot, in bytes. It
/// determines the timeout of those queries. A single log entry can be this large.
const READ_BYTES: usize = 16 * 1024 * 1024;

/// Expands to the SQL condition that the rest of the database confirms the row of `base`, which no
/// checksum covers.
///
/// The snapshot's last log entry and the next one both record its checksum, and one match is
/// enough. Pruning keeps both. If the log has neither entry, there are two valid cases. A restored
/// snapshot has number 1 and the checksum of its parts. Otherwise log rows were deleted, and the
/// lease must show that the log once reached the snapshot. In every case, the position that
/// [`PUBLISH`] recorded for this snapshot must match. Older versions recorded none.
macro_rules! base_is_confirmed {
    () => {
        "CASE base.id
            WHEN 0 THEN base.number = 0 AND (base.begun <> 0 OR NOT EXISTS (SELECT FROM base_parts))
            ELSE base.parts > 0 AND coalesce(
                (SELECT bool_or(base.checksum =
                        CASE log.number WHEN base.number THEN log.checksum ELSE log.previous END)
                    FROM log
                    WHERE log.number IN (base.number, least(base.number, 9223372036854775806) + 1)),
                (base.number = 1 AND base.checksum = base.parts_checksum)
                    OR base.number BETWEEN 1 AND (SELECT acknowledged FROM lease)
            ) AND NOT EXISTS (SELECT FROM documents WHERE documents.name = 'base-position'
                AND split_part(encode(body, 'escape'), ' ', 1) = base.id::text
                AND encode(body, 'escape') <> concat_ws(' ', base.id, base.number, base.checksum)
            ) END"
    };
}

/// The query that reads the store's lease, its latest snapshot and the end position of its log.
///
/// The reported end position is never before the snapshot, because the snapshot contains all
/// changes up to its own position.
///
/// A snapshot with a damaged header is reported at position 0. A host with a local copy then
/// follows the log alone, and can take over and replace the snapshot. This does not apply before
/// the first owner, when there is no log to follow.
const LOOK: &str = concat!(
    "
    WITH snapshot AS MATERIALIZED (SELECT *, (SELECT epoch FROM lease) = 0 OR ",
    base_is_confirmed!(),
    " AS is_trusted FROM base)
    SELECT origin, lease.epoch, beat, nonce, name, url, lease.version, length_ms, acknowledged,
        successor, id, begun, base.number, base.checksum, base.start, parts, bytes, message_bytes,
        parts_checksum, coalesce(last.number, base.number) AS end_number,
        coalesce(last.checksum, base.checksum) AS end_checksum, last.previous AS end_previous,
        coalesce(last.start + octet_length(last.batch), base.start) AS end_offset,
        (SELECT convert_from(body, 'UTF8') FROM documents WHERE documents.name = 'loss') AS loss,
        coalesce((SELECT encode(body, 'escape')::bigint FROM documents
            WHERE documents.name = 'loss-accepted'), 0) AS loss_accepted,
        (extract(epoch FROM clock_timestamp()) * 1000)::bigint AS now
    FROM oncue_store, lease, (
        SELECT id, begun, start, parts, bytes, message_bytes, parts_checksum,
            number * is_trusted::int AS number, checksum * is_trusted::int AS checksum
        FROM snapshot
    ) base
    LEFT JOIN (SELECT * FROM log ORDER BY number DESC LIMIT 1) last ON last.number >= base.number"
);

const CLAIM: &str = "
    WITH claimed AS (
        UPDATE lease SET epoch = epoch + 1, beat = beat % 9223372036854775807 + 1, nonce = $3,
            name = $4, url = $5, version = $6, length_ms = $7, successor = NULL
        WHERE epoch = $1 AND beat = $2 RETURNING epoch, carried
    ), noted AS (
        INSERT INTO takeovers (epoch, from_host, to_host, reason)
        SELECT epoch, $8, $4, $9 FROM claimed WHERE $9::text IS NOT NULL
    ), forgotten AS (
        DELETE FROM takeovers WHERE EXISTS (SELECT FROM claimed)
            AND epoch <= (SELECT epoch FROM takeovers ORDER BY epoch DESC OFFSET 99 LIMIT 1)
    ) SELECT carried FROM claimed";

/// The statement that appends a log entry. It first checks that the log ends where expected,
/// because an operator could restore a database dump while the connection is open.
const APPEND: &str = "
    INSERT INTO log (number, checksum, previous, epoch, start, batch)
    SELECT $1, $2, $3, $4, $5, $6 FROM lease
    WHERE epoch = $4::bigint AND $3::bigint = coalesce(
        (SELECT checksum FROM log WHERE number = $1::bigint - 1),
        (SELECT checksum FROM base WHERE number = $1::bigint - 1)
    ) FOR SHARE RETURNING true";

/// The statement that renews the lease. Here and in [`CLAIM`] the counter wraps around, so that a
/// damaged value cannot overflow.
const BEAT: &str = "
    UPDATE lease SET beat = beat % 9223372036854775807 + 1, acknowledged = $2,
        carried = coalesce($3, carried)
    WHERE epoch = $1
        AND (EXISTS (SELECT FROM log WHERE number = $2) OR (SELECT number FROM base) = $2)
    RETURNING true";

const READ: &str = "
    SELECT number, checksum, previous, epoch, start, batch FROM log
    WHERE number > $1 AND number <= least($2, $1 + 4096)
        AND start < $3 + (SELECT start FROM log WHERE number = $1 + 1)
    ORDER BY number";

/// The statement that makes an uploaded snapshot the current one. The current snapshot's number is
/// ignored if its header is damaged, or if its checksum identifies an earlier log entry.
///
/// It also records the new position in `documents`, which confirms the header if the log is lost.
const PUBLISH: &str = concat!(
    "
    WITH published AS (
        UPDATE base SET id = $1, begun = 0, number = $2, checksum = $3, start = $4, parts = $5,
            bytes = $6, message_bytes = $7, parts_checksum = $8
        WHERE begun = $1 AND (number <= $2 OR NOT ",
    base_is_confirmed!(),
    "
                OR EXISTS (SELECT FROM log WHERE log.number <= $2 AND log.checksum = base.checksum))
            AND (SELECT count(*) FROM base_parts WHERE id = $1) = $5
            AND (EXISTS (SELECT FROM log WHERE number = $2 AND checksum = $3)
                OR (number < $2 AND EXISTS (SELECT FROM lease WHERE epoch = 0 FOR SHARE)))
        RETURNING id, number, checksum
    ) INSERT INTO documents (name, body)
    SELECT 'base-position', convert_to(concat_ws(' ', id, number, checksum), 'UTF8') FROM published
    ON CONFLICT (name) DO UPDATE SET body = excluded.body RETURNING true"
);

/// The query that returns a row if snapshot parts or log entries are missing. It reads the current
/// snapshot's position itself, so that concurrent pruning does not look like a gap.
///
/// It also returns a row if the snapshot's header is damaged. If the log has neither the snapshot's
/// last entry nor the next one, the checksum must not belong to another entry.
const GAP: &str = concat!(
    "
    SELECT FROM base
    WHERE (SELECT count(*) FROM base_parts WHERE base_parts.id = base.id) < parts
        OR (SELECT count(*) FROM log
            WHERE log.number > greatest($1::bigint, base.number) AND log.number <= $2::bigint
        ) < $2::bigint - greatest($1::bigint, base.number)
        OR CASE
            WHEN NOT ",
    base_is_confirmed!(),
    " THEN true
            WHEN base.id = 0 THEN false
            WHEN EXISTS (SELECT FROM log WHERE number IN (base.number, base.number + 1)) THEN false
            ELSE EXISTS (SELECT FROM log WHERE log.checksum = base.checksum)
        END"
);

/// The statement that deletes obsolete log entries and snapshot parts. Each run deletes at most
/// 4,096 entries, about 8 MiB of entries, and two snapshot parts. No entry is deleted while the
/// snapshot's header is damaged.
const PRUNE: &str = concat!(
    "
    WITH first AS (SELECT number, start FROM log ORDER BY number LIMIT 1), entries AS (
        DELETE FROM log WHERE (SELECT start FROM first) < $1
            AND number < (SELECT least(base.number, first.number + 4096) FROM base, first WHERE ",
    base_is_confirmed!(),
    ")
            AND start < (SELECT least($1, start + 8388608) FROM first)
        RETURNING true
    ), parts AS (
        DELETE FROM base_parts WHERE (id, part) IN (
            SELECT old.id, part FROM base_parts old, base WHERE old.id NOT IN (base.id, begun)
            LIMIT 2
        ) RETURNING true
    ) SELECT FROM entries UNION ALL SELECT FROM parts LIMIT 1"
);

/// The statement that marks the database as having lost committed data.
///
/// It also revokes the ownership lease. This stops the current owner, which may not have noticed
/// the loss, and any failover in progress.
///
/// Finally, it caps `acknowledged`, the number of the last durable log entry, at the actual end of
/// the log. New entries reuse the lost numbers, and would otherwise count as durable.
const RECORD_LOSS: &str = "
    WITH marked AS (
        INSERT INTO documents (name, body) SELECT 'loss', $1::bytea WHERE NOT EXISTS (
            SELECT FROM documents WHERE CASE name
                WHEN 'loss-accepted' THEN encode(body, 'escape')::bigint > $2::bigint END
        ) ON CONFLICT DO NOTHING RETURNING true
    ) UPDATE lease SET epoch = epoch + 1, nonce = 0, successor = NULL,
        acknowledged = least(acknowledged, log_end)
    FROM (SELECT greatest(number, (SELECT max(number) FROM log)) AS log_end FROM base) found
    WHERE EXISTS (SELECT FROM marked)
        OR (acknowledged > log_end AND EXISTS (SELECT FROM documents WHERE name = 'loss'))";

const ACCEPT_LOSS: &str = "
    WITH held AS (SELECT FROM lease WHERE nonce = $1 FOR SHARE), cleared AS (
        DELETE FROM documents WHERE name = 'loss' AND EXISTS (SELECT FROM held)
    ) INSERT INTO documents (name, body)
    SELECT 'loss-accepted', convert_to((extract(epoch FROM now()) * 1000)::bigint::text, 'UTF8')
    FROM held ON CONFLICT (name) DO UPDATE SET body = excluded.body RETURNING true";

impl Connection for Session {
    fn look(&mut self) -> io::Result<State> {
        let row = self.one(LOOK, &[])?;
        let end_previous: Option<i64> = row.get("end_previous");
        let base = BaseSnapshot {
            id: number(&row, "id"),
            position: position(&row, "number", "checksum"),
            offset: number(&row, "start"),
            parts: number(&row, "parts") as u32,
            bytes: number(&row, "bytes"),
            message_bytes: number(&row, "message_bytes"),
            checksum: number(&row, "parts_checksum") as u32,
        };
        Ok(State {
            origin: number(&row, "origin") as u32,
            lease: Lease {
                epoch: number(&row, "epoch"),
                beat: number(&row, "beat"),
                nonce: number(&row, "nonce"),
                holder: identity(&row),
                length: Duration::from_millis(number(&row, "length_ms")),
                acknowledged: number(&row, "acknowledged"),
                successor: row.get("successor"),
            },
            end: position(&row, "end_number", "end_checksum"),
            end_previous: end_previous.map(|checksum| checksum.cast_unsigned() as u32),
            end_offset: number(&row, "end_offset"),
            base: (base.id != 0).then_some(base),
            is_base_begun: number(&row, "begun") != 0,
            loss: row.get("loss"),
            loss_accepted: Timestamp(number(&row, "loss_accepted")),
            now: Timestamp(number(&row, "now")),
        })
    }

    fn claim(&mut self, claim: &Claim<'_>) -> io::Result<Option<Vec<u8>>> {
        let Claim { seen, claimant, .. } = claim;
        let rows = self.query(
            CLAIM,
            &[
                &to_bigint(seen.epoch),
                &to_bigint(seen.beat),
                &to_bigint(claim.nonce),
                &claimant.name,
                &claimant.url,
                &claimant.version,
                &to_bigint(claim.length.as_millis() as u64),
                &seen.holder.name,
                &claim.reason.map(Reason::name),
            ],
        )?;
        Ok(rows.first().map(|row| row.get("carried")))
    }

    fn beat(&mut self, beat: &Beat) -> io::Result<bool> {
        let rows = self.query(
            BEAT,
            &[
                &to_bigint(beat.epoch),
                &to_bigint(beat.acknowledged),
                &beat.carried,
            ],
        )?;
        Ok(!rows.is_empty())
    }

    fn fence(&mut self, nonce: u64) -> io::Result<Option<u64>> {
        let sql = "UPDATE lease SET epoch = epoch + (nonce = $1)::int RETURNING epoch, nonce";
        let row = self.one(sql, &[&to_bigint(nonce)])?;
        Ok((number(&row, "nonce") == nonce).then(|| number(&row, "epoch")))
    }

    fn release(&mut self, epoch: u64, successor: Option<&str>) -> io::Result<()> {
        // Record the end of the log, so that a host without a copy notices if it is lost later.
        let sql = "UPDATE lease SET epoch = epoch + 1, nonce = 0, carried = '', successor = $2,
                acknowledged = greatest(acknowledged, (SELECT max(number) FROM log))
            WHERE epoch = $1";
        self.query(sql, &[&to_bigint(epoch), &successor]).map(drop)
    }

    fn append(&mut self, entry: &Entry<&[u8]>) -> io::Result<bool> {
        let rows = self.transfer(
            entry.batch.len(),
            APPEND,
            &[
                &to_bigint(entry.position.number),
                &to_bigint(entry.position.checksum),
                &to_bigint(entry.previous),
                &to_bigint(entry.epoch),
                &to_bigint(entry.offset),
                &entry.batch,
            ],
        )?;
        Ok(!rows.is_empty())
    }

    fn probe(&mut self, bytes: usize) -> io::Result<()> {
        // Use hashes as incompressible filler, because the column is compressed.
        self.script(&format!(
            "BEGIN; INSERT INTO log (number, checksum, previous, epoch, start, batch)
             SELECT -1, 0, 0, (SELECT epoch FROM lease), 0, string_agg(sha512(int4send(n)), '')
             FROM generate_series(0, {bytes} / 64) n; ROLLBACK"
        ))
    }

    fn read(&mut self, after: u64, last: u64, bytes: u64) -> io::Result<Vec<Entry<Vec<u8>>>> {
        let rows = self.bulk(
            READ_BYTES,
            READ,
            &[&to_bigint(after), &to_bigint(last), &to_bigint(bytes)],
        )?;
        let entries = rows.into_iter().map(|row| Entry {
            position: position(&row, "number", "checksum"),
            previous: number(&row, "previous") as u32,
            epoch: number(&row, "epoch"),
            offset: number(&row, "start"),
            batch: row.get("batch"),
        });
        Ok(entries.collect())
    }

    fn begin_base(&mut self, id: u64) -> io::Result<()> {
        self.query("UPDATE base SET begun = $1", &[&to_bigint(id)])
            .map(drop)
    }

    fn write_part(&mut self, id: u64, part: u32, rows: &[u8]) -> io::Result<()> {
        let sql = "INSERT INTO base_parts (id, part, batch) VALUES ($1, $2, $3)";
        self.bulk(rows.len(), sql, &[&to_bigint(id), &to_bigint(part), &rows])
            .map(drop)
    }

    fn publish_base(&mut self, base: &BaseSnapshot) -> io::Result<bool> {
        let rows = self.query(
            PUBLISH,
            &[
                &to_bigint(base.id),
                &to_bigint(base.position.number),
                &to_bigint(base.position.checksum),
                &to_bigint(base.offset),
                &to_bigint(base.parts),
                &to_bigint(base.bytes),
                &to_bigint(base.message_bytes),
                &to_bigint(base.checksum),
            ],
        )?;
        Ok(!rows.is_empty())
    }

    fn read_part(&mut self, id: u64, part: u32) -> io::Result<Option<Vec<u8>>> {
        let sql = "SELECT batch FROM base_parts WHERE id = $1 AND part = $2";
        let rows = self.bulk(READ_BYTES, sql, &[&to_bigint(id), &to_bigint(part)])?;
        Ok(rows.first().map(|row| row.get("batch")))
    }

    fn has_gap(&mut self, after: u64, last: u64) -> io::Result<bool> {
        let rows = self.query(GAP, &[&to_bigint(after), &to_bigint(last)])?;
        Ok(!rows.is_empty())
    }

    fn prune(&mut self, offset: u64) -> io::Result<bool> {
        Ok(!self.query(PRUNE, &[&to_bigint(offset)])?.is_empty())
    }

    fn record_loss(&mut self, what: &str, last_accepted: Timestamp) -> io::Result<()> {
        self.query(
            RECORD_LOSS,
            &[&what.as_bytes(), &to_bigint(last_accepted.0)],
        )
        .map(drop)
    }

    fn accept_loss(&mut self, nonce: u64) -> io::Result<bool> {
        Ok(!self.query(ACCEPT_LOSS, &[&to_bigint(nonce)])?.is_empty())
    }

    fn announce(&mut self, report: &HostReport) -> io::Result<()> {
        roster::announce(self, report)
    }

    fn leave(&mut self, nonce: u64) -> io::Result<()> {
        self.query("DELETE FROM hosts WHERE nonce = $1", &[&to_bigint(nonce)])
            .map(drop)
    }

    fn roster(&mut self) -> io::Result<Roster> {
        roster::read(self)
    }

    fn pause(&mut self, time: Duration) {
        std::thread::sleep(time);
    }
}

pub(crate) fn to_bigint(number: impl Into<u64>) -> i64 {
    number.into().cast_signed()
}

pub(crate) fn number(row: &Row, column: &str) -> u64 {
    row.get::<_, i64>(column).cast_unsigned()
}

fn position(row: &Row, number_column: &str, checksum_column: &str) -> Position {
    Position {
        number: number(row, number_column),
        checksum: number(row, checksum_column) as u32,
    }
}

pub(crate) fn identity(row: &Row) -> Identity {
    Identity {
        name: row.get("name"),
        url: row.get("url"),
        version: row.get("version"),
    }
}
