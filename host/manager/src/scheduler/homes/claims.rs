//! Detects managers that disagree about a queue's home, which is the manager that stores its
//! messages.
//!
//! If two managers both store a queue, neither forwards requests, so normal traffic would not
//! reveal the conflict. Each manager therefore periodically tells the others which queues it
//! stores, and raises an alarm on a conflict. It also checks the queues that it has moved away,
//! because restoring their new home from a backup would undo the move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use oncue_core::alarm::Alarm;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::{Millis, Timestamp};

use super::HomeTable;
use super::mover::{beside_loop, call};
use crate::contract::command::Command;
use crate::contract::home::{HomeAnswer, HomeOrder, HomeRequest};
use crate::queues::ManagerState;
use crate::queues::homes::unconfirmed;
use crate::scheduler::context::Context;

const PERIOD: Millis = 300_000;

/// The delay before checking that all queue managers agree on which of them owns each queue, in
/// milliseconds. It applies after a queue's definition changes or a check finds a conflict.
///
/// The delay gives an operator time to apply the same definitions to every manager.
const SOON: Millis = 10_000;

/// The maximum number of queue names per request, chosen so that all of them fit in the response.
const PAGE: usize = 400;

#[derive(Default)]
pub(super) struct Claims {
    next: Option<Timestamp>,
    /// The queues whose ownership a background task is currently verifying with the other managers.
    /// The reference can be upgraded only while that task is running.
    asking: Weak<Vec<QueueName>>,
    disputed: BTreeMap<ManagerName, BTreeSet<QueueName>>,
    /// The queue managers that have answered a queue ownership check since this host started.
    responded: BTreeSet<ManagerName>,
    /// The queues whose home was disputed before this host restarted, and has not been confirmed
    /// since.
    pub(super) inherited: BTreeSet<QueueName>,
}

impl Claims {
    pub(super) fn check_soon(&mut self, now: Timestamp) {
        let soon = now.after(SOON);
        self.next = Some(self.next.map_or(soon, |next| next.min(soon)));
    }

    pub(super) fn check_now(&mut self, now: Timestamp) {
        self.next = Some(now);
    }

    pub(super) fn is_disputed(&self, queue: &QueueName) -> bool {
        self.disputed.values().any(|queues| queues.contains(queue))
    }

    /// Returns a remote queue manager that has not yet answered this manager's questions about who
    /// owns which queues. Only answers since this host started count.
    pub(super) fn silent_manager(&self, shared: &ManagerState) -> Option<ManagerName> {
        let mut names = shared.channels.all().into_iter().map(|it| it.name.clone());
        names.find(|it| it.as_str() != shared.name && !self.responded.contains(it))
    }
}

/// Builds the requests that check whether another queue manager agrees on who owns which queues.
///
/// `claims` lists the queues that this manager believes it owns. `given` lists the queues that it
/// believes it has handed over to the other manager.
fn requests(shared: &ManagerState, claims: &[QueueName], given: &[QueueName]) -> Vec<HomeRequest> {
    let mut requests = Vec::new();
    for page in claims.chunks(PAGE) {
        requests.push(HomeRequest::Claims(page.to_vec()));
    }
    for page in given.chunks(PAGE) {
        requests.push(HomeRequest::Given(page.to_vec()));
    }
    // A held queue may have moved on to a manager to which the backup has no channel.
    let held = Vec::from_iter(shared.homes.unconfirmed.read().iter().cloned());
    for page in held.chunks(PAGE) {
        let channels = shared.channels.all();
        let known = channels.iter().take(PAGE).map(|it| it.name.clone());
        requests.push(HomeRequest::UnknownHomes(page.to_vec(), known.collect()));
    }
    requests
}

async fn compare(
    shared: Arc<ManagerState>,
    with: ManagerName,
    claims: Arc<Vec<QueueName>>,
    given: Vec<QueueName>,
) {
    let mut disputed = Vec::new();
    for request in requests(&shared, &claims, &given) {
        let answer = call(&shared, &with, request).await;
        // Keep the manager's last result until it can be reached again.
        let Ok(HomeAnswer::Disputed(queues)) = answer else {
            return;
        };
        disputed.extend(queues);
    }
    let command = Command::Home(HomeOrder::Disputed(with, disputed));
    let _ = shared.inbox.command(command);
}

impl HomeTable {
    /// Returns the remote manager to which `queue` was moved or reassigned. Returns `None` if the
    /// queue has never moved, is still moving, or is stored locally.
    fn given_to(&self, shared: &ManagerState, queue: &QueueName) -> Option<ManagerName> {
        let has_ended = self.rows.get(queue)?.current.is_none();
        shared.home_elsewhere(queue).filter(|_| has_ended)
    }

