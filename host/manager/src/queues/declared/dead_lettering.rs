//! Builds the puts that carry a message of a declared queue to its dead-letter exchange.
//!
//! These are not oncue's own dead letters, which keep their id and can be redriven. As in RabbitMQ,
//! they are new messages whose history is in their headers.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use oncue_core::amqp::{FieldValue, OWN_EXPIRY, Publication};
use oncue_core::channel::envelope;
use oncue_core::declared::{Death, DeathReason, Overflow};
use oncue_core::exchange::{Argument, ExchangeName, Headers, MessageHeaders};
use oncue_core::message::{Body, Header, MAX_PRIORITY, Message};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Put, Unit};

use super::admission::recorded_own_expiry;
use super::dead_letter_limits::branches_of;
use super::losses::Loss;
use super::tally::Tally;
use super::undeliverable::may_have_lost_route;
use super::{Admission, DeclaredQueue, Reservations};
use crate::contract::death_history::{PUT_BY_QUEUE, has_history};
use crate::contract::error::ApiError;
use crate::contract::routing::{MAX_FAN_OUT, MAX_FAN_OUT_BYTES};
use crate::queues::{ManagerState, QueueState};

/// The maximum length of a chain of full `reject-publish-dlx` queues that dead-letter one message
/// to each other.
///
/// Each queue in the chain can make several copies, so this bounds the work for a single publish.
const MAX_HOPS: u8 = 3;

/// The minimum size at which a dead letter from a full queue counts towards [`MAX_FAN_OUT_BYTES`].
///
/// Rounding small messages up to this size ensures that at most [`MAX_FAN_OUT`] copies fit.
const MIN_COPY_BYTES: u64 = MAX_FAN_OUT_BYTES / MAX_FAN_OUT as u64;

type Source<'a> = (&'a QueueState, &'a DeclaredQueue);

/// Returns whether a name is that of a header in which the host records a dead letter's history.
fn is_death_header(name: &str) -> bool {
    let field = name.strip_prefix("x-first-death-");
    let field = field.or_else(|| name.strip_prefix("x-last-death-"));
    name == "x-death" || matches!(field, Some("reason" | "queue" | "exchange"))
}

impl ManagerState {
    /// Returns how often the message was rejected on quorum queues, according to its `x-death`
    /// header.
    ///
    /// Only queues that exist on this queue manager are counted.
    pub(crate) fn quorum_rejections(&self, header: &Header) -> u32 {
        let letter = header.amqp.as_ref().filter(|_| has_history(header));
        let Some(FieldValue::Array(history)) = letter.and_then(|it| it.header("x-death")) else {
            return 0;
        };
        let counts = history.iter().filter_map(|entry| {
            let FieldValue::Table(entry) = entry else {
                return None;
            };
            let name = QueueName::from_amqp(entry.get("queue")?.as_str()?).ok()?;
            let is_rejection = entry.get("reason")?.as_str()? == DeathReason::Rejected.as_str();
            let count = u32::try_from(entry.get("count")?.as_int()?).ok()?;
            (is_rejection && self.queue_state(&name)?.is_quorum()).then_some(count)
        });
        counts.fold(0, u32::saturating_add)
    }

