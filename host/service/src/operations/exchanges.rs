//! Defines and inspects exchanges and bindings.

use oncue_access::identity::{ExchangeRight, Right};
use oncue_api_types::{BindingView, ExchangeView, RouteTrace};
use oncue_core::amqp::names::DIRECT_REPLY;
use oncue_core::code::Code;
use oncue_core::definition::Pattern;
use oncue_core::exchange::{Binding, Creator, Destination, ExchangeDefinition, ExchangeName};
use oncue_core::names::QueueName;
use oncue_manager::ApiError;
use oncue_manager::api::Impact;
use oncue_manager::contract::routing::{BindingFilter, RoutingChange};

use super::facet::facet;
use crate::error::Result;
use crate::journal::{Record, is_refusal};
use crate::need::{exchange_refusal, printable, visibility_refusal};
use crate::operation::Operation::{self, *};
use crate::session::Session;
use crate::session::Subject::*;

/// The maximum number of exchanges or bindings in one page.
const MAX_PAGE: usize = 10_000;

facet!(Exchanges, exchanges, "exchanges and bindings");

impl Exchanges<'_> {
    /// Returns up to `max` of the exchanges that the caller may see, starting after `after`.
    pub fn list(self, after: Option<&ExchangeName>, max: usize) -> Result<Vec<ExchangeView>> {
        self.authorize(ListExchanges, OnHost)?;
        let is_visible = |name: &ExchangeName| self.identity().sees_exchange(name);
        let exchanges = self.handle().exchanges();
        let views = exchanges.list(after, max.min(MAX_PAGE), &is_visible);
        Ok(views.into_iter().map(|it| self.hide_counts(it)).collect())
    }

    /// Returns one exchange. The caller needs any right on it.
    pub fn show(self, name: &ExchangeName) -> Result<ExchangeView> {
        self.authorize(ShowExchange, OnHost)?;
        self.require_sight(name)?;
        Ok(self.hide_counts(self.handle().exchanges().get(name)?))
    }

    /// Redacts an exchange's statistics if the client lacks the `observe` right:
    ///
    /// - The binding count includes only destinations that the client may see.
    /// - The default exchange's message counts are zeroed. Every client can see that exchange, and
    ///   its counts would reveal the traffic of all queues.
    fn hide_counts(self, mut view: ExchangeView) -> ExchangeView {
        if self.identity().may(Right::Observe) {
            return view;
        }
        let exchanges = self.handle().exchanges();
        view.bindings = exchanges.count_bindings(&view.name, &|it| self.sees(&it.destination));
        if view.name.is_default() {
            view.published = 0;
            view.unroutable = 0;
        }
        view
    }

    /// Checks that an exchange exists. Any caller may check a built-in exchange, because clients do
    /// so to test their connection.
    pub fn check_exists(self, name: &ExchangeName) -> Result<()> {
        self.look_up(name).inspect_err(|error| {
            if is_refusal(error.code) {
                let object = printable(name.as_str());
                self.write(Record::new("exchange-define", &object, Some(error.code)));
            }
        })
    }

    fn look_up(self, name: &ExchangeName) -> Result<()> {
        self.authorize(ShowExchange, OnHost)?;
        if !name.is_reserved() && !self.identity().sees_exchange(name) {
            return Err(visibility_refusal(self.identity(), "exchange", name));
        }
        self.handle().exchanges().get(name).map(drop)
    }

    /// Returns up to `max` bindings that match `filter`, after skipping the first `skip`. A binding
    /// is included only if the caller may see both its source and its destination.
    pub fn bindings(
        self,
        filter: &BindingFilter,
        skip: usize,
        max: usize,
    ) -> Result<Vec<BindingView>> {
        self.authorize(ListBindings, OnHost)?;
        let is_visible = |binding: &Binding| {
            self.identity().sees_exchange(&binding.source) && self.sees(&binding.destination)
        };
        let exchanges = self.handle().exchanges();
        Ok(exchanges.bindings(filter, (skip, max.min(MAX_PAGE)), &is_visible))
    }

    /// Returns the number of published messages that have reached no queue since the host started.
    pub fn unroutable(self) -> Result<u64> {
        self.authorize(Metrics, OnHost)?;
        Ok(self.handle().exchanges().unroutable())
    }

    /// Returns where a message with this routing key and these properties would go.
    pub fn trace(
        self,
        exchange: &ExchangeName,
        key: &str,
        properties: &[(String, String)],
    ) -> Result<RouteTrace> {
        self.authorize(TraceRoute, OnHost)?;
        self.require_sight(exchange)?;
        let exchanges = self.handle().exchanges();
        exchanges.trace(exchange, (key, properties), &|it| self.sees(it))
    }

    /// Creates an exchange, or checks that the existing one has the same attributes. Returns
    /// whether the exchange was created.
    ///
    /// A client with any right on an existing exchange may redeclare it unchanged.
    pub async fn declare(self, name: ExchangeName, definition: ExchangeDefinition) -> Result<bool> {
        let is_seen = self.look_up(&name).is_ok();
        let change = RoutingChange::Declare(name.clone(), definition.clone());
        if is_seen {
            let impact = self.handle().exchanges().preview(&change, &self.creator());
            if impact.map_err(|error| self.redact(error))? == Impact::Nothing {
                return Ok(false);
            }
        }
        let work = async {
            let rights = self.check_definition(&name, &definition);
            self.change(DefineExchange, change, rights).await
        };
        self.serialized(work).await
    }

    /// Creates an exchange, or changes any attribute except its type and durability. Returns
    /// whether anything changed.
    ///
    /// `subscribers` is a list of plugin name patterns. Matching plugins may declare bindings to
    /// this exchange in their manifests.
    pub async fn define(
        self,
        name: ExchangeName,
        definition: ExchangeDefinition,
        subscribers: Vec<Pattern>,
    ) -> Result<bool> {
        let work = async {
            let rights = match self.check_exchange(&name, &definition, &subscribers) {
                Ok(()) => self.check_auto_delete(&name, &definition).await,
                refused => refused,
            };
            let change = RoutingChange::Define(name, definition, subscribers);
            self.change(DefineExchange, change, rights).await
        };
        self.serialized(work).await
    }

    /// Deletes an exchange with its bindings. Returns whether it existed.
    pub async fn delete(self, name: &ExchangeName, if_unused: bool) -> Result<bool> {
        let work = async {
            let rights = self.require_on_exchange(ExchangeRight::Define, name);
            let rights = rights.and_then(|()| self.check_exchange_change(name));
            let rights = rights.and_then(|()| self.check_bindings_of_exchange(name, if_unused));
            let rights = match rights {
                Ok(()) => self.check_routes_of_deletion(name, if_unused).await,
                refused => refused,
            };
            let name = name.clone();
            let change = RoutingChange::Delete { name, if_unused };
            self.change(DeleteExchange, change, rights).await
        };
        self.serialized(work).await
    }

    /// Fails if the exchange `name` is the destination of an exchange-to-exchange binding.
    ///
    /// AMQP's `if-unused` flag considers only an exchange's outgoing bindings. Without this check,
    /// deleting `name` would silently remove its incoming ones.
    pub(super) fn check_not_destination(self, name: &ExchangeName) -> Result<()> {
        // The deletion itself reports and audits a missing right.
        if self
            .require_on_exchange(ExchangeRight::Define, name)
            .is_err()
        {
            return Ok(());
        }
        let filter = BindingFilter {
            source: None,
            destination: Some(Destination::Exchange(name.clone())),
        };
        let exchanges = self.handle().exchanges();
        if exchanges.bindings(&filter, (0, 1), &|_| true).is_empty() {
            return Ok(());
        }
        let text = format!(
            "exchange \"{name}\" was not deleted. Another exchange routes messages to it. Remove \
             that binding first. If you cannot see or remove the binding, ask an administrator"
        );
        Err(ApiError::new(Code::ExchangeInUse, text))
    }

    /// Adds a binding, and returns whether it is new.
    ///
    /// A new binding can need additional rights:
    ///
    /// - If the destination can reject messages, the client needs `publish` or `define-exchange` on
    ///   the source exchange and on those upstream of it.
    /// - If the destination dead-letters messages with their own routing keys, the client needs
    ///   `publish` on the dead-letter exchange, or `put` on all queues.
    pub async fn bind(self, binding: Binding) -> Result<bool> {
        // An existing binding needs no additional rights, because clients redeclare all their
        // bindings at startup, including those that a more privileged token added.
        let change = RoutingChange::Bind(binding.clone());
        if self.check_binding(&binding).is_ok() {
            let impact = self.handle().exchanges().preview(&change, &self.creator());
            // The preview also reports a missing queue or exchange, which is the better error.
            if impact.map_err(|error| self.redact(error))? == Impact::Nothing {
                self.0.name_object(&binding.summary());
                return Ok(false);
            }
        }
        let work = async {
            let rights = self.check_new_binding(&binding);
            self.change(AddBinding, change, rights).await
        };
        self.serialized(work).await
    }

    /// Removes a binding. Returns whether it existed.
    pub async fn unbind(self, binding: Binding) -> Result<bool> {
        let rights = self.check_binding(&binding);
        let change = RoutingChange::Unbind(binding);
        self.change(RemoveBinding, change, rights).await
    }

    /// Applies a change to an exchange or binding, and returns whether anything changed.
    ///
    /// The caller checks permissions and passes the result as `rights`, so that a denial is audited
    /// here.
    async fn change(
        self,
        operation: Operation,
        change: RoutingChange,
        rights: Result<()>,
    ) -> Result<bool> {
        // Outside HTTP, only durable changes and permission errors are audited, because clients
        // redeclare their objects on every connection and constantly create transient ones.
        let (exchanges, creator) = (self.0.handle().exchanges(), self.creator());
        let (name, binding) = match &change {
            RoutingChange::Declare(name, _)
            | RoutingChange::Define(name, ..)
            | RoutingChange::Delete { name, .. } => (name, None),
            RoutingChange::Bind(it) | RoutingChange::Unbind(it) => (&it.source, Some(it)),
        };
        let object = match binding {
            Some(it) => it.summary(),
            None => name.as_str().to_owned(),
        };
        // An HTTP request has an audit entry even if its change is transient or has no effect.
        self.0.name_object(&object);
        let rights = rights.and_then(|()| self.authorize(operation, OnHost));
        if rights.is_ok() {
            match exchanges.preview(&change, &creator) {
                Err(error) => return Err(self.redact(error)),
                Ok(Impact::Nothing) => return Ok(false),
                Ok(Impact::Transient) => {
                    let changed = exchanges.change(change, creator).await;
                    return changed.map_err(|error| self.redact(error));
                }
                Ok(Impact::Durable) => {}
            }
        }
        let work = async move {
            rights?;
            exchanges.change(change, creator).await
        };
        self.perform(operation, OnObject(&object), work).await
    }

    /// Checks that the client may publish to the exchange `name`, which must not be the default
    /// exchange.
    pub(super) fn require_publish(self, name: &ExchangeName) -> Result<()> {
        self.require_on_exchange(ExchangeRight::Publish, name)
    }

    pub(super) fn creator(self) -> Creator {
        self.putter().map_or(Creator::Host, Creator::Token)
    }

    fn sees(self, destination: &Destination) -> bool {
        match destination {
            Destination::Queue(queue) => self.identity().sees(queue),
            Destination::Exchange(name) => self.identity().sees_exchange(name),
        }
    }

    fn require_sight(self, name: &ExchangeName) -> Result<()> {
        match self.identity().sees_exchange(name) {
            true => Ok(()),
            false => Err(visibility_refusal(self.identity(), "exchange", name)),
        }
    }
}

