//! The state that the owner of a shared store passes to the host that takes over, separately from
//! the store's log.
//!
//! Each heartbeat lists the messages in flight. A message that crashes its host between two
//! heartbeats appears only in that host's in-flight file, so a restarted host publishes the file in
//! the shared list of hosts. One crash may therefore be reported three times, and
//! [`Mark::interrupted`] ensures that it counts once.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::contract::cluster::{Member, Roster};
use crate::contract::time::TimeNote;
use crate::queues::ManagerState;
use crate::queues::in_flight::Mark;

/// The maximum number of in-flight messages that a host publishes to the other hosts for crash
/// recovery. Any further messages are recovered when that host next owns the store.
const MAX_MARKS: usize = 512;

/// The key under which a restarted host publishes the messages that it was handling when it
/// crashed.
const NOTE: &str = "in-hand";

/// How long a restarted host publishes the messages that it was handling when it crashed. If the
/// store's current owner runs this long without crashing, those messages are evidently harmless.
const NOTE_TIME: Duration = Duration::from_secs(600);

/// The state that the store's owner includes in its heartbeats, for the host that takes over. Other
/// versions of oncue read this format.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Inheritance {
    /// The random id of the host process that wrote this state.
    nonce: u64,
    /// The clock state of the host that owns the store. It is sent with each heartbeat, so it is
    /// newer than the copy that is periodically saved in the store.
    pub(crate) time: TimeNote,
    pub(crate) in_flight: Vec<Mark>,
}

/// Publishes to the other hosts the messages that were in flight when this host's previous process
/// ended.
pub fn publish(member: &Member, marks: Vec<Mark>) {
    if !marks.is_empty()
        && let Ok(text) = serde_json::to_string(&bounded(marks))
    {
        member.note_for(NOTE, text, NOTE_TIME);
    }
}

/// Truncates the list of in-flight messages to [`MAX_MARKS`]. Messages that an earlier crash also
/// interrupted are kept first, because recovery needs all of them to tell which one caused the
/// crash.
fn bounded(mut marks: Vec<Mark>) -> Vec<Mark> {
    marks.sort_by_key(|mark| Reverse(mark.interrupted));
    marks.truncate(MAX_MARKS);
    marks
}

impl Inheritance {
    /// Returns the recovery state for a host that is taking over the shared store. It combines the
    /// previous owner's last heartbeat with the in-flight messages that restarted hosts have
    /// published.
    pub(crate) fn of(member: &Member) -> Self {
        let mut found: Self = serde_json::from_slice(&member.inherited()).unwrap_or_default();
        let (own, roster) = (member.report(), member.roster().unwrap_or_default());
        if has_survived(found.nonce, &roster, member) {
            found.in_flight.clear();
        }
        let reports = roster.hosts.iter().map(|host| &host.report).chain([&own]);
        for note in reports.filter_map(|report| report.notes.get(NOTE)) {
            let marks: Vec<Mark> = serde_json::from_str(note).unwrap_or_default();
            found.in_flight.extend(marks);
        }
        found
    }

    /// Includes this manager's clock state and in-flight messages in every heartbeat, for the host
    /// that takes over next. This overwrites the previous owner's state, so call it only after that
    /// state has been committed.
    pub(crate) fn pass_on(shared: &Arc<ManagerState>) {
        let Some(member) = shared.member() else {
            return;
        };
        member.note(NOTE, None);
        let (nonce, shared) = (member.nonce(), Arc::downgrade(shared));
        member.carry(move || {
            let shared = shared.upgrade()?;
            let time = shared.time.note(shared.clock.as_ref());
            let in_flight = bounded(shared.in_flight.marked());
            serde_json::to_vec(&Self {
                nonce,
                time,
                in_flight,
            })
            .ok()
        });
    }
}

/// Returns whether the previous owner of the store is still sending heartbeats. If so, it did not
/// crash, and its in-flight messages are not under suspicion.
fn has_survived(nonce: u64, roster: &Roster, member: &Member) -> bool {
    let now = member.database_now().unwrap_or(roster.state.now);
    let is_recent = |seen| Duration::from_millis(now.since(seen)) < member.beat() * 3;
    roster
        .hosts
        .iter()
        .any(|host| host.report.nonce == nonce && is_recent(host.seen))
}