    /// Prepares to discard a message from a client-declared queue, by adding any resulting dead
    /// letters to `unit`. Metric updates are buffered in `reservations` until the commit.
    ///
    /// The caller must remove the message in the same unit of work, and must not hold any lock on
    /// consumers.
    ///
    /// # Errors
    /// Fails if the body cannot be read, or with `queue-moving` if a destination is moving to
    /// another queue manager. `unit` is then left unchanged.
    pub(crate) fn discard(
        &self,
        queue: &QueueState,
        message: &Message,
        reason: DeathReason,
        unit: &mut Unit,
        reservations: &mut Reservations,
    ) -> Result<(), ApiError> {
        let Some(declared) = queue.declared.as_deref() else {
            return Ok(());
        };
        self.report_abandoned_request(&queue.name, message.header.id);
        let arguments = &declared.declaration.arguments;
        let may_be_outdated = declared.may_be_outdated
            || (reason == DeathReason::Expired && self.has_doubtful_expiry(&message.header));
        if arguments.dead_letter_exchange.is_none() && !may_be_outdated {
            reservations.note_drop(&queue.name, reason, &message.header);
            if matches!(reason, DeathReason::DeliveryLimit) {
                let loss = Tally::Loss(queue.name.clone(), Loss::DeliveryLimit);
                reservations.tallies.push(loss);
            }
            return Ok(());
        }
        let body = match &message.body {
            Body::Whole(bytes) => bytes.clone(),
            stored => self.store.read_body(stored, 0, message.header.size)?,
        };
        if declared.declaration.exchange_for_own_keys() == Some("")
            && self.has_unchecked_keys(&queue.name, message)
        {
            reservations.note_discard(&queue.name, reason, true);
            reservations.tallies.push(Tally::Undeliverable);
            reservations.has_lost_copy = true;
            unit.puts
                .push(self.keep_unchecked(&queue.name, message, &body, reason));
            return Ok(());
        }
        let message = (&message.header, &body);
        reservations.begin_message();
        let counted = reservations.tallies.len();
        let letters = self.dead_letters_of((queue, declared), message, reason, reservations, 0);
        if let Some(queue) = reservations.switching.take() {
            reservations.tallies.truncate(counted);
            return Err(crate::queues::homes::moving(&queue));
        }
        let is_retry = declared.declaration.exchange_for_own_keys().is_some()
            && may_have_lost_route(message.0, reason);
        if letters.is_empty() && may_be_outdated {
            reservations.tallies.truncate(counted);
            let kept = self.keep_discarded(&queue.name, message, reason, reservations);
            unit.puts.push(kept);
        } else if letters.is_empty() && (is_retry || arguments.keeps_dead_letters()) {
            reservations.tallies.truncate(counted);
            reservations.note_discard(&queue.name, reason, true);
            reservations.tallies.push(Tally::Undeliverable);
            reservations.has_lost_copy = true;
            unit.puts.push(match is_retry {
                true => self.keep_unreturned(&queue.name, message, reason),
                false => self.keep_unrouted(&queue.name, message, reason),
            });
        }
        unit.puts.extend(letters);
        Ok(())
    }

    /// Returns whether dead-lettering `message` through the default exchange could bypass its
    /// publisher's permissions.
    ///
    /// That exchange treats routing keys as queue names, so a key could name a queue that the
    /// publisher may not use.
    pub(crate) fn has_unchecked_keys(&self, queue: &QueueName, message: &Message) -> bool {
        // The keys are unchecked only if the message reached `queue` after failed attempts or from
        // a handler. Even then, they are safe if the original exchange routes the message to
        // `queue`, or to every queue that they name.
        let header = &message.header;
        let is_from_handler = (header.put_by.as_ref()).is_some_and(|by| by.starts_with("process/"));
        if message.dead_letter.is_none() && !is_from_handler {
            return false;
        }
        // A publish to the default exchange needs the right `put` for each key.
        let Some(sent) = header.amqp.as_ref().filter(|it| !it.exchange().is_empty()) else {
            return false;
        };
        let keys = sent.all_routing_keys();
        let keys = Vec::from_iter(keys.iter().map(String::as_str));
        let reached = ExchangeName::new(sent.exchange())
            .ok()
            .and_then(|it| self.destinations(&it, &keys, &LetterHeaders(header)).ok())
            .unwrap_or_default();
        let mut named = keys.iter().map(|key| QueueName::from_amqp_address(key));
        !(reached.contains(queue) || named.all(|to| to.is_some_and(|it| reached.contains(&it))))
    }

    /// Builds a put that sends a message to the manager's dead-letter queue, because routing it
    /// normally could bypass the publisher's permissions.
    ///
    /// See [`Self::has_unchecked_keys`].
    #[cold]
    fn keep_unchecked(
        &self,
        queue: &QueueName,
        message: &Message,
        body: &Bytes,
        reason: DeathReason,
    ) -> Put {
        let detail = format!(
            "queue \"{queue}\" did not forward this dead letter, because one of its routing keys \
             names a queue for which the publisher's permission was never checked. Resend the \
             message to the intended queue. To prevent this, declare queue \"{queue}\" with \
             x-dead-letter-routing-key"
        );
        // A redrive to a backout queue would remove the record that marks the keys as unchecked.
        let record = message.dead_letter.as_deref();
        let origin = record.map_or(queue, |it| &it.first.as_deref().unwrap_or(it).queue);
        self.keep_original(origin, (&message.header, body), reason, detail)
    }

