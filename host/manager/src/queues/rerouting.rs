//! Routes a message around queues that have been deleted, or are being deleted.
//!
//! A queue keeps its bindings until its deletion is complete, and a publish may wait between its
//! routing and its commit. Ordinary routing ignores both cases, and runs this code only after it
//! has found a queue missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use oncue_core::exchange::{
    Destination, ExchangeName, ExchangeTable, Headers, Hop, MessageHeaders, RoutingError,
};
use oncue_core::names::QueueName;

use super::ManagerState;
use super::routing::{copy_keys, resolve};
use crate::contract::error::ApiError;
use crate::contract::routing::{Publish, Routed};

impl ManagerState {
    /// Returns whether `queue` is still the same queue that the message was routed to. A queue that
    /// was deleted and created again does not qualify, because it lacks the old bindings. The
    /// exception is a publish to the default exchange, which needs no binding.
    pub(crate) fn is_still_routed(&self, routed: &Routed, queue: &QueueName) -> bool {
        let is_same = || {
            self.look_up(queue, |it| {
                !it.is_deleting()
                    && (it.serial.load(Ordering::SeqCst) <= routed.queue_serial
                        || routed.publish.exchange.is_default())
            })
        };
        queue.is_remote() || is_same() == Some(true)
    }

    /// Routes a message again after some of its destination queues were deleted. Removes those
    /// queues, and adds any queues that the message reaches now, such as through an alternate
    /// exchange.
    ///
    /// # Errors
    /// `fan-out-too-large`, or `unknown-exchange` if no queue is left and the exchange, which had
    /// an alternate exchange, has been deleted too.
    #[cold]
    pub(crate) fn route_again(&self, routed: &mut Routed) -> Result<(), ApiError> {
        let table = self.exchanges.read();
        let serial = self.queue_serial.load(Ordering::SeqCst);
        let mut queues = routed.queues.clone();
        queues.retain(|it| self.is_still_routed(routed, it));
        let exchange = &routed.publish.exchange;
        if !exchange.is_default() {
            let is_live = |it: &QueueName| !routed.missing.contains(it) && self.may_exist(it);
            let reached = resolve_publish(&table, &routed.publish, &is_live, &mut |_| {});
            let is_dropped = |queue: &QueueName| routed.dropped.iter().any(|it| it.0 == *queue);
            queues.extend(reached.into_iter().filter(|it| !is_dropped(it)));
            queues.sort_unstable();
            queues.dedup();
        }
        if queues.is_empty() && routed.has_alternate && table.get(exchange).is_none() {
            return Err(RoutingError::Unknown(exchange.clone()).into());
        }
        drop(table);
        (routed.queues, routed.queue_serial) = (queues, serial);
        self.limit_fan_out(routed)
    }
}

/// Works like [`resolve_live`] for a publish that has been validated.
pub(super) fn resolve_publish<'a>(
    table: &'a ExchangeTable,
    publish: &'a Publish,
    is_live: &dyn Fn(&QueueName) -> bool,
    trace: &mut dyn FnMut(Hop<'a>),
) -> Vec<QueueName> {
    let options = &publish.options;
    let publication = options.amqp.as_ref().filter(|it| it.has_properties());
    let more_keys = publication.and_then(|it| copy_keys(it).ok());
    let keys = more_keys.iter().flatten().chain([&publish.key]);
    let keys = Vec::from_iter(keys.map(String::as_str));
    let headers = MessageHeaders::new(&options.properties, options.amqp.as_ref())
        .with_group(options.group.as_deref(), options.group_sequence);
    resolve_live(table, &publish.exchange, &keys, &headers, is_live, trace)
}

/// Returns a message's destination queues as [`resolve`] does, but ignores queues for which
/// `is_live` returns false. If an exchange matches only such queues, the message goes to its
/// alternate exchange.
pub(crate) fn resolve_live<'a>(
    table: &'a ExchangeTable,
    exchange: &'a ExchangeName,
    keys: &[&str],
    headers: &dyn Headers,
    is_live: &dyn Fn(&QueueName) -> bool,
    trace: &mut dyn FnMut(Hop<'a>),
) -> Vec<QueueName> {
    // Each queue is checked once, because its deletion may begin during this call.
    let mut verdicts: BTreeMap<&QueueName, bool> = BTreeMap::new();
    let (mut queues, mut diverted, mut waiting) = (Vec::new(), BTreeSet::new(), vec![exchange]);
    while let Some(start) = waiting.pop() {
        let mut has_match: BTreeMap<&ExchangeName, bool> = BTreeMap::new();
        queues.extend(resolve(table, start, keys, headers, &mut |hop| {
            if let Hop::Binding(binding) = hop {
                let counts = match &binding.destination {
                    Destination::Queue(to) => *verdicts.entry(to).or_insert_with(|| is_live(to)),
                    Destination::Exchange(_) => true,
                };
                *has_match.entry(&binding.source).or_default() |= counts;
                if !counts {
                    return;
                }
            }
            trace(hop);
        }));
        for (from, _) in has_match.into_iter().filter(|it| !it.1) {
            if let Some(source) = table.get(from)
                && let Some(to) = &source.entry.definition.alternate
                && diverted.insert(from)
            {
                trace(Hop::Alternate { from, to });
                waiting.push(to);
            }
        }
    }
    queues.sort_unstable();
    queues.dedup();
    queues.retain(|it| verdicts.get(it).copied().unwrap_or_else(|| is_live(it)));
    queues
}
