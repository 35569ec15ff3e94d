//! Finds the queues of a published message, on any thread.
//!
//! Only the scheduler changes the table of exchanges, after it has made the change durable. This
//! module builds no puts and checks no rights.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use oncue_core::amqp::{BCC, CC, FieldValue, Publication};
use oncue_core::code::Code;
use oncue_core::exchange::{
    Binding, Creator, Destination, ExchangeDefinition, ExchangeName, ExchangeTable, Headers, Hop,
    MAX_KEY_LENGTH, MessageHeaders, Plan, RoutingError,
};
use oncue_core::names::QueueName;

use super::ManagerState;
use super::rerouting::resolve_live;
use crate::contract::error::{Advice, ApiError, Suggestion};
use crate::contract::idempotency::{scope_to_content, scope_to_exchange};
use crate::contract::port::PutRequest;
use crate::contract::put;
use crate::contract::routing::{MAX_FAN_OUT, MAX_FAN_OUT_BYTES, Publish, Routed, RoutingChange};

/// The maximum number of routing keys in [`CC`] and [`BCC`] together.
const MAX_COPY_KEYS: usize = 256;

impl ManagerState {
    /// Returns a message's destination queues, sorted by name and without duplicates. Local queues
    /// that do not exist are left out.
    ///
    /// # Errors
    /// `unknown-exchange` if `exchange` does not exist.
    pub(crate) fn destinations(
        &self,
        exchange: &ExchangeName,
        keys: &[&str],
        headers: &dyn Headers,
    ) -> Result<Vec<QueueName>, ApiError> {
        let table = self.exchanges.read();
        if table.get(exchange).is_none() {
            return Err(RoutingError::Unknown(exchange.clone()).into());
        }
        let mut queues = resolve(&table, exchange, keys, headers, &mut |_| {});
        let is_live = |queue: &QueueName| self.may_exist(queue);
        if !queues.iter().all(is_live) {
            queues = resolve_live(&table, exchange, keys, headers, &is_live, &mut |_| {});
        }
        self.remove_aliases(&mut queues);
        Ok(queues)
    }

    /// Removes duplicate destinations, so that each queue gets one copy of a message. If the same
    /// queue is listed as both `QUEUE` and `QUEUE@MANAGER`, only `QUEUE` is kept.
    #[inline]
    pub(crate) fn remove_aliases(&self, queues: &mut Vec<QueueName>) {
        if queues.len() > 1 && queues.iter().any(QueueName::is_remote) {
            self.remove_remote_aliases(queues);
        }
    }

    #[cold]
    fn remove_remote_aliases(&self, queues: &mut Vec<QueueName>) {
        let listed = BTreeSet::from_iter(queues.iter().cloned());
        queues.retain(|queue| {
            let local = queue.local();
            let manager = queue.manager().filter(|_| listed.contains(&local));
            manager.is_none_or(|it| {
                it.as_str() != self.name && self.home_elsewhere(&local) != Some(it)
            })
        });
    }

    /// Returns whether `queue` may exist. A local queue must be defined and not being deleted. A
    /// remote queue cannot be checked, so it is assumed to exist.
    pub(crate) fn may_exist(&self, queue: &QueueName) -> bool {
        queue.is_remote() || self.look_up(queue, |it| !it.is_deleting()) == Some(true)
    }

    /// Validates a publish and finds its destination queues.
    ///
    /// # Errors
    /// `unknown-exchange`, `internal-exchange`, `invalid-message` or `fan-out-too-large`. Returns
    /// `not-supported` if a connected host or worker is too old to support AMQP features.
    pub(crate) fn route_publish(&self, mut publish: Publish) -> Result<Routed, ApiError> {
        self.allows_amqp()?;
        let copy_keys = prepare(&mut publish)?;
        if publish.options.idempotency_key.is_some() && !publish.exchange.is_default() {
            scope_to_exchange(&mut publish.options, &publish.exchange);
        }
        let Publish {
            exchange,
            key,
            options,
            ..
        } = &publish;
        let headers = MessageHeaders::new(&options.properties, options.amqp.as_ref())
            .with_group(options.group.as_deref(), options.group_sequence);
        let table = self.exchanges.read();
        let has_alternate = check_accepts_publishes(&table, exchange)?
            .alternate
            .is_some();
        // While the table is locked, no bound queue can be replaced by a newer one.
        let queue_serial = self.queue_serial.load(Ordering::SeqCst);
        let queues = if copy_keys.is_empty() {
            resolve(&table, exchange, &[key.as_str()], &headers, &mut |_| {})
        } else {
            let keys = Vec::from_iter(copy_keys.iter().chain([key]).map(String::as_str));
            resolve(&table, exchange, &keys, &headers, &mut |_| {})
        };
        drop(table);
        let mut routed = Routed {
            publish,
            queues,
            dropped: Vec::new(),
            missing: Vec::new(),
            queue_serial,
            has_alternate,
            has_copy_keys: !copy_keys.is_empty(),
            required_queues: None,
            waiting_since: None,
        };
        self.limit_fan_out(&mut routed)?;
        Ok(routed)
    }