    /// Routes a discarded message through the dead-letter exchange of `source`, and returns the
    /// resulting puts. Metric updates are buffered in `reservations` until the commit.
    ///
    /// A full destination may dead-letter the message again. `hops` is the depth of that recursion.
    pub(super) fn dead_letters_of(
        &self,
        source: Source<'_>,
        (header, body): (&Header, &Bytes),
        reason: DeathReason,
        reservations: &mut Reservations,
        hops: u8,
    ) -> Vec<Put> {
        let (mut puts, mut full) = (Vec::new(), Vec::new());
        let (branches, mut loss) = (branches_of(header, reason), None);
        let mut cycle = None;
        if hops > MAX_HOPS || reservations.passed_on > MAX_FAN_OUT_BYTES {
            loss = Some(Loss::TooManyCopies);
        } else if let Some((mut header, mut queues)) =
            self.route_dead_letter(source, header, reason, &mut cycle)
        {
            if !self.limit_branches(branches, &mut header, &mut queues) {
                loss = Some(Loss::TooManyCopies);
            }
            // Full queues that dead-letter to each other multiply the copies at every hop, so all
            // of them share the fan-out limit of one publish.
            if hops > 0 {
                reservations.passed_on += queues.len() as u64 * header.size.max(MIN_COPY_BYTES);
            }
            if reservations.passed_on <= MAX_FAN_OUT_BYTES {
                for queue in &queues {
                    let letter = (&header, body);
                    puts.extend(self.copy_to(queue, letter, reservations, hops, &mut full));
                }
            } else {
                loss = Some(Loss::TooManyCopies);
            }
            reservations.has_lost_copy |= !full.is_empty();
            // A message that the source queue itself refused (`hops > 0`) was never promised.
            if hops == 0 && source.1.declaration.arguments.keeps_dead_letters() {
                for queue in std::mem::take(&mut full) {
                    puts.push(self.keep_refused(&queue, (&header, body)));
                    reservations.tallies.push(Tally::Undeliverable);
                }
            }
        } else {
            loss = Some(Loss::NoExchange);
        }
        if reservations.switching.is_none() {
            // If no queue took a copy, the loss is reported for the source queue instead.
            if !puts.is_empty() {
                for queue in full {
                    reservations.note_dropped_copy(&queue, Loss::Full);
                }
            }
            let loss = loss.or(cycle.filter(|it| matches!(it, Loss::OnlyCycle)));
            let loss = loss.or(puts.is_empty().then_some(Loss::NoQueue));
            reservations.note_discard(&source.0.name, reason, loss.is_none());
            // The message itself was passed on, so a skipped copy is reported but not counted.
            let loss = loss.or(cycle);
            // Without a dead-letter exchange, the client has asked for the message to be dropped.
            let arguments = &source.1.declaration.arguments;
            if let Some(loss) = loss.filter(|_| arguments.dead_letter_exchange.is_some()) {
                reservations
                    .tallies
                    .push(Tally::Loss(source.0.name.clone(), loss));
            }
        }
        puts
    }

    /// Routes a discarded message through its queue's dead-letter exchange. Returns the dead
    /// letter's header and its destination queues, or `None` if there is no such exchange.
    ///
    /// Destinations that would form a dead-letter cycle are skipped. If that loses the message or a
    /// copy of it, `cycle` is set to the kind of loss.
    fn route_dead_letter(
        &self,
        (queue, declared): Source<'_>,
        header: &Header,
        reason: DeathReason,
        cycle: &mut Option<Loss>,
    ) -> Option<(Header, Vec<QueueName>)> {
        let arguments = &declared.declaration.arguments;
        let exchange = ExchangeName::new(arguments.dead_letter_exchange.as_deref()?).ok()?;
        // `original-expiration` shows only the message's own expiry, never the queue's.
        let default = queue.attributes.load().default_expiry;
        let default = default.filter(|_| recorded_own_expiry(header).is_none());
        let own_expiry = self.inherited_expiry(&queue.name, header);
        let own_expiry = own_expiry.filter(|time| default != Some(time.since(header.put_time)));
        let mut header = header.clone();
        header.put_time = self.to_wall(header.put_time);
        header.expires = own_expiry.map(|time| self.to_wall(time));
        header.properties.retain(|(name, _)| name != OWN_EXPIRY);
        let death = Death {
            queue: &queue.name.to_amqp(),
            reason,
            time: self.wall(),
            has_history: has_history(&header),
        };
        header.restore_own_priority();
        let original = Publication::of(&header, &queue.name);
        let letter = death.republish(&original, arguments).ok()?;
        envelope::keep_correlation(&mut header);
        // A sender may have copied these from an earlier dead letter. As text properties, they
        // would hide the new headers from handlers and HTTP clients.
        header.properties.retain(|(name, _)| !is_death_header(name));
        header.amqp = Some(letter.publication.clone());
        header.put_by = Some(format!("{PUT_BY_QUEUE}{}", queue.name));
        header.put_time = self.now();
        let keys = Vec::from_iter(letter.keys.iter().map(String::as_str));
        let queues = self.destinations(&exchange, &keys, &LetterHeaders(&header));
        let mut queues = queues.ok()?;
        let mut has_cycle = false;
        queues.retain(|to| {
            // Publishers choose the routing key, and must not reach the manager's queues with it.
            let is_forbidden = to.is_reserved() && arguments.dead_letter_routing_key.is_none();
            // The history names a queue that has a home without its manager.
            let would_cycle = letter.would_cycle(&to.to_amqp())
                || (to.is_remote()
                    && self.has_home(&to.local())
                    && letter.would_cycle(&to.local().to_amqp()));
            // The queue that is discarding the message does not miss a copy of it.
            if would_cycle && *to != queue.name {
                *cycle = Some(Loss::Cycle);
            }
            has_cycle |= would_cycle;
            !(would_cycle || (is_forbidden && exchange.is_default()))
        });
        if has_cycle && queues.is_empty() {
            *cycle = Some(Loss::OnlyCycle);
        }
        Some((header, queues))
    }

