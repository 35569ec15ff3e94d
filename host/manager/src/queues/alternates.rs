//! Reports messages that were meant for an alternate exchange which cannot keep them.
//!
//! As on RabbitMQ, such a publish succeeds. The usual cause is a restart, which removes a
//! non-durable alternate or its non-durable queue while the durable exchange stays.

use std::collections::BTreeMap;

use oncue_core::exchange::{ExchangeName, ExchangeTable, Hop, MessageHeaders};
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;

use super::ManagerState;
use super::routing::{copy_keys, resolve};
use crate::contract::routing::Publish;

/// How long the alarm stays raised after the last loss, in milliseconds.
const ALARM_TIME: Millis = 3_600_000;

/// The maximum number of exchanges that are remembered. The alarm is already raised for any more.
const MAX_EXCHANGES: usize = 1_000;

/// The exchanges whose alternates have recently lost a message, with the time of the last loss.
#[derive(Debug, Default)]
pub(crate) struct AlternateLosses(Mutex<BTreeMap<ExchangeName, Timestamp>>);

impl AlternateLosses {
    /// Records a loss. Returns whether it is the exchange's first recent one.
    fn note(&self, exchange: &ExchangeName, now: Timestamp) -> bool {
        let mut exchanges = self.0.lock();
        if let Some(time) = exchanges.get_mut(exchange) {
            *time = now;
            return false;
        }
        exchanges.len() < MAX_EXCHANGES && exchanges.insert(exchange.clone(), now).is_none()
    }

    /// Returns the description of the host's alarm `messages-dropped`, if it must be raised.
    pub(crate) fn alarm(&self, now: Timestamp) -> Option<String> {
        let mut exchanges = self.0.lock();
        exchanges.retain(|_, time| now.since(*time) < ALARM_TIME);
        let first = exchanges.keys().next()?;
        Some(format!(
            "exchange \"{first}\" dropped a message that matched no binding, because its alternate \
             exchange does not exist or has no bindings"
        ))
    }
}

impl ManagerState {
    /// Records a loss if an accepted message reached no queue because of an unusable alternate.
    #[cold]
    pub(crate) fn report_dropped(&self, publish: &Publish) {
        if let Some((exchange, alternate)) = self.unusable_alternate(publish) {
            self.note_alternate_loss(&exchange, &alternate);
        }
    }

    /// Returns an exchange and its alternate if a message reaches no queue because that alternate
    /// is unusable.
    ///
    /// The message is routed a second time here, so that routed messages do not pay for the check.
    #[cold]
    pub(crate) fn unusable_alternate(
        &self,
        publish: &Publish,
    ) -> Option<(ExchangeName, ExchangeName)> {
        let (exchange, options) = (&publish.exchange, &publish.options);
        if exchange.is_default() {
            return None;
        }
        let publication = options.amqp.as_ref().filter(|it| it.has_properties());
        let more_keys = publication.and_then(|it| copy_keys(it).ok());
        let keys = more_keys.iter().flatten().chain([&publish.key]);
        let keys = Vec::from_iter(keys.map(String::as_str));
        let headers = MessageHeaders::new(&options.properties, options.amqp.as_ref());
        let table = self.exchanges.read();
        let mut unusable = None;
        let queues = resolve(&table, exchange, &keys, &headers, &mut |hop| {
            if let Hop::Alternate { from, to } = hop
                && !can_route(&table, to)
            {
                unusable = Some((from.clone(), to.clone()));
            }
        });
        drop(table);
        unusable.filter(|_| !queues.iter().any(|queue| self.may_exist(queue)))
    }

    /// Records that an exchange has lost a message because of its alternate.
    #[cold]
    pub(crate) fn note_alternate_loss(&self, exchange: &ExchangeName, alternate: &ExchangeName) {
        if self.alternate_losses.note(exchange, self.now()) {
            tracing::warn!(%exchange, %alternate,
                "a message that matched no binding was dropped, because the alternate exchange \
                 does not exist or has no bindings");
        }
    }
}

/// Returns whether an exchange exists and can pass any message on.
fn can_route(table: &ExchangeTable, name: &ExchangeName) -> bool {
    name.is_default()
        || table.get(name).is_some_and(|it| {
            it.bindings().next().is_some() || it.entry.definition.alternate.is_some()
        })
}
