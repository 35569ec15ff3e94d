//! Keeps the right `operate` from revealing messages by stopping or hastening their delivery.
//!
//! Messages that are not delivered expire or fill their queue, and then take the routes that
//! [`super::diversion`] and [`super::backout_fallback`] check. A caller that may read a queue can
//! always stop it, so the roles `admin` and `operator` are never refused. Resuming is not checked.

use std::collections::BTreeSet;

use oncue_access::identity::{ExchangeRight, Right};
use oncue_core::code::Code;
use oncue_core::exchange::{Destination, ExchangeKind, ExchangeName};
use oncue_core::names::{ProcessName, QueueName};
use oncue_manager::ApiError;
use oncue_manager::contract::routing::BindingFilter;

use crate::error::Result;
use crate::session::Session;

impl Session {
    /// Fails if stopping deliveries from `queue` could expose messages to a client that may not
    /// read them.
    pub(super) fn check_queue_stop(&self, queue: &QueueName) -> Result<()> {
        // `check_queue_change` would refuse too much, because it also guards against deletion.
        self.definitions().check_fallback_of_stop(queue)?;
        if self.may_receive_on(queue) || !self.could_read_elsewhere(queue) {
            return Ok(());
        }
        // A full backout queue sends failed messages to the dead-letter exchange of their source.
        let sources = self.handle().dead_letters().sources_of(queue);
        let could_gain = self.could_read_dead_letters(queue)
            || sources.iter().any(|it| self.could_read_dead_letters(it))
            || self.could_read_refused_dead_letters(&Destination::Queue(queue.clone()));
        match could_gain {
            true => Err(self.stop_refusal(queue)),
            false => Ok(()),
        }
    }

    /// Fails if making messages ready early could expose messages to a client that may not read
    /// them. `queue` could fill up, as it does when it is stopped, or a message could fail on it.
    pub(super) fn check_early_delivery(&self, queue: &QueueName) -> Result<()> {
        self.check_queue_stop(queue)?;
        match self.could_read_failures(queue) {
            true => Err(self.stop_refusal(queue)),
            false => Ok(()),
        }
    }

    /// Returns whether the client could gain access to a message that fails or expires on `queue`.
    fn could_read_failures(&self, queue: &QueueName) -> bool {
        if self.may_receive_on(queue) || !self.could_read_elsewhere(queue) {
            return false;
        }
        let backout = self.handle().dead_letters().expected_backout_queue(queue);
        backout.is_some_and(|it| self.could_read_along(queue, &it))
            || self.definitions().gains_from_fallback(queue)
            || self.could_read_dead_letters(queue)
    }

    /// Returns whether the client could gain access to a message that is pushed out of `queue`.
    fn could_read_overflow(&self, queue: &QueueName) -> bool {
        let declaration = self.handle().declared().declaration(queue);
        declaration.is_some_and(|it| {
            it.arguments.max_length.is_some() || it.arguments.max_length_bytes.is_some()
        }) && !self.may_receive_on(queue)
            && self.could_read_elsewhere(queue)
            && self.could_read_dead_letters(queue)
    }

    /// Fails if a redrive from `holder` could expose messages to a client that may not read them.
    /// `from` is the only destination, if the request names one.
    pub(super) fn check_redrive(&self, holder: &QueueName, from: Option<&QueueName>) -> Result<()> {
        if self.identity().role.gives(Right::Browse) {
            return Ok(());
        }
        // A hidden name must not change the result, because that would reveal the queue's settings.
        // Any queue can be a destination, because it may once have had `holder` as backout queue.
        let destinations = match from.filter(|it| self.identity().sees(it)) {
            Some(from) => vec![from.clone()],
            None => Vec::from_iter(
                self.handle()
                    .queues()
                    .flows()
                    .into_iter()
                    .map(|it| it.queue),
            ),
        };
        let could_gain = |queue: &QueueName| match self.may_receive_on(holder) {
            true => self.could_read_overflow(queue),
            false => self.could_read_failures(queue),
        };
        // The definition at another queue manager is unknown, and could route messages anywhere.
        let is_shared = holder.is_dead_letter() || self.has_home(holder);
        let could_gain_elsewhere = |queue: &QueueName| {
            is_shared
                && self.is_elsewhere(queue)
                && !self.may_receive_on(queue)
                && self.could_read_elsewhere(queue)
        };
        if !(destinations.iter()).any(|it| could_gain(it) || could_gain_elsewhere(it)) {
            return Ok(());
        }
        let text = format!(
            "token \"{token}\" may not redrive from queue \"{holder}\". The messages could return \
             to a queue that the token may not read, but whose dead letters it could read. Select \
             one source queue on which the token has a right, or ask an operator to do it",
            token = self.identity().name
        );
        Err(ApiError::new(Code::NotPermitted, text))
    }

    /// Fails if disconnecting a consumer or the owner of `queue` could expose messages to a client
    /// that may not read them.
    pub(super) fn check_consumer_stop(&self, queue: &QueueName) -> Result<()> {
        self.check_queue_stop(queue)?;
        // An unused temporary queue is deleted with its bindings, so messages can then go to an
        // alternate exchange.
        let declared = self.handle().declared();
        let declaration = declared.declaration(queue);
        let could_gain = declaration.is_some_and(|it| it.exclusive || !declared.is_lasting(queue))
            && !self.may_receive_on(queue)
            && self.could_read_elsewhere(queue)
            && self.could_read_rerouted(&Destination::Queue(queue.clone()));
        match could_gain {
            true => Err(self.stop_refusal(queue)),
            false => Ok(()),
        }
    }

