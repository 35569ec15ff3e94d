//! What an owner of a shared store leaves to the next one outside the log.
//!
//! Each beat carries the messages in flight. One that ends its host between two beats stands only
//! in that host's in-flight file, so a restarted host shows the file on the roster. One crash may
//! thus be told three times; [`Mark::interrupted`] makes it count once.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::contract::cluster::{Member, Roster};
use crate::contract::time::TimeNote;
use crate::queues::ManagerState;
use crate::queues::in_flight::Mark;

/// Marks in a beat or on the roster. The rest count when their host owns the store again.
const MAX_MARKS: usize = 512;

/// The key of the note on the roster.
const NOTE: &str = "in-hand";

/// How long that note stands: an owner that lives so long has got past the message.
const NOTE_TIME: Duration = Duration::from_secs(600);

/// What a beat carries. Other versions read it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Inheritance {
    /// Of the process that wrote it.
    nonce: u64,
    /// Fresher than the checkpoint's.
    pub(crate) time: TimeNote,
    pub(crate) in_flight: Vec<Mark>,
}

/// Shows the other hosts what was in flight when this host's last process ended.
pub fn publish(member: &Member, marks: Vec<Mark>) {
    if !marks.is_empty()
        && let Ok(text) = serde_json::to_string(&bounded(marks))
    {
        member.note_for(NOTE, text, NOTE_TIME);
    }
}

/// Suspects first: whether there is just one decides who is charged.
fn bounded(mut marks: Vec<Mark>) -> Vec<Mark> {
    marks.sort_by_key(|mark| Reverse(mark.interrupted));
    marks.truncate(MAX_MARKS);
    marks
}

impl Inheritance {
    /// What the last beat carried, with the marks that restarted hosts have published.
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

    /// Has each beat carry this manager's. Called once the last owner's has been committed.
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

/// Whether a process that has lost the lease still speaks, so that no message has ended it.
fn has_survived(nonce: u64, roster: &Roster, member: &Member) -> bool {
    let now = member.database_now().unwrap_or(roster.state.now);
    let is_recent = |seen| Duration::from_millis(now.since(seen)) < member.beat() * 3;
    roster
        .hosts
        .iter()
        .any(|host| host.report.nonce == nonce && is_recent(host.seen))
}