impl Session {
    /// Requires a right on an exchange.
    #[inline]
    pub(crate) fn require_on_exchange(
        &self,
        right: ExchangeRight,
        name: &ExchangeName,
    ) -> Result<()> {
        match self.identity().may_on_exchange(right, name) {
            true => Ok(()),
            false => Err(exchange_refusal(self.identity(), right, Some(name))),
        }
    }

    /// Checks that the client may define the exchange `name`.
    ///
    /// `subscribers` lists name patterns of the plugins that may bind to the exchange. A non-empty
    /// list gives those plugins access to the exchange's messages, so it also requires the
    /// `subscribe` right.
    pub(crate) fn check_exchange(
        &self,
        name: &ExchangeName,
        definition: &ExchangeDefinition,
        subscribers: &[Pattern],
    ) -> Result<()> {
        self.check_definition(name, definition)?;
        self.check_removals(name, definition, subscribers)?;
        self.check_exchange_change(name).or_else(|error| {
            // Repeating the current definition moves no message.
            let change =
                RoutingChange::Define(name.clone(), definition.clone(), subscribers.to_vec());
            let creator = self.exchanges().creator();
            match self.handle().exchanges().preview(&change, &creator) {
                Ok(Impact::Nothing) => Ok(()),
                _ => Err(error),
            }
        })?;
        match subscribers.is_empty() {
            true => Ok(()),
            false => self.require_on_exchange(ExchangeRight::Subscribe, name),
        }
    }