    /// Fails if moving the messages of a transmission queue to the dead-letter queue would expose
    /// them to a client that may not read them.
    pub(super) fn check_set_aside(&self, queue: &QueueName) -> Result<()> {
        match self.definitions().gains_from_fallback(queue) {
            true => Err(self.stop_refusal(queue)),
            false => Ok(()),
        }
    }

    /// Fails if the client may not stop one of the queues that `process` handles.
    pub(super) fn check_process_stop(&self, process: &ProcessName) -> Result<()> {
        for flow in self.handle().queues().flows() {
            let attributes = self.handle().dead_letters().attributes(&flow.queue);
            if attributes.is_some_and(|it| it.process.as_ref() == Some(process)) {
                self.check_queue_stop(&flow.queue)?;
            }
        }
        Ok(())
    }

    /// Fails if stopping all queues could expose messages to a client that may not read them.
    pub(super) fn check_host_stop(&self) -> Result<()> {
        if self.identity().role.gives(Right::Browse) {
            return Ok(());
        }
        // Calling `check_queue_stop` for each queue would take quadratic time. Every route leads to
        // the dead-letter queue, or starts at a dead-letter exchange or a backout queue.
        let (declared, letters) = (self.handle().declared(), self.handle().dead_letters());
        for flow in self.handle().queues().flows() {
            let queue = &flow.queue;
            if self.definitions().gains_from_fallback(queue) {
                return Err(self.stop_refusal(queue));
            }
            if self.may_receive_on(queue) {
                continue;
            }
            let declaration = declared.declaration(queue);
            let backout = letters.backout_queue(queue);
            let backout = backout.filter(|it| letters.attributes(it).is_some());
            if declaration.is_some_and(|it| self.check_diversion(queue, &it.arguments).is_err())
                || backout.is_some_and(|it| self.definitions().gains_from_fallback(&it))
            {
                return Err(self.stop_refusal(queue));
            }
        }
        Ok(())
    }

    /// Returns whether the client could gain access to the messages of `queue` through the queue's
    /// dead-letter exchange.
    fn could_read_dead_letters(&self, queue: &QueueName) -> bool {
        let Some(declaration) = self.handle().declared().declaration(queue) else {
            return false;
        };
        let arguments = &declaration.arguments;
        if self.check_diversion(queue, arguments).is_ok() {
            return false;
        }
        // `check_diversion` assumes that a named exchange can route to any queue. That would keep
        // a client from stopping a queue whose dead letters are out of its reach.
        let exchange = arguments.dead_letter_exchange.as_deref();
        let exchange = exchange.and_then(|it| ExchangeName::new(it).ok());
        let key = arguments.dead_letter_routing_key.as_deref();
        self.definitions().gains_from_fallback(queue)
            || exchange.is_none_or(|it| self.could_read_routed(queue, it, key))
    }

    /// Returns whether the client could read dead letters of `queue` that are published to the
    /// exchange `first`. `key` is their routing key, or `None` if each message keeps its own.
    fn could_read_routed(&self, queue: &QueueName, first: ExchangeName, key: Option<&str>) -> bool {
        let (identity, exchanges) = (self.identity(), self.handle().exchanges());
        let (mut pending, mut seen) = (vec![first], BTreeSet::new());
        while let Some(name) = pending.pop() {
            if !seen.insert(name.clone()) {
                continue;
            }
            if name.is_default() || identity.may_on_exchange(ExchangeRight::Subscribe, &name) {
                return true;
            }
            let exchange = match exchanges.get(&name) {
                Ok(exchange) => exchange,
                Err(error) if error.code == Code::UnknownExchange => continue,
                Err(_) => return true,
            };
            let exact_key = key.filter(|_| matches!(exchange.kind, ExchangeKind::Direct));
            pending.extend(exchange.alternate);
            let filter = BindingFilter {
                source: Some(name),
                destination: None,
            };
            let bindings = exchanges.bindings(&filter, (0, usize::MAX), &|binding| {
                exact_key.is_none_or(|it| binding.key == it)
            });
            for binding in bindings {
                pending.extend(binding.rule.to_exchange);
                if let Some(to) = binding.rule.queue
                    && (self.could_read_at(queue, &to) || self.could_read_at(queue, &to.local()))
                {
                    return true;
                }
            }
        }
        false
    }

    /// Returns the `not-permitted` error for a request that could divert messages from `queue`.
    fn stop_refusal(&self, queue: &QueueName) -> ApiError {
        // Name only `queue`, because the client may not be allowed to see where its messages go.
        let text = format!(
            "token \"{token}\" lacks the right \"get\" or \"browse\" on queue \"{queue}\". \
             This operation could divert messages from that queue to an exchange or the \
             dead-letter queue, where the token could read them. Ask an operator to do it, or an \
             administrator to grant one of these rights",
            token = self.identity().name
        );
        ApiError::new(Code::NotPermitted, text)
    }
}
