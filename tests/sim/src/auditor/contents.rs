//! All that a store holds, compared with the oracle.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::message::MessageId;
use oncue_core::time::Timestamp;
use oncue_store::{Browse, Browsed, MessageState, Store, StoreError};

use super::{Auditor, Promise};
use crate::oracle::{Oracle, Place, Standing};
use crate::plan::{QUEUES, Queue, SERVED, label_of, name};

/// Messages of one page: few, so that cursors are used.
const PAGE: usize = 16;

#[derive(Default)]
pub(crate) struct Contents {
    messages: Vec<(Queue, Browsed, Vec<u8>)>,
    counters: BTreeMap<Queue, u64>,
}

impl Contents {
    pub(crate) fn of(store: &dyn Store) -> Result<Self, StoreError> {
        let mut contents = Self::default();
        for queue in QUEUES {
            match contents.read_queue(store, queue) {
                Ok(()) | Err(StoreError::UnknownQueue(_)) => {}
                Err(error) => return Err(error),
            }
        }
        for plugin in SERVED {
            for key in store.state_keys(plugin, None, 1)? {
                let value = store.state(plugin, &key)?;
                let count = value.and_then(|(value, _)| label_of(&value).parse().ok());
                contents.counters.insert(plugin, count.unwrap_or(0));
            }
        }
        store
            .damage()
            .map_or(Ok(contents), |what| Err(StoreError::Corrupt(what)))
    }

    fn read_queue(&mut self, store: &dyn Store, queue: Queue) -> Result<(), StoreError> {
        let mut browse = Browse {
            queue: name(queue),
            cursor: None,
            max: PAGE,
            // Nothing has expired then.
            now: Timestamp(0),
            ready_only: false,
        };
        loop {
            let page = store.browse(&browse)?;
            for found in page.messages {
                let body = store.read_body(&found.message.body, 0, found.message.header.size)?;
                self.messages.push((queue, found, body.into()));
            }
            browse.cursor = page.next;
            if browse.cursor.is_none() {
                return Ok(());
            }
        }
    }

    pub(super) fn has(&self, id: MessageId) -> bool {
        let mut messages = self.messages.iter();
        messages.any(|(_, found, _)| found.message.header.id == id)
    }

    fn compare(&self, oracle: &Oracle) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for (queue, Browsed { message, state }, body) in &self.messages {
            let entry = oracle.messages.get(&message.header.id.sequence);
            let Some(entry) = entry.filter(|entry| seen.insert(entry.id)) else {
                return Err(format!(
                    "{} is on {queue}, and should not be",
                    label_of(body)
                ));
            };
            let (label, expected) = (&entry.letter.label, entry.standing);
            let place = match (*state, expected.place) {
                (MessageState::InUnit, place) => place,
                (MessageState::Ready | MessageState::GroupHeld, _) => Place::Free,
                (MessageState::Waiting(wait, until), _) => Place::Waiting(wait, until.0),
                (MessageState::Leased(until), Place::Leased(its, _)) => Place::Leased(its, until.0),
                (MessageState::Leased(until), _) => Place::Leased(0, until.0),
                (MessageState::Parked, _) => Place::Parked,
            };
            let found = Standing::new(queue, place, message.attempts);
            if found != expected {
                return Err(format!("{label} is {found:?}, not {expected:?}"));
            }
            // This is the only trace of a batch in which a dead letter expired.
            let expires = message.header.expires;
            if expires.is_some() != entry.lifetime().is_some() {
                return Err(format!("{label} has the wrong expiry time, {expires:?}"));
            }
            if *body != entry.letter.body() {
                return Err(format!("{label} has another body"));
            }
        }
        if let Some(lost) = oracle
            .messages
            .values()
            .find(|entry| !seen.contains(&entry.id))
        {
            return Err(format!(
                "{} is gone from {}",
                lost.letter.label, lost.standing.queue
            ));
        }
        if self.counters != oracle.counters {
            return Err(format!(
                "state is {:?}, not {:?}",
                self.counters, oracle.counters
            ));
        }
        Ok(())
    }
}

impl Auditor {
    pub(crate) fn has_doubts(&self) -> bool {
        !self.in_doubt.is_empty()
    }

    pub(crate) fn check_contents(&self, contents: &Contents) {
        if let Err(detail) = contents.compare(&self.oracle) {
            self.fail(Promise::NothingLost, detail);
        }
    }

    /// With the whole log folded, no removed message has left its body behind.
    pub(crate) fn check_bodies(&self, bodies: usize) {
        let messages = self.oracle.messages.len();
        ensure!(
            self,
            bodies == messages,
            NothingLost,
            "{bodies} bodies for {messages} messages"
        );
    }

    /// A store was opened. Each batch in doubt is there whole or not at all, and stays so.
    pub(crate) fn store_opened(&mut self, contents: &Contents) {
        let durable = |oracle: &Oracle| {
            let mut oracle = oracle.clone();
            oracle.messages.retain(|_, entry| !entry.letter.volatile);
            oracle
        };
        let mut with_doubts = self.oracle.clone();
        self.oracle = durable(&with_doubts);
        for batch in std::mem::take(&mut self.in_doubt) {
            let applies = batch.iter().all(|unit| with_doubts.apply(unit).is_ok());
            if contents.compare(&self.oracle).is_ok() {
                self.reach("batch in doubt is absent");
            } else if applies && contents.compare(&durable(&with_doubts)).is_ok() {
                self.reach("batch in doubt is there");
                self.note(format_args!("  the batch in doubt is there"));
                self.oracle = durable(&with_doubts);
            }
        }
        self.check_contents(contents);
    }
}
