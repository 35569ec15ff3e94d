//! Fail points: named places at which a test can make a commit fail or abort the process.
//!
//! With the feature `fail-points`, setting the environment variable `ONCUE_FAIL_POINT` to `NAME` or
//! `NAME:COUNT` enables a point. It fires once, when it is passed for the COUNT-th time (by default
//! the first). Several points are separated by commas, and the variable is read only once. Without
//! the feature this module does nothing, so a release build cannot be made to fail from outside.

/// The environment variable that enables fail points.
#[cfg(feature = "fail-points")]
const VARIABLE: &str = "ONCUE_FAIL_POINT";

/// A fail point that aborts the process after a batch is written but before it is synced.
pub(crate) const BEFORE_SYNC_ABORT: &str = "commit.before-sync.abort";
/// A fail point that aborts the process after a batch is synced but before it is acknowledged.
pub(crate) const AFTER_SYNC_ABORT: &str = "commit.after-sync.abort";
/// A fail point that makes the write of a batch fail as if the disk were full.
pub(crate) const WRITE_ENOSPC: &str = "commit.write.enospc";
/// A fail point that aborts the process after a log file is created but before its directory is
/// synced.
pub(crate) const ROLL_ABORT: &str = "log.roll.abort";
/// A fail point that aborts the process after a log file is deleted.
pub(crate) const CUT_ABORT: &str = "log.cut.abort";
/// A fail point that aborts the process at startup, after the write-ahead log is synced but before
/// its checkpoint file is.
pub(crate) const CLAIM_ABORT: &str = "log.claim.abort";
/// A fail point that aborts the process after a flush has written one keyspace.
pub(crate) const FLUSH_ABORT: &str = "fold.keyspace.abort";
/// A fail point that aborts the process after each step of creating tables or upgrading an older
/// format.
pub(crate) const UPGRADE_ABORT: &str = "upgrade.step.abort";
/// A fail point that aborts the process after each step of replacing a damaged LSM tree.
pub(crate) const SALVAGE_ABORT: &str = "salvage.step.abort";
/// A fail point that makes the sync of a written batch fail.
pub(crate) const SYNC_FAIL: &str = "commit.sync.fail";
/// A fail point that aborts the process just after messages were taken, while they are in flight.
pub(crate) const TAKE_ABORT: &str = "take.after-hold.abort";
/// A fail point that makes the lookup of a message by its id hang for ever, like a disk read.
pub(crate) const FIND_HANG: &str = "find.read.hang";
/// A fail point that causes a panic in the thread that runs the periodic disk checks.
pub(crate) const GUARD_PANIC: &str = "guard.step.panic";
/// A fail point that aborts the process after a handler's database transaction has recorded its
/// messages in the inbox table. That table is used to detect duplicate deliveries.
pub const SQL_CLAIMED_ABORT: &str = "sql.after-claim.abort";
/// A fail point that aborts the process just after a handler returns. At that point, the intent to
/// commit the handler's database transaction is not yet durable.
pub const SQL_CALLED_ABORT: &str = "sql.after-call.abort";
/// A fail point that aborts the process just before a handler's transaction is committed.
pub const SQL_BEFORE_COMMIT_ABORT: &str = "sql.before-commit.abort";
/// A fail point that discards the database's reply to the commit of a handler's transaction.
pub const SQL_REPLY_LOST: &str = "sql.commit.reply-lost";
/// A fail point that aborts the process after a handler's database transaction has committed, but
/// before the matching unit of work is committed to the message store.
pub const SQL_AFTER_COMMIT_ABORT: &str = "sql.after-commit.abort";
/// A fail point that aborts the process while it resolves in-doubt database transactions. It fires
/// after reading the inbox table, whose rows show which transactions were committed.
pub const SQL_RESOLVE_ABORT: &str = "sql.resolve.abort";

/// Records that execution has reached the named fail point (a place where tests inject faults).
/// Returns whether the fault should be injected now.
#[cfg(feature = "fail-points")]
pub fn hit(name: &str) -> bool {
    armed::hit(name)
}

/// Returns `false`, because fail points are disabled in this build.
#[cfg(not(feature = "fail-points"))]
#[inline(always)]
pub fn hit(_name: &str) -> bool {
    false
}

/// Aborts the process immediately, as `kill -9` would, if the fail point fires.
pub fn abort_at(name: &str) {
    if hit(name) {
        std::process::abort();
    }
}

/// Blocks the calling thread for ever if the fail point fires.
pub(crate) fn hang_at(name: &str) {
    if hit(name) {
        loop {
            std::thread::park();
        }
    }
}

#[cfg(feature = "fail-points")]
mod armed {
    use std::sync::OnceLock;

    use parking_lot::Mutex;

    static ARMED: OnceLock<Mutex<Vec<(String, u64)>>> = OnceLock::new();

    fn parse(text: &str) -> (String, u64) {
        match text.rsplit_once(':') {
            Some((name, count)) => (name.to_owned(), count.parse().unwrap_or(1)),
            None => (text.to_owned(), 1),
        }
    }

    fn parse_all(text: &str) -> Vec<(String, u64)> {
        text.split(',').map(parse).collect()
    }

    pub(super) fn hit(name: &str) -> bool {
        let armed = ARMED.get_or_init(|| {
            let text = std::env::var(super::VARIABLE).unwrap_or_default();
            Mutex::new(parse_all(&text))
        });
        let mut armed = armed.lock();
        let Some(place) = armed.iter().position(|(wanted, _)| wanted == name) else {
            return false;
        };
        let Some((_, count)) = armed.get_mut(place) else {
            return false;
        };
        *count = count.saturating_sub(1);
        let now = *count == 0;
        if now {
            armed.remove(place);
        }
        now
    }

    #[cfg(test)]
    mod tests {
        #[test]
        fn a_count_stands_behind_a_colon() {
            assert_eq!(
                super::parse("commit.sync.fail"),
                ("commit.sync.fail".to_owned(), 1)
            );
            assert_eq!(
                super::parse("commit.sync.fail:3"),
                ("commit.sync.fail".to_owned(), 3)
            );
            let both = [("a".to_owned(), 2), ("b".to_owned(), 1)];
            assert_eq!(super::parse_all("a:2,b"), both);
        }
    }
}
