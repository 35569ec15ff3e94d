//! Detects that a database has lost commits, for example in a failover to an asynchronous standby.
//!
//! A server loses the end of its history, so the host remembers one inbox row of each of its latest
//! commits, and each new connection checks that those rows still exist. After a restart, the
//! manager supplies the rows from its store. This module reports a loss, but cannot repair it,
//! because the messages are gone. The remembered rows are only a sample of the lost messages, so a
//! report gives the period that the operator must reconcile.

use std::collections::VecDeque;
use std::time::Duration;

use chrono::{DateTime, SecondsFormat};
use oncue_core::names::DatabaseName;
use oncue_core::sql::{Scalar, ServerError, Value};
use oncue_core::time::Millis;
use oncue_manager::contract::database::InboxKey;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::connection::{Connection, HOST_TIMEOUT, field, text};
use crate::fault::Fault;
use crate::inbox;

/// The number of recent commits that are tracked per database, in order to detect if a failover or
/// restore loses them.
pub(crate) const REMEMBERED: usize = 256;

/// How long the alarm stays active after a database is found to have lost commits.
pub(crate) const ALARM_TIME: Duration = Duration::from_secs(3_600);

/// The wording that data loss alarms use when the time at which the loss began is unknown.
pub(crate) const RECOVERY_POINT: &str = "the point to which the database was recovered";

/// The end of an alarm text that replaces one which may have covered another period.
pub(crate) const EARLIER_LOSS: &str =
    ". The log also reports an earlier loss; reconcile that period too";

/// The SQL expression for the server's current time, in milliseconds since the Unix epoch.
const NOW: &str = "(extract(epoch FROM now()) * 1000)::bigint";