    /// Returns the puts that result from sending a dead letter to `queue`.
    ///
    /// Normally there is one. A full queue may instead drop the message or dead-letter it again,
    /// and `hops` is the depth of that recursion.
    ///
    /// If `queue` refuses the message because of `reject-publish`, its name is appended to `full`.
    fn copy_to(
        &self,
        queue: &QueueName,
        (header, body): (&Header, &Bytes),
        reservations: &mut Reservations,
        hops: u8,
        full: &mut Vec<QueueName>,
    ) -> Vec<Put> {
        let route = match self.check_no_switch(queue) {
            Ok(()) => self.route(queue),
            // The message stays on its queue until the switch is over.
            Err(_) if hops == 0 => {
                reservations.switching = Some(queue.clone());
                return Vec::new();
            }
            Err(error) => Err(Box::new(error)),
        };
        let route = match route {
            Ok(route) => route,
            Err(error) => return Vec::from_iter(self.undeliverable(queue, (header, body), &error)),
        };
        let priority = header.amqp.as_ref().and_then(|it| it.properties().priority);
        let mut put = Put {
            queue: queue.clone(),
            header: Header {
                id: self.store.next_id(),
                priority: priority.unwrap_or(0).min(MAX_PRIORITY),
                expires: (route.attributes.default_expiry).map(|ttl| header.put_time.after(ttl)),
                ..header.clone()
            },
            body: body.clone(),
            due: None,
            dead_letter: None,
            key: None,
            // The depth is checked below, because a refusal by the store would fail the whole unit.
            max_depth: None,
        };
        if self.divert_restored(header.id, &route, &mut put)
            || self.divert_refused(&route, &mut put, reservations)
        {
            return vec![put];
        }
        if let Some(declared) = route.queue.declared.as_deref() {
            match self.admit_to((&route.queue, declared), &mut put, reservations, hops) {
                Admission::Accept => {}
                Admission::Missing => return Vec::new(),
                Admission::OverShare => {
                    reservations.note_dropped_copy(&route.queue.name, Loss::OverShare);
                    return Vec::new();
                }
                Admission::Reject(letters) => {
                    if declared.declaration.arguments.overflow == Some(Overflow::RejectPublish) {
                        full.push(route.queue.name.clone());
                    }
                    return letters;
                }
            }
        }
        // A quorum queue made its message persistent, whatever the delivery mode says.
        put.header.persistent |= header.persistent || self.declared.spills.load(Ordering::Relaxed);
        route.address(&mut put);
        vec![put]
    }
}

/// Adapts a dead letter's headers for matching in a headers exchange.
///
/// A text property `"5"` matches a binding on the number 5. This adapter preserves that match after
/// dead-lettering has converted the property to a string header.
struct LetterHeaders<'a>(&'a Header);

impl Headers for LetterHeaders<'_> {
    fn satisfies(&self, name: &str, argument: &Argument) -> bool {
        MessageHeaders::of(self.0).satisfies(name, argument)
            || MessageHeaders::new(&self.0.properties, None).satisfies(name, argument)
    }
}
