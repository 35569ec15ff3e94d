//! Keeps a declared queue from stopping an exchange on which its subscriber may only listen.
//!
//! The manager knows no rights, so the service supplies the check. It runs only after the store has
//! refused a unit of work.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::OnceLock;

use oncue_core::declared::DeathReason;
use oncue_core::exchange::{Binding, Creator, Destination, ExchangeName};
use oncue_core::names::QueueName;

use super::losses::Loss;
use crate::contract::routing::{Routed, SubscriberCheck};
use crate::queues::ManagerState;

/// The service's check of a token's rights. Without it, every binding may apply back pressure.
#[derive(Default)]
pub(crate) struct SubscriberRights(pub(crate) OnceLock<SubscriberCheck>);

impl fmt::Debug for SubscriberRights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SubscriberRights").finish_non_exhaustive()
    }
}

impl ManagerState {
    /// Removes a queue that has used up its share of the store from the messages that it may not
    /// delay, and counts each such copy as dropped. Returns whether it removed any.
    #[cold]
    pub(crate) fn drop_subscribed_copies<'a>(
        &self,
        queue: &QueueName,
        messages: impl Iterator<Item = &'a mut Routed>,
    ) -> bool {
        let state = self.queue_state(queue);
        let Some(declared) = state.as_ref().and_then(|it| it.declared.as_deref()) else {
            return false;
        };
        let (mut verdicts, mut has_dropped) = (BTreeMap::new(), false);
        for routed in messages.filter(|it| it.queues.contains(queue)) {
            let exchange = &routed.publish.exchange;
            let verdict = verdicts.entry(exchange.clone());
            if *verdict.or_insert_with(|| self.is_only_subscribed(queue, exchange)) {
                routed.queues.retain(|it| it != queue);
                self.declared.count(declared, DeathReason::MaxLength, false);
                let losses = &self.declared.losses;
                losses.note(queue, Loss::StoreShare, self.now());
                has_dropped = true;
            }
        }
        has_dropped
    }

    /// Returns whether all bindings that can take a message from `exchange` to `queue` were added
    /// by tokens that may not apply back pressure to `exchange`.
    fn is_only_subscribed(&self, queue: &QueueName, exchange: &ExchangeName) -> bool {
        let Some(is_subscriber) = self.declared.subscriber_rights.0.get() else {
            return false;
        };
        let (table, destination) = (self.exchanges.read(), Destination::Queue(queue.clone()));
        let sources = table.bindings_to(&destination).map(|it| &it.source);
        let mut sources = BTreeSet::from_iter(sources);
        sources.retain(|it| *it == exchange || table.upstream(it).contains(exchange));
        let is_reached = |it: &&Binding| sources.contains(&it.source);
        let bindings = table.bindings_to(&destination).filter(is_reached);
        let entries = bindings.filter_map(|it| table.binding(it));
        let creators = BTreeSet::from_iter(entries.map(|it| &it.creator));
        !creators.is_empty()
            && creators
                .into_iter()
                .all(|it| matches!(it, Creator::Token(name) if is_subscriber(name, exchange)))
    }
}
