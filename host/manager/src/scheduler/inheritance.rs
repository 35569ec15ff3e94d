//! The state that the owner of a shared store passes to its successor outside the log.
//!
//! Each heartbeat carries the messages in flight. A message that crashes its host between two
//! heartbeats appears only in that host's in-flight file, so a restarted host publishes the file on
//! the roster. One crash may therefore be reported three times, and [`Mark::interrupted`] ensures
//! that it counts once.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::contract::cluster::{Member, Roster};
use crate::contract::time::TimeNote;
use crate::queues::ManagerState;
use crate::queues::in_flight::Mark;

/// The maximum number of in-flight entries in a heartbeat or on the host roster. Any further
/// entries are processed when their host next owns the store.
const MAX_MARKS: usize = 512;

/// The key of the roster note that lists a restarted host's in-flight messages.
const NOTE: &str = "in-hand";

/// The lifetime of the roster note that lists in-flight messages. If the store's owner survives
/// this long, the listed messages have not crashed it.
const NOTE_TIME: Duration = Duration::from_secs(600);

/// The state that the store's owner includes in its heartbeats, for the host that takes over. Other
/// versions of oncue read this format.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Inheritance {
    /// The nonce of the process that wrote this state.
    nonce: u64,
    /// The owner's clock state, which is more recent than the checkpoint's.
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

/// Truncates the entries to [`MAX_MARKS`]. Suspects are kept first, because a failed attempt is
/// counted only if there is exactly one suspect.
fn bounded(mut marks: Vec<Mark>) -> Vec<Mark> {
    marks.sort_by_key(|mark| Reverse(mark.interrupted));
    marks.truncate(MAX_MARKS);
    marks
}

impl Inheritance {
    /// Returns the state from the previous owner's last heartbeat, plus the in-flight entries that
    /// restarted hosts have published.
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

    /// Makes each heartbeat carry this manager's state. Call this after the previous owner's state
    /// has been committed.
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

/// Returns whether the process that lost the lease still sends heartbeats, which means that no
/// message crashed it.
fn has_survived(nonce: u64, roster: &Roster, member: &Member) -> bool {
    let now = member.database_now().unwrap_or(roster.state.now);
    let is_recent = |seen| Duration::from_millis(now.since(seen)) < member.beat() * 3;
    roster
        .hosts
        .iter()
        .any(|host| host.report.nonce == nonce && is_recent(host.seen))
}
