//! Reports messages that were meant for an alternate exchange which cannot keep them.
//!
//! As on RabbitMQ, such a publish succeeds. The usual cause is a restart, which removes a
//! non-durable alternate or its non-durable queue while the durable exchange stays.

use std::collections::BTreeMap;

use oncue_core::exchange::{ExchangeName, ExchangeTable};
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;

use super::ManagerState;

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
    /// Records a loss if `alternate`, to which `exchange` passes a message, can route nothing.
    #[cold]
    pub(super) fn check_alternate(
        &self,
        table: &ExchangeTable,
        exchange: &ExchangeName,
        alternate: &ExchangeName,
    ) {
        let can_route = table.get(alternate).is_some_and(|it| {
            it.bindings().next().is_some() || it.entry.definition.alternate.is_some()
        });
        if can_route || alternate.is_default() {
            return;
        }
        if self.alternate_losses.note(exchange, self.now()) {
            tracing::warn!(%exchange, %alternate,
                "a message that matched no binding was dropped, because the alternate exchange \
                 does not exist or has no bindings");
        }
    }
}
