//! Reclaims the space of the pruned log and of replaced bases, and measures what remains.
//!
//! Autovacuum comes by once a minute, in which a busy store deletes gigabytes. So the owner vacuums
//! these two tables itself. Their files never shrink, but the space is used again.

use std::io;

use crate::{Postgres, Session};

/// Deleted bytes that are worth a vacuum.
const VACUUM_BYTES: i64 = 16 << 20;

/// Fewer deleted bytes never count as bloat.
const BLOAT_BYTES: i64 = 64 << 20;

/// Estimated from row counts. A row of a TOAST table holds 2,000 bytes, and no row holds more than
/// its share of the file or a page.
const USAGE: &str = "
    SELECT coalesce(sum(dead * width), 0)::bigint, coalesce(sum(live * width), 0)::bigint
    FROM pg_class,
        LATERAL (VALUES (oid, 8160), (reltoastrelid, 2000)) AS part (relation, widest),
        pg_stat_get_dead_tuples(relation) AS dead, pg_stat_get_live_tuples(relation) AS live,
        least(widest, pg_relation_size(relation) / greatest(1, dead + live)) AS width
    WHERE oid IN (to_regclass('log'), to_regclass('base_parts'))";

/// The bytes in the deleted and in the live rows of the log and the bases.
pub(crate) struct Usage {
    dead: i64,
    live: i64,
}

impl Usage {
    pub(crate) fn read(session: &mut Session) -> io::Result<Self> {
        let row = session.one(USAGE, &[])?;
        Ok(Self {
            dead: row.get(0),
            live: row.get(1),
        })
    }

    /// Describes the deleted rows, if there are too many.
    pub(crate) fn bloat(&self) -> Option<String> {
        (self.dead > self.live.max(BLOAT_BYTES)).then(|| {
            format!(
                "vacuum has not reclaimed about {} MiB of deleted rows, beside {} MiB in use",
                self.dead >> 20,
                self.live >> 20
            )
        })
    }
}

/// A connection of its own, because a vacuum can take long.
pub struct Vacuum(Session);

impl Vacuum {
    #[must_use]
    pub fn new(database: &Postgres) -> Self {
        Self(database.long_timeout_session())
    }

    /// Vacuums if that is worthwhile. Returns a description of the bloat that remains, if any.
    pub fn run(&mut self) -> io::Result<Option<String>> {
        let before = Usage::read(&mut self.0)?;
        if before.dead < VACUUM_BYTES {
            return Ok(None);
        }
        // Truncating takes a lock for which appends would wait.
        let sql = "VACUUM (TRUNCATE false) log, base_parts";
        match self.0.bulk(0, sql, &[]) {
            Ok(_) => Ok(Usage::read(&mut self.0)?.bloat()),
            Err(error) => match before.bloat() {
                Some(bloat) => Ok(Some(format!("{bloat} ({error})"))),
                None => Err(error),
            },
        }
    }
}
