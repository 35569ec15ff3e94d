//! The operations on exchanges as HTTP and the console offer them. Unlike their AMQP counterparts,
//! they patch attributes, and report a missing exchange or an unroutable message as an error.

use oncue_access::identity::ExchangeRight;
use oncue_api_types::{ExchangeAttributes, ExchangeView};
use oncue_core::code::Code;
use oncue_core::definition::{Raw, cut_text};
use oncue_core::exchange::{Binding, Destination, ExchangeKind, ExchangeName, RoutingError};
use oncue_manager::ApiError;
use oncue_manager::contract::routing::{Publish, Published};

use super::Exchanges;
use crate::error::{Result, internal};

impl Exchanges<'_> {
    /// Creates an exchange, or updates the attributes given in `patch`. Returns the exchange and
    /// whether it was created.
    ///
    /// # Errors
    /// Returns `exchange-mismatch` if `patch` changes the type or the flag `durable`.
    pub async fn patch(self, name: &ExchangeName, patch: &Raw) -> Result<(ExchangeView, bool)> {
        self.require_on_exchange(ExchangeRight::Define, name)?;
        let _altering = self.limits().altering_exchange.lock().await;
        let current = self.show(name).ok();
        let attributes = ExchangeAttributes::parse(patch, current.as_ref().map(Into::into));
        let attributes = attributes.map_err(|faults| {
            let what = format!("exchange \"{name}\" is not valid");
            ApiError::with_faults(Code::InvalidDefinition, what, faults)
        })?;
        self.define(name.clone(), attributes.definition, attributes.subscribers)
            .await?;
        Ok((self.show(name)?, current.is_none()))
    }

    /// Returns a warning if a binding will not survive a restart, or if its exchange ignores its
    /// key or arguments. Returns `None` if the caller may not change the binding.
    #[must_use]
    pub fn binding_warning(self, binding: &Binding) -> Option<String> {
        self.check_binding(binding).ok()?;
        let warnings = [
            self.durability_warning(binding),
            self.key_warning(binding),
            self.filter_warning(binding),
        ];
        let warnings = Vec::from_iter(warnings.into_iter().flatten());
        (!warnings.is_empty()).then(|| warnings.join(". Also, "))
    }

    fn key_warning(self, binding: &Binding) -> Option<String> {
        let name = &binding.source;
        let kind = self.handle().exchanges().get(name).ok()?.kind;
        let ignores_keys = matches!(kind, ExchangeKind::Fanout | ExchangeKind::Headers);
        (ignores_keys && !binding.key.is_empty()).then(|| {
            format!(
                "exchange \"{name}\" has the type {kind}, so the binding's key filters nothing; \
                 to filter by routing key, use a direct or topic exchange",
                kind = kind.as_str()
            )
        })
    }

    fn filter_warning(self, binding: &Binding) -> Option<String> {
        let name = &binding.source;
        let kind = self.handle().exchanges().get(name).ok()?.kind;
        if kind == ExchangeKind::Headers {
            let argument = binding.arguments.first_ignored()?;
            return Some(format!(
                "exchange \"{name}\" ignores binding arguments that start with x-, so \
                 {argument:?} filters nothing; to compare such arguments, set x-match to \
                 all-with-x or any-with-x"
            ));
        }
        (!binding.arguments.is_empty()).then(|| {
            format!(
                "exchange \"{name}\" has the type {kind}, so the binding's arguments filter \
                 nothing; to filter by properties, use a headers exchange",
                kind = kind.as_str()
            )
        })
    }

    fn durability_warning(self, binding: &Binding) -> Option<String> {
        let Destination::Queue(queue) = &binding.destination else {
            return None;
        };
        let declaration = self.handle().declared().declaration(queue)?;
        (!declaration.durable).then(|| {
            format!(
                "the binding is temporary, because queue \"{queue}\" is not durable. The binding \
                 will not survive a restart or failover. To keep the binding, make the queue \
                 durable"
            )
        })
    }

    /// Deletes an exchange that must exist. With `force`, its bindings are deleted too.
    pub async fn delete_existing(self, name: &ExchangeName, force: bool) -> Result<()> {
        if !force {
            self.check_not_destination(name)?;
        }
        match self.delete(name, !force).await? {
            true => Ok(()),
            false => Err(RoutingError::Unknown(name.clone()).into()),
        }
    }

    /// Checks that the caller may publish to a named exchange, before the message's body is read.
    pub fn prepare_publish(self, exchange: &ExchangeName) -> Result<()> {
        self.require_publish(exchange)
    }

    /// Publishes a message. Returns the number of queues that it was routed to, and whether it was
    /// a duplicate.
    ///
    /// # Errors
    /// Returns `unroutable` if no queue matches, unless `may_drop` is set.
    pub async fn publish_counted(self, publish: Publish, may_drop: bool) -> Result<(u32, bool)> {
        match self.publish(publish).await? {
            Published::Routed { queues, repeated } => Ok((queues, repeated)),
            Published::Unroutable(publish) if may_drop => {
                self.report_dropped(&publish);
                Ok((0, false))
            }
            Published::Unroutable(publish) => {
                let text = format!(
                    "the message was not stored: exchange \"{exchange}\" has no route to a queue \
                     for routing key \"{key}\". Bind a queue. To drop such messages without an \
                     error, use the allow-unroutable option",
                    exchange = publish.exchange,
                    key = cut_text(&publish.key)
                );
                Err(ApiError::new(Code::Unroutable, text))
            }
            Published::Rejected(_) | Published::Refused(_) => Err(internal()),
        }
    }
}
