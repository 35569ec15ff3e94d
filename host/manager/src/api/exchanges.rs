//! Changes and inspects exchanges and bindings, and publishes messages in one unit of work.

use std::ops::Bound;
use std::time::Duration;

use oncue_core::code::Code;
use oncue_core::exchange::{
    Binding, Creator, Destination, ExchangeName, Hop, MessageHeaders, Plan, RoutingError,
};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::Unit;
use oncue_store::CommitError;

use super::copies::{Copies, forget_queue, refused_by};
use super::handle::Exchanges;
use super::messages::MAX_UNIT_PUTS;
use crate::contract::command::Command;
use crate::contract::error::ApiError;
use crate::contract::routing::{
    BindingFilter, BindingView, ExchangeAttributes, ExchangeView, MAX_FAN_OUT_BYTES, Publish,
    Published, RouteStep, RouteTrace, Routed, RoutingChange, SubscriberCheck,
};
use crate::queues::rerouting::resolve_live;

/// The maximum number of routing steps that are listed when showing how an exchange would route a
/// message.
const MAX_STEPS: usize = 1000;

/// The predicted effect of a change to exchanges or bindings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impact {
    /// The change has no effect, because the exchanges and bindings are already in the requested
    /// state.
    Nothing,
    /// The change affects only bindings to non-durable queues, and exchanges that are both
    /// non-durable and auto-delete.
    Transient,
    /// The change affects other exchanges or bindings.
    Durable,
}