    /// Keeps the alarms about disputes from before a restart raised until every other manager has
    /// responded. The disputes themselves are not stored.
    pub(super) fn check_inherited_disputes(&mut self, cx: &mut Context, now: Timestamp) {
        let claims = &mut self.claims;
        for queue in Vec::from_iter(cx.alarms.previous_queues(Alarm::HomeDisputed)) {
            let text = format!(
                "the home of queue \"{queue}\" was in dispute before this host restarted, and the \
                 other queue managers have not all confirmed it since; see \"oncue channel list\""
            );
            cx.set_queue_alarm(&queue, Alarm::HomeDisputed, Some(text), now);
            claims.inherited.insert(queue);
        }
        if claims.inherited.is_empty() {
            return;
        }
        claims.check_soon(now);
        if claims.silent_manager(&cx.shared).is_some() {
            return;
        }
        for queue in std::mem::take(&mut claims.inherited) {
            if !claims.is_disputed(&queue) && cx.shared.check_confirmed(&queue).is_ok() {
                cx.set_queue_alarm(&queue, Alarm::HomeDisputed, None, now);
            }
        }
    }

    pub(super) fn compare_claims(&mut self, cx: &mut Context, now: Timestamp) {
        let state = &self.claims;
        if state.next.is_none_or(|next| now < next) || state.asking.strong_count() > 0 {
            return;
        }
        let disputing = state.disputed.keys();
        let gone = disputing.filter(|by| cx.shared.channels.get(by).is_none());
        for by in gone.cloned().collect::<Vec<_>>() {
            self.note_disputes(cx, by, Vec::new(), now);
        }
        let queues = cx.catalog.queues.iter();
        let claimed = queues.filter(|entry| is_claimed(&cx.shared, entry));
        let claims = Arc::new(Vec::from_iter(claimed.map(|entry| entry.name.clone())));
        self.claims.asking = Arc::downgrade(&claims);
        self.claims.next = Some(now.after(PERIOD));
        let mut given = BTreeMap::<_, Vec<_>>::new();
        for queue in self.rows.keys() {
            if let Some(home) = self.given_to(&cx.shared, queue) {
                given.entry(home).or_default().push(queue.clone());
            }
        }
        for channel in cx.shared.channels.all() {
            if channel.name.as_str() != cx.shared.name {
                let work = compare(
                    Arc::clone(&cx.shared),
                    channel.name.clone(),
                    Arc::clone(&claims),
                    given.remove(&channel.name).unwrap_or_default(),
                );
                beside_loop(&cx.shared, work);
            }
        }
    }

    pub(super) fn note_disputes(
        &mut self,
        cx: &mut Context,
        by: ManagerName,
        mut queues: Vec<QueueName>,
        now: Timestamp,
    ) {
        queues.retain(|queue| {
            let entry = cx.catalog.queues.get(queue);
            entry.is_some_and(|entry| is_claimed(&cx.shared, entry))
                || self.given_to(&cx.shared, queue).as_ref() == Some(&by)
        });
        let state = &mut self.claims;
        state.responded.insert(by.clone());
        let before = state.disputed.remove(&by).unwrap_or_default();
        if !queues.is_empty() {
            state.check_soon(now);
            state.disputed.insert(by, queues.iter().cloned().collect());
        }
        for queue in before.iter().chain(&queues) {
            let mut disputes = self.claims.disputed.iter();
            let dispute = disputes.find(|(_, queues)| queues.contains(queue));
            let text = dispute.map(|(by, _)| match self.given_to(&cx.shared, queue) {
                None if cx.shared.check_confirmed(queue).is_err() => format!(
                    "queue manager \"{by}\" has not confirmed that queue \"{queue}\" is stored \
                     here. Run \"oncue queue home {queue}\" there to see whether it claims the \
                     queue too, or has received a part of it in an unfinished move. If it names a \
                     third queue manager, this one needs a channel to that one, whose token has \
                     the \"transfer\" right on the queue. Meanwhile, {consequence}",
                    consequence = unconfirmed(queue).message
                ),
                None => {
                    format!(
                        "queue \"{queue}\" is stored on this queue manager, but \"{by}\" also \
                         claims to be its home (the queue manager that stores it)"
                    )
                }
                Some(_) => format!(
                    "two queue managers disagree about where queue \"{queue}\" is stored. This \
                     queue manager moved the queue to \"{by}\", but \"{by}\" reports that the move \
                     never happened. If \"{by}\" was restored from a backup, the moved messages \
                     may be lost"
                ),
            });
            cx.set_queue_alarm(queue, Alarm::HomeDisputed, text, now);
        }
    }
}

pub(super) fn is_claimed(shared: &ManagerState, entry: &QueueEntry) -> bool {
    let home = entry.attributes.home.as_ref();
    home.is_some_and(|home| home.as_str() == shared.name)
        && shared.homes.move_of(&entry.name).is_none()
}