    /// Keeps an idempotency key conflict on one subscriber's exclusive queue from failing the whole
    /// publish. Returns whether the key was changed.
    ///
    /// `copy` is the put to that queue. Its key is made to depend on the message's content, so that
    /// different messages cannot conflict.
    pub(crate) fn avoid_key_conflict(&self, publish: &Publish, copy: &mut PutRequest) -> bool {
        // Any subscriber can bind an exclusive queue, so such a queue must not affect the other
        // destinations. The default exchange and queues that reject publishes are left alone.
        // Decide by the declaration, because the current limits can change between a publish and
        // its retry.
        if copy.options.idempotency_key.is_none() || publish.exchange.is_default() {
            return false;
        }
        let Some(queue) = self.queue_state(&copy.queue) else {
            return false;
        };
        let is_passive = (queue.declaration())
            .is_some_and(|it| it.exclusive && !it.arguments.rejects_publishes());
        if is_passive {
            scope_to_content(copy);
        }
        is_passive
    }

    /// Removes duplicate destinations from a message, and enforces the limits on the number and
    /// total size of its copies.
    pub(super) fn limit_fan_out(&self, routed: &mut Routed) -> Result<(), ApiError> {
        self.remove_aliases(&mut routed.queues);
        let count = routed.queues.len();
        if count > 1
            && (count > MAX_FAN_OUT || routed.bytes() > MAX_FAN_OUT_BYTES)
            && !self.drop_surplus_copies(routed)
        {
            return Err(fan_out_too_large(routed));
        }
        Ok(())
    }

    /// Counts a completed publish on its exchange.
    pub(crate) fn count_publish(&self, exchange: &ExchangeName, is_routed: bool) {
        if !is_routed {
            self.metrics.unroutable.add(1);
        }
        if let Some(exchange) = self.exchanges.read().get(exchange) {
            exchange.count(is_routed);
        }
    }

    /// Validates a change to an exchange or a binding and stages it in `plan`. Returns false if the
    /// change has no effect.
    pub(crate) fn plan_change(
        &self,
        plan: &mut Plan<'_>,
        change: &RoutingChange,
        creator: &Creator,
    ) -> Result<bool, ApiError> {
        Ok(match change {
            RoutingChange::Declare(name, definition) => {
                self.allows_amqp()?;
                plan.declare(name, definition, creator)?
            }
            RoutingChange::Define(name, definition, subscribers) => {
                self.allows_amqp()?;
                plan.define(name, definition, subscribers, creator)?
            }
            RoutingChange::Delete { name, if_unused } => plan.delete(name, *if_unused)?,
            RoutingChange::Bind(binding) => self.plan_binding(plan, binding, creator)?,
            RoutingChange::Unbind(binding) => plan.unbind(binding)?,
        })
    }

    /// Adds a binding to a plan, after checking that its queue accepts puts.
    pub(crate) fn plan_binding(
        &self,
        plan: &mut Plan<'_>,
        binding: &Binding,
        creator: &Creator,
    ) -> Result<bool, ApiError> {
        self.allows_amqp()?;
        let mut is_durable = true;
        if let Destination::Queue(queue) = &binding.destination
            && !binding.source.is_default()
            && plan.exchange(&binding.source).is_some()
        {
            is_durable = self.is_durable_target(queue)?;
        }
        Ok(plan.bind(binding, is_durable, creator)?)
    }

    /// Returns whether `queue` survives a restart.
    ///
    /// # Errors
    /// Fails if `queue` cannot be the destination of a binding, for example because it does not
    /// exist.
    pub(crate) fn is_durable_target(&self, queue: &QueueName) -> Result<bool, ApiError> {
        if !self.may_exist(queue) {
            return Err(self.unknown_queue(queue));
        }
        if self.localized(queue) != *queue {
            let advice = Advice {
                problem: format!("queue \"{queue}\" is on this queue manager"),
                suggestion: None,
                fix: format!("bind it without \"@{}\" in its name", self.name),
            };
            return Err(ApiError::with_advice(Code::InvalidDefinition, advice));
        }
        let route = self.route(queue);
        let route = route.map_err(|error| self.suggest_encoded_name(queue, *error))?;
        Ok(route.queue.declaration().is_none_or(|it| it.durable))
    }

