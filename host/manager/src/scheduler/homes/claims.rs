//! Two managers that both hold a queue forward nothing, so no request would reveal it. Therefore
//! each tells the others now and then whose home it is, and raises an alarm where one disagrees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use oncue_core::alarm::Alarm;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::{Millis, Timestamp};

use super::mover::{beside_loop, call};
use crate::contract::command::Command;
use crate::contract::home::{HomeAnswer, HomeOrder, HomeRequest};
use crate::queues::ManagerState;
use crate::scheduler::main_loop::Manager;

const PERIOD: Millis = 300_000;

/// After a change or a dispute. It leaves time to apply one file to several managers.
const SOON: Millis = 10_000;

/// Names of one request: all of them fit into an answer.
const PAGE: usize = 400;

#[derive(Default)]
pub(super) struct Claims {
    next: Option<Timestamp>,
    /// Lives while some manager is being asked.
    asking: Weak<Vec<QueueName>>,
    disputed: BTreeMap<ManagerName, BTreeSet<QueueName>>,
}

impl Claims {
    pub(super) fn look_soon(&mut self, now: Timestamp) {
        let soon = now.after(SOON);
        self.next = Some(self.next.map_or(soon, |next| next.min(soon)));
    }
}

async fn compare(shared: Arc<ManagerState>, with: ManagerName, claims: Arc<Vec<QueueName>>) {
    let mut disputed = Vec::new();
    for page in claims.chunks(PAGE) {
        let answer = call(&shared, &with, HomeRequest::Claims(page.to_vec())).await;
        // What it said last stands until it is reached.
        let Ok(HomeAnswer::Disputed(queues)) = answer else {
            return;
        };
        disputed.extend(queues);
    }
    let _ = shared
        .inbox
        .command(Command::Home(HomeOrder::Disputed(with, disputed)));
}

impl Manager {
    fn claims(&self, entry: &QueueEntry) -> bool {
        entry
            .attributes
            .home
            .as_ref()
            .is_some_and(|home| home.as_str() == self.shared.name)
            && self.shared.homes.move_of(&entry.name).is_none()
    }

    pub(super) fn compare_claims(&mut self, now: Timestamp) {
        let state = &self.homes.claims;
        if state.next.is_none_or(|next| now < next) || state.asking.strong_count() > 0 {
            return;
        }
        let gone = state
            .disputed
            .keys()
            .filter(|by| self.shared.channels.get(by).is_none());
        for by in gone.cloned().collect::<Vec<_>>() {
            self.note_disputes(by, Vec::new(), now);
        }
        let claimed = self.queues.iter().filter(|entry| self.claims(entry));
        let claims = Arc::new(Vec::from_iter(claimed.map(|entry| entry.name.clone())));
        self.homes.claims.asking = Arc::downgrade(&claims);
        self.homes.claims.next = Some(now.after(PERIOD));
        for channel in self.shared.channels.all() {
            if channel.name.as_str() != self.shared.name {
                let work = compare(
                    Arc::clone(&self.shared),
                    channel.name.clone(),
                    Arc::clone(&claims),
                );
                beside_loop(&self.shared, work);
            }
        }
    }

    pub(super) fn note_disputes(
        &mut self,
        by: ManagerName,
        mut queues: Vec<QueueName>,
        now: Timestamp,
    ) {
        queues.retain(|queue| {
            self.queues
                .get(queue)
                .is_some_and(|entry| self.claims(entry))
        });
        let state = &mut self.homes.claims;
        let before = state.disputed.remove(&by).unwrap_or_default();
        if !queues.is_empty() {
            state.look_soon(now);
            state.disputed.insert(by, queues.iter().cloned().collect());
        }
        for queue in before.iter().chain(&queues) {
            let mut disputes = self.homes.claims.disputed.iter();
            let text = disputes
                .find(|(_, queues)| queues.contains(queue))
                .map(|(by, _)| {
                    format!("queue \"{queue}\" has its home here, but \"{by}\" holds it too")
                });
            self.turn_alarm(queue, Alarm::HomeDisputed, text, now);
        }
    }
}