    /// Checks the caller's rights to create an exchange. Setting an alternate exchange also needs
    /// the rights to bind this exchange to the alternate one.
    fn check_definition(&self, name: &ExchangeName, definition: &ExchangeDefinition) -> Result<()> {
        self.require_on_exchange(ExchangeRight::Define, name)?;
        let Some(alternate) = &definition.alternate else {
            return Ok(());
        };
        self.require_on_exchange(ExchangeRight::Subscribe, name)?;
        self.require_on_exchange(ExchangeRight::Publish, alternate)?;
        self.check_may_stall(name)
    }

    /// Checks the rights to add a binding to an existing queue or exchange.
    pub(crate) fn check_new_binding(&self, binding: &Binding) -> Result<()> {
        self.check_binding(binding)?;
        let can_refuse = match &binding.destination {
            // A missing queue could be defined before the binding is added.
            Destination::Queue(queue) => {
                self.check_keys_of_binding(queue)?;
                self.handle().declared().can_refuse_copies(queue) != Some(false)
            }
            // A rejecting queue can be bound to the destination at any time, even concurrently.
            Destination::Exchange(_) => true,
        };
        self.check_back_pressure(&binding.source, can_refuse)
    }

    /// Checks that the client may bind a destination that can reject messages to the exchange
    /// `source`. Does nothing if `can_refuse` is `false`.
    pub(crate) fn check_back_pressure(
        &self,
        source: &ExchangeName,
        can_refuse: bool,
    ) -> Result<()> {
        // One rejection fails the whole publish, so such a destination could block delivery to
        // every other queue bound to `source`. The `subscribe` right alone must not allow that.
        match can_refuse {
            true => self.check_may_stall(source),
            false => Ok(()),
        }
    }

