//! Handles a handler's publish. Each copy is an ordinary put of the unit of work, so the limits on
//! puts and the hop limit apply to it.

use oncue_core::code::Code;
use oncue_core::exchange::ExchangeName;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::redact::HIDDEN;
use oncue_store::StoreError;

use super::publish_counts::PublishEvent;
use super::puts::PutError;
use super::task::Task;
use crate::contract::error::ApiError;
use crate::contract::idempotency::{doubt_of_copy, scope_to_exchange};
use crate::contract::port::{PortError, PutRequest};
use crate::contract::routing::{Publish, Routed, refusal_of_copy};
use crate::queues::declared::Loss;
use crate::queues::route::Route;
use crate::queues::routing::prepare;

impl Task {
    /// Checks that the handler has a grant to publish to an exchange. Publishing to the default
    /// exchange is never allowed, because a handler can put to the queue directly instead.
    pub(super) fn may_publish(&self, exchange: &ExchangeName) -> Result<(), PortError> {
        if self.spec.attributes.grants.may_publish(exchange) {
            return Ok(());
        }
        self.refused(&format!("publish {exchange}"));
        let fix = match exchange.is_default() {
            true => {
                "that is the default exchange, which cannot be granted, so name an exchange or put \
                 directly to the queue"
            }
            false => {
                "add it to grants.publish. If grants.publish was set with \"oncue process \
                 alter\", that value overrides the manifest"
            }
        };
        Err(PortError::NotGranted(format!(
            "process \"{process}\" has no grant to publish to exchange \"{exchange}\"; {fix} \
             [not-granted]",
            process = self.spec.process
        )))
    }

    /// Publishes a message within the open unit of work, by adding one copy for each queue that its
    /// exchange routes it to. Returns the number of copies.
    ///
    /// If any queue refuses its copy, all copies are removed.
    pub(super) fn add_publish(
        &self,
        publish: Publish,
        next_id: &dyn Fn() -> MessageId,
    ) -> Result<u32, PortError> {
        let shared = &self.shared;
        let mut routed = shared.route_publish(publish).map_err(port_error)?;
        shared.require_amqp().map_err(port_error)?;
        while !(routed.queues.iter()).all(|it| shared.is_still_routed(&routed, it)) {
            shared.route_again(&mut routed).map_err(port_error)?;
        }
        let (puts, bytes) = {
            let unit = self.unit.lock();
            (unit.puts.len(), unit.output_bytes)
        };
        let mut copies = 0;
        for queue in &routed.queues {
            let added = match shared.route(queue) {
                Ok(route) if route.queue.is_over_share() => {
                    routed
                        .dropped
                        .push((route.queue.name.clone(), Loss::OverShare));
                    continue;
                }
                Ok(route) => {
                    let mut copy = copy_for(queue, &routed.publish);
                    shared.avoid_key_conflict(&routed.publish, &mut copy);
                    self.unit.lock().note_destination(&route.queue);
                    self.add_put(&route, copy, next_id)
                }
                // Without an earlier copy, skipping the queue could bypass an alternate exchange.
                Err(_) if copies > 0 && !shared.may_exist(queue) => continue,
                Err(error) => Err(PortError::UnknownQueue(error.message).into()),
            };
            if let Err(error) = added {
                let mut unit = self.unit.lock();
                unit.puts.truncate(puts);
                unit.output_bytes = bytes;
                return Err(without_queue(self, error, &routed.publish.exchange));
            }
            copies += 1;
        }
        self.note_publish(routed, copies > 0);
        Ok(copies)
    }

    /// Records the result of routing a published message, so that statistics and alarms can be
    /// updated when the unit of work commits.
    fn note_publish(&self, routed: Routed, is_routed: bool) {
        let unusable = match is_routed {
            true => None,
            false => self.shared.unusable_alternate(&routed.publish),
        };
        let mut unit = self.unit.lock();
        let counts = unit.publishes.get_or_insert_default();
        counts.note(PublishEvent::Accepted {
            exchange: routed.publish.exchange,
            is_routed,
        });
        for (queue, loss) in routed.dropped {
            counts.note(PublishEvent::DroppedCopy(queue, loss));
        }
        if let Some((exchange, alternate)) = unusable {
            counts.note(PublishEvent::UnusableAlternate {
                exchange,
                alternate,
            });
        }
    }

