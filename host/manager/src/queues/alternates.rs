//! Reports messages that were meant for an alternate exchange which cannot keep them.
//!
//! As on RabbitMQ, such a publish succeeds. The usual cause is a restart, which removes the
//! alternate's non-durable queue.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::exchange::{Destination, ExchangeName, ExchangeTable, Hop};
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;

use super::ManagerState;
use super::declared::unlogged::{INTERVAL, Source};
use super::rerouting::resolve_publish;
use crate::contract::routing::Publish;

/// How long the `messages-dropped` alarm stays raised after a message is lost to an unusable
/// alternate exchange, in milliseconds.
const ALARM_TIME: Millis = 3_600_000;

/// The maximum number of exchanges that are tracked for having dropped a message.
///
/// All exchanges share a single `messages-dropped` alarm. The alarm is already raised when this
/// limit is reached, so further exchanges can be ignored.
const MAX_EXCHANGES: usize = 1_000;

/// The exchanges that recently dropped a message because their alternate exchange was unusable,
/// each with the time of the last drop.
#[derive(Debug, Default)]
pub(crate) struct AlternateLosses(Mutex<BTreeMap<ExchangeName, Timestamp>>);

impl AlternateLosses {
    /// Records that `exchange` dropped an unroutable message, because its alternate exchange is
    /// missing or leads to no queue.
    ///
    /// Returns true if `exchange` was not being tracked before and is now.
    fn note(&self, exchange: &ExchangeName, now: Timestamp) -> bool {
        let mut exchanges = self.0.lock();
        if let Some(time) = exchanges.get_mut(exchange) {
            *time = now;
            return false;
        }
        exchanges.len() < MAX_EXCHANGES && exchanges.insert(exchange.clone(), now).is_none()
    }

    /// Returns the time at which each exchange last dropped a message, so that the alarm can be
    /// restored after a restart.
    pub(crate) fn snapshot(&self) -> BTreeMap<ExchangeName, Timestamp> {
        self.0.lock().clone()
    }

    /// Restores the times of recent message losses from a [`Self::snapshot`], so that the
    /// `messages-dropped` alarm survives a restart.
    pub(crate) fn restore(&self, saved: BTreeMap<ExchangeName, Timestamp>) {
        *self.0.lock() = saved;
    }

    /// Returns the text for the `messages-dropped` alarm, or `None` if the alarm should be clear.
    ///
    /// The alarm is raised if, within the last [`ALARM_TIME`], an exchange dropped a message
    /// because its alternate exchange is missing or leads to no queue.
    pub(crate) fn alarm(&self, now: Timestamp) -> Option<String> {
        let mut exchanges = self.0.lock();
        exchanges.retain(|_, time| now.since(*time) < ALARM_TIME);
        let first = exchanges.keys().next()?;
        Some(format!(
            "exchange \"{first}\" dropped a message that matched no binding, because its alternate \
             exchange does not exist or leads to no queue"
        ))
    }
}

impl ManagerState {
    /// Raises the `messages-dropped` alarm for an unroutable message if its alternate exchange is
    /// to blame, because that exchange is missing or leads to no queue.
    ///
    /// The publisher sees no error.
    #[cold]
    pub(crate) fn report_dropped(&self, publish: &Publish) {
        if let Some((exchange, alternate)) = self.unusable_alternate(publish) {
            self.note_alternate_loss(&exchange, &alternate);
        }
    }

    /// Checks whether a message reaches no queue because of an unusable alternate exchange, meaning
    /// one that is missing or leads to no queue. If so, returns `(exchange, alternate)`.
    ///
    /// This routes the message a second time, which keeps the cost of the check out of normal
    /// routing.
    #[cold]
    pub(crate) fn unusable_alternate(
        &self,
        publish: &Publish,
    ) -> Option<(ExchangeName, ExchangeName)> {
        if publish.exchange.is_default() {
            return None;
        }
        let table = self.exchanges.read();
        let is_live = |queue: &QueueName| self.may_exist(queue);
        let (mut unusable, mut unmatched) = (None, BTreeSet::new());
        let queues = resolve_publish(&table, publish, &is_live, &mut |hop| {
            if let Hop::Alternate { from, to } = hop {
                unmatched.insert(from);
                if unusable.is_none() && !can_route(&table, to, unmatched.clone(), &is_live) {
                    unusable = Some((from.clone(), to.clone()));
                }
            }
        });
        unusable.filter(|_| queues.is_empty())
    }

    /// Records that `exchange` dropped an unmatched message, because its alternate exchange is
    /// missing or leads to no queue.
    #[cold]
    pub(crate) fn note_alternate_loss(&self, exchange: &ExchangeName, alternate: &ExchangeName) {
        if self.alternate_losses.note(exchange, self.now()) {
            tracing::warn!(%exchange, %alternate,
                "a message that matched no binding was dropped, because the alternate exchange \
                 does not exist or leads to no queue");
        } else {
            let source = Source::Exchange(exchange.clone());
            let due = self.now().after(INTERVAL);
            self.declared.unlogged.add(source, "unroutable", due);
        }
    }
}

/// Returns whether any message can reach a queue from an exchange, without passing through the
/// exchanges in `visited`.
fn can_route<'a>(
    table: &'a ExchangeTable,
    name: &'a ExchangeName,
    mut visited: BTreeSet<&'a ExchangeName>,
    is_live: &dyn Fn(&QueueName) -> bool,
) -> bool {
    let mut waiting = vec![name];
    while let Some(name) = waiting.pop() {
        let Some(exchange) = table.get(name).filter(|_| visited.insert(name)) else {
            continue;
        };
        for (binding, _) in exchange.bindings() {
            match &binding.destination {
                Destination::Queue(queue) if is_live(queue) => return true,
                Destination::Queue(_) => {}
                Destination::Exchange(to) => waiting.push(to),
            }
        }
        waiting.extend(exchange.entry.definition.alternate.as_ref());
    }
    false
}