    /// Checks that the client may make a change that could cause publishes to `source` to fail,
    /// such as binding a queue that can reject messages.
    ///
    /// This requires the `publish` or `define-exchange` right on `source`. The same applies to
    /// every exchange that routes to `source`, because publishes there would fail too.
    fn check_may_stall(&self, source: &ExchangeName) -> Result<()> {
        let identity = self.identity();
        let may_stall = |name: &ExchangeName| {
            identity.may_on_exchange(ExchangeRight::Define, name)
                || identity.may_on_exchange(ExchangeRight::Publish, name)
        };
        if !may_stall(source) {
            let text = format!(
                "token \"{}\" lacks the right \"publish\" on exchange \"{source}\". Ask an \
                 administrator to make the change, or to grant the right. Adding this binding or \
                 alternate exchange needs it, because a destination that rejects messages makes \
                 publishes to the exchange fail",
                identity.name
            );
            return Err(ApiError::new(Code::NotPermitted, text));
        }
        let upstream = self.handle().exchanges().upstream(source);
        let Some(other) = upstream.into_iter().find(|it| !may_stall(it)) else {
            return Ok(());
        };
        let place = match identity.sees_exchange(&other) {
            true => format!("exchange \"{other}\""),
            false => "another exchange".to_owned(),
        };
        let text = format!(
            "token \"{}\" lacks the right \"publish\" on {place}. Messages published there are \
             routed on to exchange \"{source}\", where the new binding or alternate exchange could \
             reject them. Ask an administrator to grant the right",
            identity.name
        );
        Err(ApiError::new(Code::NotPermitted, text))
    }

    /// Checks the rights to add or remove a binding: reading the source, and writing to the
    /// destination.
    pub(crate) fn check_binding(&self, binding: &Binding) -> Result<()> {
        self.require_on_exchange(ExchangeRight::Subscribe, &binding.source)?;
        match &binding.destination {
            Destination::Queue(queue) if queue.as_str().starts_with(DIRECT_REPLY) => {
                let text = format!(
                    "queue \"{queue}\" is a direct reply-to queue, which cannot have bindings; \
                     declare an exclusive queue instead"
                );
                Err(ApiError::new(Code::NotPermitted, text))
            }
            Destination::Queue(queue) => {
                self.require(Right::Put, queue)?;
                self.check_not_exclusive_to_another(queue)
            }
            Destination::Exchange(name) => self.require_on_exchange(ExchangeRight::Publish, name),
        }
    }

    /// Fails if `queue` is an exclusive queue that belongs to another access token. Operators and
    /// administrators always pass.
    ///
    /// Call this before changing the queue's bindings.
    fn check_not_exclusive_to_another(&self, queue: &QueueName) -> Result<()> {
        // The `put` right is no proof of ownership, because an RPC server has that right on its
        // clients' reply queues.
        let (declared, identity) = (self.handle().declared(), self.identity());
        let is_exclusive = declared.declaration(queue).is_some_and(|it| it.exclusive);
        let is_own = declared.is_exclusive_to(queue, &identity.name);
        if !is_exclusive || is_own || identity.role.gives(Right::Define) {
            return Ok(());
        }
        let text = format!(
            "queue \"{queue}\" is exclusive to an AMQP connection that logged in with a different \
             token; change the queue's bindings on that connection"
        );
        Err(ApiError::new(Code::QueueLocked, text))
    }
}