    /// Simulates a publish in a handler test or replay, where no exchanges exist. `put` goes to a
    /// placeholder queue named after the exchange.
    ///
    /// Returns the number of queues reached, which is always 1.
    pub(super) fn add_stand_in(
        &self,
        put: PutRequest,
        route: Result<Route, Box<ApiError>>,
    ) -> Result<u32, PortError> {
        let route = route.map_err(|error| PortError::UnknownQueue(error.message))?;
        self.add_put(&route, put, || self.shared.store.next_id())?;
        Ok(1)
    }
}

/// Validates a publish and converts it to a put to the queue `exchange.NAME`. That queue takes the
/// place of the exchange in handler tests and replays.
pub(super) fn stand_in_put(mut publish: Publish) -> Result<PutRequest, PortError> {
    prepare(&mut publish).map_err(port_error)?;
    scope_to_exchange(&mut publish.options, &publish.exchange);
    Ok(copy_for(&publish.exchange.stand_in(), &publish))
}

fn copy_for(queue: &QueueName, publish: &Publish) -> PutRequest {
    PutRequest {
        queue: queue.clone(),
        body: publish.body.clone(),
        options: publish.options.clone(),
    }
}

/// Removes the details of the destination queue from the error of a failed publish.
///
/// Permission to publish to an exchange does not allow a handler to learn the names, depths or
/// limits of the queues behind it.
#[cold]
fn without_queue(task: &Task, mut error: PutError, exchange: &ExchangeName) -> PortError {
    let (code, text) = match &mut error {
        PutError::Port(PortError::Full(text)) => (Code::QueueFull, text),
        PutError::Port(PortError::TooLarge(text)) => (Code::TooLarge, text),
        PutError::Port(PortError::UnknownQueue(text)) => (Code::UnknownQueue, text),
        PutError::Disabled(text) => (Code::PutDisabled, text),
        PutError::DuplicateKey(text) => (Code::DuplicateKey, text),
        PutError::KeyInDoubt(_) => {
            let (problem, fix) = doubt_of_copy(exchange);
            return PortError::Other(format!("{problem}; {fix} [duplicate-key]"));
        }
        PutError::Store(StoreError::UnknownQueue(_)) => {
            return PortError::Other(format!(
                "queue {HIDDEN} is not defined. The exchange routes to that queue, but a handler \
                 may not see its name. Check the exchange's bindings [unknown-queue]"
            ));
        }
        // Invalid options, the task's own limits and failed reads name no queue.
        PutError::Store(_) | PutError::Port(_) => return error.into(),
    };
    if let Some((problem, fix)) = refusal_of_copy(exchange, code) {
        tracing::debug!(
            %exchange, cause = task.notes.masked(text.as_str()).as_str(),
            "a handler's publish was refused"
        );
        *text = format!("{problem}; {fix} [{code}]");
    }
    error.into()
}

fn port_error(error: ApiError) -> PortError {
    match error.code {
        Code::UnknownExchange => PortError::UnknownQueue(error.message),
        Code::FanOutTooLarge => PortError::TooLarge(error.message),
        _ => PortError::Other(error.public_message()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::idempotency::body_digest;
    use crate::contract::port::PutOptions;

    #[test]
    fn a_simulated_publish_with_another_routing_key_is_not_a_retry() {
        let [first, retry, other] = ["paid", "paid", "refunded"].map(|key| {
            let publish = Publish {
                exchange: ExchangeName::new("orders").expect("a name"),
                key: key.to_owned(),
                body: bytes::Bytes::new(),
                options: PutOptions {
                    idempotency_key: Some("order-1".to_owned()),
                    ..PutOptions::default()
                },
            };
            body_digest(&stand_in_put(publish).expect("a valid publish"))
        });
        assert_eq!(first, retry);
        assert_ne!(first, other);
    }
}