/// Formats a time that is given in milliseconds since the Unix epoch.
fn format_time(millis: i64) -> String {
    let time = DateTime::from_timestamp_millis(millis).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

struct Commit {
    key: InboxKey,
    time: Instant,
    /// An upper bound on how old the commit already was when this entry was created.
    age: Duration,
    /// How long this entry can be used to check for data loss, counted from its creation. After
    /// that, the commit's row may be missing simply because it has expired.
    lifetime: Duration,
}

impl Commit {
    fn is_kept(&self) -> bool {
        self.time.elapsed() < self.lifetime
    }

    /// Returns the time of this commit as an RFC 3339 string. `now` is the server's current time,
    /// in milliseconds since the Unix epoch.
    fn made_at(&self, now: i64) -> String {
        let ago = (self.time.elapsed() + self.age).as_millis();
        format_time(now.saturating_sub(i64::try_from(ago).unwrap_or(i64::MAX)))
    }
}

#[derive(Default)]
struct State {
    /// The id of the table of handled messages (`oncue_inbox`), used to detect that the table has
    /// been replaced.
    inbox: String,
    /// The latest commits, oldest first.
    commits: VecDeque<Commit>,
    /// The alarm text and detection time of the latest loss of committed transactions.
    loss: Option<(String, Instant)>,
    /// The start time of the primary server on which recent commits were last verified. The start
    /// time serves as the server's id.
    primary: Option<String>,
    /// The time of the last commit on an unexpected server, such as the old primary just after a
    /// failover. The current primary may lack that commit.
    stray_commit: Option<Instant>,
}

impl State {
    fn alarm(&self) -> Option<&str> {
        let (description, found) = self.loss.as_ref()?;
        (found.elapsed() < ALARM_TIME).then_some(description.as_str())
    }

    /// Logs a loss of commits and raises the alarm. `examples` lists some of the affected messages.
    fn raise(&mut self, database: &DatabaseName, examples: &str, mut description: String) {
        description += ". The message ids in the host's log are only examples, not a complete list";
        if self.alarm().is_some() {
            description += EARLIER_LOSS;
        }
        tracing::error!(%database, messages = %examples, "{description}");
        self.loss = Some((description, Instant::now()));
    }

    /// Raises a data loss alarm because the table of handled messages (`oncue_inbox`) was replaced,
    /// and stops tracking the recent commits.
    ///
    /// `inbox` is the new table's id, or empty if the table is missing or has no id.
    #[cold]
    fn replace_inbox(&mut self, database: &DatabaseName, inbox: &str) {
        // The commits were verified through their rows in the old table, so they can no longer be
        // checked.
        inbox.clone_into(&mut self.inbox);
        let commits = self.commits.drain(..).filter(Commit::is_kept);
        let names = commits.map(|it| format!("{}/{}", it.key.queue, it.key.message));
        let messages = Vec::from_iter(names).join(" ");
        if messages.is_empty() {
            return;
        }
        let description = format!(
            "database \"{database}\" may have lost transactions that it had committed, because its \
             table of handled messages (oncue_inbox) was replaced or is missing. The affected \
             messages have left their queues and are not handled again. If the database was \
             restored or replaced, reconcile every message that was handled since {RECOVERY_POINT}"
        );
        self.raise(database, &messages, description);
    }
}

/// Detects when a failover or restore makes a database lose transactions that handlers have
/// committed.
///
/// Each transaction records its handled messages in the `oncue_inbox` table. This type remembers
/// one such row per recent commit. If a row disappears before it expires, its commit was lost.
#[derive(Default)]
pub(crate) struct RecentCommits(Mutex<State>);

impl RecentCommits {
    /// Remembers a commit, so that the host can later check that the database has not lost it.
    ///
    /// The commit is identified by a row that it wrote: the row `key` in the table with the id
    /// `inbox`. `keep_for` is the row's retention time, and `age` is the time since the commit.
    pub(crate) fn record(
        &self,
        database: &DatabaseName,
        inbox: &str,
        key: &InboxKey,
        keep_for: Millis,
        age: Millis,
    ) {
        let mut state = self.0.lock();
        if state.inbox != inbox {
            state.replace_inbox(database, inbox);
        }
        if state.commits.len() == REMEMBERED {
            state.commits.pop_front();
        }
        state.commits.push_back(Commit {
            key: key.clone(),
            time: Instant::now(),
            age: Duration::from_millis(age),
            // The margin allows for a server whose clock runs ahead.
            lifetime: Duration::from_millis((keep_for / 2).saturating_sub(age)),
        });
    }

    /// Schedules a check for data loss if a transaction has committed on a server other than the
    /// known primary. See [`Self::outdated_until`].
    ///
    /// `server` identifies the committing server by its start time.
    pub(crate) fn committed_on(&self, server: Option<&str>) {
        // After a failover, a transaction can still commit on the old primary, where the new
        // primary never sees it.
        let mut state = self.0.lock();
        if state.primary.as_deref() != server {
            state.stray_commit = Some(Instant::now());
        }
    }

    /// Returns a cutoff time for pooled connections. Connections opened up to this time must not be
    /// reused.
    pub(crate) fn outdated_until(&self) -> Option<Instant> {
        // The cutoff is the time of the last commit on an unexpected server, such as the old
        // primary after a failover. It forces a new connection, which checks whether the current
        // primary has that commit.
        self.0.lock().stray_commit
    }

    /// Returns whether a commit is already tracked for the row `key` in the table with the id
    /// `inbox`.
    pub(crate) fn contains(&self, inbox: &str, key: &InboxKey) -> bool {
        let state = self.0.lock();
        state.inbox == inbox && state.commits.iter().any(|it| it.key == *key)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().commits.is_empty()
    }

    /// Returns the alarm message if a check within the last hour found that the database has lost
    /// commits, or may have.
    pub(crate) fn loss(&self) -> Option<String> {
        self.0.lock().alarm().map(str::to_owned)
    }

    /// Checks that the database still has this host's recent commits, by looking for the rows that
    /// they wrote to `oncue_inbox`. Raises an alarm if any row is missing.
    pub(crate) async fn verify(
        &self,
        database: &DatabaseName,
        connection: &mut Connection,
    ) -> Result<(), Fault> {
        let Some((inbox, keys)) = self.expected(connection.facts.started.as_deref()) else {
            return Ok(());
        };
        // A standby may lag, so it proves nothing.
        let is_primary = connection.facts.started.is_some();
        let (_, Some((table, _))) = inbox::find(connection).await? else {
            if is_primary {
                self.compare_inbox(database, &inbox, "");
            }
            return Ok(());
        };
        let identity = inbox::identity(&table);
        connection.query(&format!("SELECT {identity}, {NOW}"), &[], 0)?;
        inbox::missing(connection, &table, &inbox, &keys)?;
        let results = match connection.run(HOST_TIMEOUT).await {
            // The URL may now lead to a table that the user cannot read.
            Err(Fault::Server(error)) => {
                warn_unchecked(database, &error);
                return Ok(());
            }
            results => results?,
        };
        if is_primary {
            let found = text(results.iter().nth_back(1), 0)?;
            self.compare_inbox(database, &inbox, &found.unwrap_or_default());
        }
        let rows = &results.last().ok_or(Fault::Unexpected)?.rows;
        let missing = rows.iter().filter_map(|row| match &row[..] {
            [Value::Single(Scalar::Integer(index))] => keys.get(usize::try_from(*index).ok()?),
            _ => None,
        });
        let Scalar::Integer(now) = field(results.iter().nth_back(1), 1)? else {
            return Err(Fault::Unexpected);
        };
        self.report(database, &Vec::from_iter(missing), *now);
        Ok(())
    }

    /// Reports possible data loss if the table of handled messages has been replaced. Each
    /// replacement is reported only once.
    ///
    /// `expected` is the table's previous id, and `found` is its current id.
    fn compare_inbox(&self, database: &DatabaseName, expected: &str, found: &str) {
        let mut state = self.0.lock();
        if found != expected && state.inbox == expected {
            state.replace_inbox(database, found);
        }
    }

    /// Returns the rows to look for in a check for lost commits: the id of their table, and their
    /// keys. Returns `None` if there is nothing to check.
    ///
    /// `primary` identifies the server being checked by its start time, and is saved as the known
    /// primary. Pass `None` for a standby.
    fn expected(&self, primary: Option<&str>) -> Option<(String, Vec<InboxKey>)> {
        let mut state = self.0.lock();
        if let Some(primary) = primary {
            state.primary = Some(primary.to_owned());
        }
        state.commits.retain(Commit::is_kept);
        let keys = Vec::from_iter(state.commits.iter().map(|it| it.key.clone()));
        (!keys.is_empty()).then(|| (state.inbox.clone(), keys))
    }

    /// Raises an alarm that the database has lost commits, and stops tracking those commits. Each
    /// commit is reported only once.
    ///
    /// `missing` lists the committed rows that are no longer in the database. `now` is the server's
    /// time, in milliseconds since the Unix epoch.
    fn report(&self, database: &DatabaseName, missing: &[&InboxKey], now: i64) {
        let mut state = self.0.lock();
        // The server has everything that was committed before the last commit that survived.
        let survivors = (state.commits.iter()).take_while(|it| !missing.contains(&&it.key));
        let start = survivors.last().map(|it| it.made_at(now));
        let mut lost = Vec::new();
        state.commits.retain(|commit| {
            let is_lost = missing.contains(&&commit.key);
            if is_lost {
                lost.push(format!("{}/{}", commit.key.queue, commit.key.message));
            }
            !is_lost
        });
        if lost.is_empty() {
            return;
        }
        let description = format!(
            "database \"{database}\" has lost at least {count} of its committed transactions. The \
             likely cause is a failover or a restore. The affected messages were already removed \
             and are not handled again. Reconcile every message that was handled between {start} \
             and {end}",
            count = lost.len(),
            start = start.as_deref().unwrap_or(RECOVERY_POINT),
            end = format_time(now)
        );
        state.raise(database, &lost.join(" "), description);
    }
}

/// Logs a warning because the check for lost commits failed with `error`.
fn warn_unchecked(database: &DatabaseName, error: &ServerError) {
    tracing::warn!(%database, %error, "could not check that the database still has its latest \
        commits; fix the error, and run \"oncue database ping\" to repeat the check");
}

#[cfg(test)]
mod tests {
    use oncue_core::message::MessageId;
    use oncue_core::time::Timestamp;

    use super::*;

    const DAY: Millis = 86_400_000;

    #[test]
    fn a_loss_is_reported_with_a_period_that_covers_the_commits_without_an_id() {
        let database: DatabaseName = "ledger".parse().expect("a name");
        let message: MessageId = "3329f78b00000109bf05bd62".parse().expect("an id");
        let keys = [0, 1, 2, 3].map(|number| InboxKey {
            queue: "payments".parse().expect("a name"),
            message,
            put_time: Timestamp(number),
        });
        let commits = RecentCommits::default();
        for (key, days) in keys.iter().zip([9, 7, 5, 3]) {
            commits.record(&database, "inbox", key, 100 * DAY, days * DAY);
        }
        let noon = (10 * DAY + DAY / 2).cast_signed();
        commits.report(&database, &[&keys[2], &keys[3]], noon);
        let alarm = commits.loss().expect("an alarm");
        assert!(alarm.contains("between 1970-01-04T"), "{alarm}");
        assert!(alarm.contains("and 1970-01-11T12:00:00.000Z"), "{alarm}");
        assert!(alarm.contains("only examples") && !alarm.contains("earlier loss"));

        // No remembered commit survives, so the loss may reach back any distance.
        commits.report(&database, &[&keys[0], &keys[1]], noon);
        let alarm = commits.loss().expect("an alarm");
        assert!(alarm.contains(RECOVERY_POINT) && alarm.contains("earlier loss"));
    }

    #[test]
    fn only_a_commit_on_a_former_primary_outdates_the_checks() {
        let commits = RecentCommits::default();
        for server in [Some("old"), Some("new"), None] {
            assert!(commits.expected(server).is_none());
        }
        commits.committed_on(Some("new"));
        assert!(commits.outdated_until().is_none());
        commits.committed_on(Some("old"));
        assert!(commits.outdated_until().is_some());
    }
}
