//! Detects that a database has lost commits, for example in a failover to an asynchronous standby.
//!
//! A server loses the end of its history, so the host remembers one inbox row of each of its latest
//! commits, and each new connection checks that those rows still exist. After a restart, the
//! manager supplies the rows from its store. This module reports a loss, but cannot repair it,
//! because the messages are gone.

use std::collections::VecDeque;
use std::time::Duration;

use oncue_core::names::DatabaseName;
use oncue_core::sql::{Scalar, ServerError, Value};
use oncue_core::time::Millis;
use oncue_manager::contract::database::InboxKey;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::connection::{Connection, HOST_TIMEOUT, text};
use crate::fault::Fault;
use crate::inbox;

/// The number of commits that are remembered.
pub(crate) const REMEMBERED: usize = 256;

/// How long a loss is reported as an alarm.
pub(crate) const ALARM_TIME: Duration = Duration::from_secs(3_600);

struct Commit {
    key: InboxKey,
    time: Instant,
    /// How long the row is certain to be kept.
    lifetime: Duration,
}

impl Commit {
    fn is_kept(&self) -> bool {
        self.time.elapsed() < self.lifetime
    }
}

#[derive(Default)]
struct State {
    /// The identity of the table that holds the rows of `commits`.
    inbox: String,
    /// The latest commits, oldest first.
    commits: VecDeque<Commit>,
    /// The description of the last loss, and when it was found.
    loss: Option<(String, Instant)>,
    /// The start time of the primary that was checked last, which identifies that server.
    primary: Option<String>,
    /// The last time at which a transaction committed on another server than `primary`.
    stray_commit: Option<Instant>,
}

impl State {
    /// Switches to another inbox table, and reports the commits that can then no longer be checked
    /// as possibly lost. `inbox` is empty if there is no table, or if the table has no identity.
    #[cold]
    fn replace_inbox(&mut self, database: &DatabaseName, inbox: &str) {
        inbox.clone_into(&mut self.inbox);
        let commits = self.commits.drain(..).filter(Commit::is_kept);
        let names = commits.map(|it| format!("{}/{}", it.key.queue, it.key.message));
        let messages = Vec::from_iter(names).join(" ");
        if messages.is_empty() {
            return;
        }
        let description = format!(
            "database \"{database}\" may have lost transactions that it had committed, because its \
             inbox table was replaced or is missing. The messages of those transactions were \
             already removed and are not handled again. Check the database's data for each message \
             whose id is listed in the host's log"
        );
        tracing::error!(%database, %messages, "{description}");
        self.loss = Some((description, Instant::now()));
    }
}

/// The latest commits of handlers to one database.
#[derive(Default)]
pub(crate) struct RecentCommits(Mutex<State>);

impl RecentCommits {
    /// Remembers a commit so that its loss can be detected later. `key` identifies one of the inbox
    /// rows that the commit wrote, and `keep_for` is that row's retention time. `age` is the time
    /// since the commit.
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
            // The margin allows for a server whose clock runs ahead.
            lifetime: Duration::from_millis((keep_for / 2).saturating_sub(age)),
        });
    }

    /// Notes on which server a remembered transaction committed. `server` is that server's start
    /// time.
    ///
    /// After a failover, the former primary can still commit after the new primary was checked for
    /// lost commits. That check is then outdated (see [`Self::outdated_until`]).
    pub(crate) fn committed_on(&self, server: Option<&str>) {
        let mut state = self.0.lock();
        if state.primary.as_deref() != server {
            state.stray_commit = Some(Instant::now());
        }
    }

    /// Returns the last time at which a transaction committed on a server other than the primary
    /// that was checked last. Connections opened up to that time must not be reused, because their
    /// check for lost commits did not cover that transaction.
    pub(crate) fn outdated_until(&self) -> Option<Instant> {
        self.0.lock().stray_commit
    }

    /// Returns whether one of the remembered commits is identified by the row `key`. `inbox` is the
    /// identity of the row's inbox table.
    pub(crate) fn contains(&self, inbox: &str, key: &InboxKey) -> bool {
        let state = self.0.lock();
        state.inbox == inbox && state.commits.iter().any(|it| it.key == *key)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().commits.is_empty()
    }

    /// Returns the description of a loss that was found within the last hour.
    pub(crate) fn loss(&self) -> Option<String> {
        let state = self.0.lock();
        let (description, found) = state.loss.as_ref()?;
        (found.elapsed() < ALARM_TIME).then(|| description.clone())
    }

    /// Checks that the server of a connection has the remembered commits.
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
        connection.query(&format!("SELECT {}", inbox::identity(&table)), &[], 0)?;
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
        self.report(database, &Vec::from_iter(missing));
        Ok(())
    }

    /// Reports a possible loss of commits if the inbox table's identity is `found` instead of
    /// `expected`. Does nothing if another connection has already noticed the new table.
    fn compare_inbox(&self, database: &DatabaseName, expected: &str, found: &str) {
        let mut state = self.0.lock();
        if found != expected && state.inbox == expected {
            state.replace_inbox(database, found);
        }
    }

    /// Starts a check for lost commits. `primary` is the start time of the server to check, or
    /// `None` for a standby. Returns the inbox table's identity and the rows that it must contain,
    /// or `None` if there are no rows to check.
    fn expected(&self, primary: Option<&str>) -> Option<(String, Vec<InboxKey>)> {
        let mut state = self.0.lock();
        if let Some(primary) = primary {
            state.primary = Some(primary.to_owned());
        }
        state.commits.retain(Commit::is_kept);
        let keys = Vec::from_iter(state.commits.iter().map(|it| it.key.clone()));
        (!keys.is_empty()).then(|| (state.inbox.clone(), keys))
    }

    /// Reports the commits of the `missing` inbox rows as lost, and forgets them. Commits that
    /// another connection has already reported are skipped.
    fn report(&self, database: &DatabaseName, missing: &[&InboxKey]) {
        let mut state = self.0.lock();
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
            "database \"{database}\" has lost at least {count} of the transactions that it had \
             committed, probably in a failover or a restore; their messages were already removed \
             and are not handled again, so reconcile the data using the ids in the host's log",
            count = lost.len()
        );
        let messages = lost.join(" ");
        tracing::error!(%database, %messages, "{description}");
        state.loss = Some((description, Instant::now()));
    }
}

/// Logs that the server refused a check for lost commits.
fn warn_unchecked(database: &DatabaseName, error: &ServerError) {
    tracing::warn!(%database, %error, "could not check that the database still has its latest \
        commits; fix the error, and run \"oncue database ping\" to repeat the check");
}

#[cfg(test)]
mod tests {
    use super::RecentCommits;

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