impl Exchanges<'_> {
    /// Validates a change to exchanges or bindings, and returns the effect that it would have.
    /// Nothing is changed.
    ///
    /// # Errors
    /// Same as [`Self::change`].
    pub fn preview(self, change: &RoutingChange, creator: &Creator) -> Result<Impact, ApiError> {
        self.handle.check_owner()?;
        let table = self.shared.exchanges.read();
        let mut plan = Plan::new(&table);
        let planned = self.shared.plan_change(&mut plan, change, creator);
        planned.map_err(|error| self.refusal(error))?;
        let edits = plan.finish();
        Ok(if edits.is_empty() {
            Impact::Nothing
        } else if edits.is_durable(&table) {
            Impact::Durable
        } else {
            Impact::Transient
        })
    }

    /// Applies a change to exchanges or bindings, and waits until it is durable. Returns `false` if
    /// they were already in the requested state.
    ///
    /// # Errors
    /// `unknown-exchange`, `unknown-queue`, `exchange-mismatch`, `exchange-in-use`,
    /// `reserved-name`, `invalid-definition`, `too-many-definitions`, or a failed write.
    pub async fn change(self, change: RoutingChange, creator: Creator) -> Result<bool, ApiError> {
        self.try_ask(|answer| Command::Routing(Box::new(change), creator, answer))
            .await
    }

    /// Returns each definition that a plugin's manifest has for the exchange `name`. The host
    /// creates the exchange from one of them if it is missing when the plugin loads.
    ///
    /// # Errors
    /// Fails only if the manager has stopped.
    pub async fn in_manifests(
        self,
        name: ExchangeName,
    ) -> Result<Vec<ExchangeAttributes>, ApiError> {
        self.ask(|answer| Command::ManifestExchange(name, answer))
            .await
    }

    /// Returns one exchange.
    ///
    /// # Errors
    /// `unknown-exchange`.
    pub fn get(self, name: &ExchangeName) -> Result<ExchangeView, ApiError> {
        self.handle.check_owner()?;
        let table = self.shared.exchanges.read();
        let view = table.get(name).map(|it| ExchangeView::of(name, it));
        view.ok_or_else(|| self.refusal(RoutingError::Unknown(name.clone())))
    }

    /// Returns the other exchanges that can route messages to the exchange `name`.
    #[must_use]
    pub fn upstream(self, name: &ExchangeName) -> Vec<ExchangeName> {
        self.shared.exchanges.read().upstream(name)
    }

    /// Returns the number of published messages that have reached no queue since the host started.
    #[must_use]
    pub fn unroutable(self) -> u64 {
        self.shared.metrics.unroutable.read()
    }

    /// Returns up to `max` visible exchanges whose names sort after `after`.
    #[must_use]
    pub fn list(
        self,
        after: Option<&ExchangeName>,
        max: usize,
        is_visible: &dyn Fn(&ExchangeName) -> bool,
    ) -> Vec<ExchangeView> {
        let table = self.shared.exchanges.read();
        let all = table.range(after.map_or(Bound::Unbounded, Bound::Excluded));
        let visible = all.filter(|(name, _)| is_visible(name)).take(max);
        visible
            .map(|(name, it)| ExchangeView::of(name, it))
            .collect()
    }

    /// Returns the number of visible bindings from the exchange `source`.
    #[must_use]
    pub fn count_bindings(
        self,
        source: &ExchangeName,
        is_visible: &dyn Fn(&Binding) -> bool,
    ) -> u64 {
        let table = self.shared.exchanges.read();
        let bindings = table.get(source).into_iter().flat_map(|it| it.bindings());
        bindings.filter(|(it, _)| is_visible(it)).count() as u64
    }

    /// Returns up to `max` of the visible bindings that match a filter, after skipping `skip`.
    #[must_use]
    pub fn bindings(
        self,
        filter: &BindingFilter,
        (skip, max): (usize, usize),
        is_visible: &dyn Fn(&Binding) -> bool,
    ) -> Vec<BindingView> {
        let table = self.shared.exchanges.read();
        let candidates: Box<dyn Iterator<Item = &Binding>> = match filter {
            BindingFilter {
                destination: Some(destination),
                ..
            } => Box::new(table.bindings_to(destination)),
            BindingFilter {
                source: Some(source),
                ..
            } => {
                let bindings = table.get(source).into_iter().flat_map(|it| it.bindings());
                Box::new(bindings.map(|(binding, _)| binding))
            }
            _ => {
                let all = table.range(Bound::Unbounded);
                Box::new(all.flat_map(|(_, it)| it.bindings()).map(|(it, _)| it))
            }
        };
        let has_source =
            |it: &Binding| filter.source.as_ref().is_none_or(|name| it.source == *name);
        let found = candidates.filter(|it| has_source(it) && is_visible(it));
        let view = |binding: &Binding| Some(BindingView::of(binding, table.binding(binding)?));
        found.skip(skip).take(max).filter_map(view).collect()
    }

    /// Simulates a publish to `exchange`, and returns the routing steps and the destination queues.
    /// Exchanges and queues are named only if `is_visible` returns true for them.
    ///
    /// # Errors
    /// `unknown-exchange`.
    pub fn trace(
        self,
        exchange: &ExchangeName,
        (key, properties): (&str, &[(String, String)]),
        is_visible: &dyn Fn(&Destination) -> bool,
    ) -> Result<RouteTrace, ApiError> {
        self.get(exchange)?;
        let sees = |name: &ExchangeName| is_visible(&Destination::Exchange(name.clone()));
        let (table, mut steps) = (self.shared.exchanges.read(), Vec::new());
        let headers = MessageHeaders::new(properties, None);
        let is_live = |queue: &QueueName| self.shared.may_exist(queue);
        let mut queues = resolve_live(&table, exchange, &[key], &headers, &is_live, &mut |hop| {
            let is_shown = match hop {
                Hop::Binding(it) => sees(&it.source) && is_visible(&it.destination),
                Hop::Alternate { from, to } => sees(from) && sees(to),
            };
            if is_shown && steps.len() < MAX_STEPS {
                steps.push(RouteStep::of(hop));
            }
        });
        drop(table);
        self.shared.remove_aliases(&mut queues);
        let is_seen = |queue: &QueueName| is_visible(&Destination::Queue(queue.clone()));
        // Counting a hidden queue that the caller named would reveal that it exists.
        queues.retain(|it| !exchange.is_default() || is_seen(it));
        let all = queues.len();
        queues.retain(is_seen);
        Ok(RouteTrace {
            steps,
            unlisted: (all - queues.len()) as u64,
            queues,
        })
    }

    /// Sets the callback that decides whether an access token may only subscribe to an exchange,
    /// and not publish to it or define it. Only the first call has an effect.
    ///
    /// Queues that belong to such a subscriber are not allowed to block publishers.
    pub fn set_subscriber_check(self, check: SubscriberCheck) {
        let rights = &self.shared.declared.subscriber_rights;
        let _ = rights.0.set(check);
    }

    /// Validates a publish and finds its queues, without putting anything.
    ///
    /// # Errors
    /// `unknown-exchange`, `internal-exchange`, `invalid-message`, `fan-out-too-large`.
    #[inline]
    pub fn route(self, publish: Publish) -> Result<Routed, ApiError> {
        let routed = self.shared.route_publish(publish);
        routed.map_err(|error| self.refusal(error))
    }

    /// Resolves the destination queues of a message now, for a transaction that commits later.
    ///
    /// The commit fails if one of those queues has been deleted by then. Deleted exclusive queues
    /// are ignored.
    ///
    /// # Errors
    /// `unknown-exchange`, `fan-out-too-large`.
    pub fn pin_destinations(self, routed: &mut Routed) -> Result<(), ApiError> {
        let pinned = self.shared.pin_destinations(routed);
        pinned.map_err(|error| self.refusal(error))
    }

    /// Records that a message in a transaction may already have waited for `wait`, and now waits
    /// for its commit. The commit raises `keys-unchecked` if the message's key may have expired.
    pub fn note_wait(self, routed: &mut Routed, wait: Duration) {
        let wait = wait.as_secs().saturating_mul(1_000);
        routed.waiting_since = Some(self.shared.earliest_sending(wait));
    }

    /// Raises an alarm if an unroutable message was lost because its alternate exchange is missing
    /// or leads to no queue.
    ///
    /// Call this only for a message that was silently dropped, not for one that was refused or
    /// returned to its publisher.
    pub fn report_dropped(self, publish: &Publish) {
        self.shared.report_dropped(publish);
    }

    /// Publishes messages and commits `unit` in one atomic step. Returns `Routed` or `Unroutable`
    /// for each entry of `publishes`.
    ///
    /// # Errors
    /// Those of [`Self::route`] and [`super::Handle::put`], or `queue-full` if a destination queue
    /// rejects a message. After an error, nothing is committed, and the messages that `unit` took
    /// are not released.
    pub async fn commit_publishing(
        self,
        unit: Unit,
        publishes: Vec<Publish>,
        putter: Option<String>,
    ) -> Result<Vec<Published>, ApiError> {
        let count = publishes.len() as u64;
        let result = match self.route_all(publishes) {
            Ok(all) => self.commit_copies(unit, all, putter).await,
            Err(error) => Err(error),
        };
        result.map_err(|error| {
            self.shared.metrics.applications.refused.add(count);
            self.refusal(error)
        })
    }

    pub(super) async fn commit_copies(
        self,
        mut base: Unit,
        mut all: Vec<Routed>,
        putter: Option<String>,
    ) -> Result<Vec<Published>, ApiError> {
        let mut fan_out = FanOut::default();
        all.iter().try_for_each(|routed| fan_out.add(routed))?;
        base.refuse_when_busy |= !all.is_empty();
        if self.handle.homes().in_use() {
            let queues = Vec::from_iter(all.iter().flat_map(|it| it.queues.iter().cloned()));
            self.handle.homes().wait_for_switch(&queues).await;
        }
        // The puts that accompany a transaction's settlements are its dead letters.
        let mut dead_letters = match base.settles.is_empty() {
            true => Vec::new(),
            false => std::mem::take(&mut base.puts),
        };
        loop {
            let (mut unit, mut copies, mut verdicts) =
                (base.clone(), Copies::default(), Vec::new());
            for routed in &mut all {
                let verdict = copies.add(self.handle, routed, putter.as_deref(), &mut unit)?;
                if let Some(queue) = &verdict.rejected_by {
                    let text = format!(
                        "queue \"{queue}\" refused the message, because it has reached the length \
                         limit that it was declared with (x-max-length or x-max-length-bytes); \
                         drain the queue"
                    );
                    return Err(refused_by(
                        routed,
                        queue,
                        ApiError::new(Code::QueueFull, text),
                    ));
                }
                verdicts.push(verdict);
            }
            // A queue orders its messages by id, and dead letters must follow the publishes.
            for letter in &mut dead_letters {
                letter.header.id = self.shared.store.next_id();
                unit.puts.push(letter.clone());
            }
            let late = self.shared.mark_late_transaction(&all, &mut unit);
            match copies.commit(self.handle, unit).await {
                Ok(repeated) => {
                    self.shared.report_committed(late);
                    let results = all.into_iter().zip(verdicts);
                    return Ok(results
                        .map(|(it, v)| self.handle.published(it, v, repeated))
                        .collect());
                }
                Err(CommitError::UnknownQueue(queue))
                    if all.iter().any(|it| it.queues.contains(&queue)) =>
                {
                    for routed in &mut all {
                        forget_queue(routed, &queue);
                    }
                }
                Err(error) => {
                    if let CommitError::ShareFull { queue, .. } = &error
                        && self.shared.drop_subscribed_copies(queue, all.iter_mut())
                    {
                        continue;
                    }
                    let indirect = all.iter().find(|it| !it.publish.exchange.is_default());
                    return Err(self.handle.publish_error(indirect, error));
                }
            }
        }
    }

    /// Finds the destination queues of each publish. Stops as soon as the fan-out is too large,
    /// because the lists of destinations could otherwise take gigabytes.
    fn route_all(self, publishes: Vec<Publish>) -> Result<Vec<Routed>, ApiError> {
        let (mut all, mut fan_out) = (Vec::new(), FanOut::default());
        for publish in publishes {
            let routed = self.shared.route_publish(publish)?;
            fan_out.add(&routed)?;
            all.push(routed);
        }
        Ok(all)
    }
}

/// Counts the extra message copies that exchanges create within one unit of work.
///
/// The caller limits how many messages it publishes at once, but one message can reach many queues.
/// The copies are therefore limited separately.
#[derive(Default)]
struct FanOut {
    copies: usize,
    bytes: u64,
}

impl FanOut {
    /// Adds a published message's extra copies to the total, one for each destination queue after
    /// the first. Fails if the total is too large for one unit of work.
    fn add(&mut self, routed: &Routed) -> Result<(), ApiError> {
        self.copies += routed.queues.len().saturating_sub(1);
        self.bytes += routed.bytes() - routed.publish.bytes();
        let Self { copies, bytes } = *self;
        if copies > 10 * MAX_UNIT_PUTS || bytes > MAX_FAN_OUT_BYTES {
            let text = format!(
                "the unit of work is too large. Routing its messages to multiple queues would make \
                 at least {copies} additional copies ({bytes} bytes in total). Commit fewer \
                 messages at once"
            );
            return Err(ApiError::new(Code::UnitTooLarge, text));
        }
        Ok(())
    }
}