    /// Adds a suggestion to `error` if `queue` looks remote but is the AMQP name of a local queue.
    fn suggest_encoded_name(&self, queue: &QueueName, error: ApiError) -> ApiError {
        let encoded = QueueName::from_amqp(queue.as_str()).ok();
        let meant = encoded.filter(|it| queue.is_remote() && self.queue_state(it).is_some());
        let (Some(meant), Some(advice)) = (meant, &error.advice) else {
            return error;
        };
        let advice = Advice {
            problem: advice.problem.clone(),
            suggestion: Some(Suggestion::Queue(meant)),
            fix: advice.fix.clone(),
        };
        ApiError::with_advice(error.code, advice)
    }
}

/// Returns the queues to which `exchange` routes a message with these routing keys and headers. If
/// the message reaches the default exchange, each routing key is also treated as a queue name.
/// `trace` is called for each routing step.
pub(crate) fn resolve<'a>(
    table: &'a ExchangeTable,
    exchange: &'a ExchangeName,
    keys: &[&str],
    headers: &dyn Headers,
    trace: &mut dyn FnMut(Hop<'a>),
) -> Vec<QueueName> {
    let mut reached = table.resolve(exchange, keys, headers, trace);
    if reached.default_exchange {
        let named = keys
            .iter()
            .filter_map(|it| QueueName::from_amqp_address(it));
        reached.queues.extend(named);
        reached.queues.sort_unstable();
        reached.queues.dedup();
    }
    reached.queues
}

fn check_accepts_publishes<'a>(
    table: &'a ExchangeTable,
    name: &ExchangeName,
) -> Result<&'a ExchangeDefinition, ApiError> {
    match table.get(name) {
        None => Err(RoutingError::Unknown(name.clone()).into()),
        Some(exchange) if exchange.entry.definition.internal => {
            let text = format!(
                "exchange \"{name}\" is internal, so clients cannot publish to it directly; \
                 publish to an exchange that is bound to it"
            );
            Err(ApiError::new(Code::InternalExchange, text))
        }
        Some(exchange) => Ok(&exchange.entry.definition),
    }
}

/// Validates a publish, and records its exchange and routing key in its options. Returns the
/// routing keys in its [`CC`] and [`BCC`] headers.
pub(crate) fn prepare(publish: &mut Publish) -> Result<Vec<String>, ApiError> {
    let options = &mut publish.options;
    crate::contract::trace_headers::clean(&mut options.properties);
    let faults = put::faults(options);
    if !faults.is_empty() {
        let what = "the message is not valid";
        return Err(ApiError::with_faults(Code::InvalidMessage, what, faults));
    }
    let Some(publication) = options.amqp.as_ref().filter(|it| it.has_properties()) else {
        let routed = Publication::routed(publish.exchange.as_str(), &publish.key);
        let routed = routed.map_err(|_| {
            let length = publish.key.len();
            invalid(format!(
                "the routing key has {length} bytes; use at most {MAX_KEY_LENGTH}"
            ))
        })?;
        options.amqp = (!publish.exchange.is_default()).then_some(routed);
        return Ok(Vec::new());
    };
    let headers = publication.properties().headers.unwrap_or_default();
    let has_keys = |name: &[u8]| name == CC.as_bytes() || name == BCC.as_bytes();
    if !headers.entries().any(|(name, _)| has_keys(name)) {
        return Ok(Vec::new());
    }
    copy_keys(publication)
}

#[cold]
pub(super) fn copy_keys(publication: &Publication) -> Result<Vec<String>, ApiError> {
    let mut keys = Vec::new();
    for name in [CC, BCC] {
        match publication.header(name) {
            None => {}
            Some(FieldValue::Array(values)) => {
                let texts = values.iter().filter_map(FieldValue::as_str);
                keys.extend(texts.map(str::to_owned));
            }
            Some(_) => {
                return Err(invalid(format!(
                    "header \"{name}\" is not an array of routing keys"
                )));
            }
        }
    }
    if keys.len() > MAX_COPY_KEYS || keys.iter().any(|key| key.len() > MAX_KEY_LENGTH) {
        return Err(invalid(format!(
            "the headers CC and BCC are too large; give at most {MAX_COPY_KEYS} routing keys of at \
             most {MAX_KEY_LENGTH} bytes each"
        )));
    }
    Ok(keys)
}

fn invalid(text: String) -> ApiError {
    ApiError::new(Code::InvalidMessage, text)
}

#[cold]
fn fan_out_too_large(routed: &Routed) -> ApiError {
    let text = format!(
        "exchange \"{exchange}\" routes the message to {count} queues with {bytes} bytes in \
         total, but the limits are {MAX_FAN_OUT} queues and {MAX_FAN_OUT_BYTES} bytes; send a \
         smaller message, or remove bindings",
        exchange = routed.publish.exchange,
        count = routed.queues.len(),
        bytes = routed.bytes()
    );
    ApiError::new(Code::FanOutTooLarge, text)
}
