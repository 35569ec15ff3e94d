//! Keeps the right `define-exchange` from removing or restoring routes that the caller may not add.
//!
//! An alternate exchange and the list of subscribers decide who receives an exchange's messages, as
//! its bindings do.

use oncue_access::identity::{ExchangeRight, Right};
use oncue_core::definition::Pattern;
use oncue_core::exchange::{Binding, Destination, ExchangeDefinition, ExchangeName};

use crate::error::Result;
use crate::session::Session;

impl Session {
    /// Checks the rights to remove each route of the exchange `name` that its new definition lacks.
    pub(super) fn check_removals(
        &self,
        name: &ExchangeName,
        definition: &ExchangeDefinition,
        subscribers: &[Pattern],
    ) -> Result<()> {
        let Ok(old) = self.handle().exchanges().get(name) else {
            return Ok(());
        };
        let is_kept = |old: &String| subscribers.iter().any(|it| it.as_str() == old);
        let alternate = (old.alternate.as_ref()).filter(|_| old.alternate != definition.alternate);
        self.check_routes(name, alternate, !old.subscribers.iter().all(is_kept))
    }

    /// Checks the rights to delete the exchange `name` if `definition` turns on auto-delete. The
    /// caller could otherwise delete the exchange by removing its last binding.
    pub(super) async fn check_auto_delete(
        &self,
        name: &ExchangeName,
        definition: &ExchangeDefinition,
    ) -> Result<()> {
        let old = self.handle().exchanges().get(name);
        if definition.auto_delete && old.is_ok_and(|old| !old.auto_delete) {
            self.check_bindings_of_exchange(name, false)?;
            self.check_routes_of_deletion(name, false).await?;
        }
        Ok(())
    }

    /// Checks the rights to remove the routes of the exchange `name`, and to add those with which a
    /// plugin's manifest would create it again. With `if_unused`, a deletion removes no bindings.
    pub(super) async fn check_routes_of_deletion(
        &self,
        name: &ExchangeName,
        if_unused: bool,
    ) -> Result<()> {
        let (exchanges, identity) = (self.handle().exchanges(), self.identity());
        // A built-in exchange cannot be deleted at all, which is the better error.
        if name.is_reserved() {
            return Ok(());
        }
        let Ok(old) = exchanges.get(name) else {
            return Ok(());
        };
        // A caller that may delete a destination can remove its bindings anyway.
        let is_foreign = |binding: &Binding| match &binding.destination {
            Destination::Queue(queue) => !identity.may_on(Right::Define, queue),
            Destination::Exchange(it) => !identity.may_on_exchange(ExchangeRight::Define, it),
        };
        let has_subscribers = !old.subscribers.is_empty()
            || (!if_unused && exchanges.count_bindings(name, &is_foreign) > 0);
        self.check_routes(name, old.alternate.as_ref(), has_subscribers)?;
        // Operators may restore a manifest's values.
        if identity.role.gives(Right::Define) {
            return Ok(());
        }
        for listed in exchanges.in_manifests(name.clone()).await? {
            let alternate = listed.definition.alternate.as_ref();
            self.check_routes(name, alternate, !listed.subscribers.is_empty())?;
        }
        Ok(())
    }

    fn check_routes(
        &self,
        name: &ExchangeName,
        alternate: Option<&ExchangeName>,
        has_subscribers: bool,
    ) -> Result<()> {
        if has_subscribers || alternate.is_some() {
            self.require_on_exchange(ExchangeRight::Subscribe, name)?;
        }
        alternate.map_or(Ok(()), |it| {
            self.require_on_exchange(ExchangeRight::Publish, it)
        })
    }
}
