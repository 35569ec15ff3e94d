//! Keeps a caller from removing bindings that it may not see by deleting a queue or an exchange.
//!
//! Such a caller could neither notice the loss nor restore the bindings. Automatic deletions are
//! not checked.

use oncue_core::code::Code;
use oncue_core::exchange::{Binding, Destination, ExchangeName};
use oncue_core::names::QueueName;
use oncue_manager::ApiError;
use oncue_manager::contract::routing::BindingFilter;

use crate::error::Result;
use crate::session::Session;

impl Session {
    /// Fails if `queue` is bound to an exchange that the caller may not see.
    ///
    /// A temporary queue always passes, because its bindings are meant to end with it.
    pub(super) fn check_bindings_of_queue(&self, queue: &QueueName) -> Result<()> {
        let declaration = self.handle().declared().declaration(queue);
        let is_temporary = declaration.is_some_and(|it| it.exclusive || it.is_temporary());
        if !is_temporary && self.has_hidden_source(Destination::Queue(queue.clone())) {
            return Err(self.hidden_binding_refusal(&format!("queue \"{queue}\"")));
        }
        Ok(())
    }

    /// Fails if deleting the exchange `name` would remove a binding that the caller may not see.
    ///
    /// With `if_unused`, only incoming bindings are checked, because the deletion itself fails if
    /// there is an outgoing one.
    pub(super) fn check_bindings_of_exchange(
        &self,
        name: &ExchangeName,
        if_unused: bool,
    ) -> Result<()> {
        // A built-in exchange cannot be deleted at all, which is the better error.
        if name.is_reserved() {
            return Ok(());
        }
        if self.has_hidden_source(Destination::Exchange(name.clone()))
            || (!if_unused && self.has_hidden_destination(name))
        {
            return Err(self.hidden_binding_refusal(&format!("exchange \"{name}\"")));
        }
        Ok(())
    }

    fn has_hidden_source(&self, destination: Destination) -> bool {
        let filter = BindingFilter {
            source: None,
            destination: Some(destination),
        };
        let is_hidden = |binding: &Binding| !self.identity().sees_exchange(&binding.source);
        let exchanges = self.handle().exchanges();
        !exchanges.bindings(&filter, (0, 1), &is_hidden).is_empty()
    }

    fn has_hidden_destination(&self, source: &ExchangeName) -> bool {
        let (identity, declared) = (self.identity(), self.handle().declared());
        let is_hidden = |binding: &Binding| match &binding.destination {
            // Any subscriber can bind an exclusive queue, and must not prevent the deletion.
            Destination::Queue(queue) => {
                !identity.sees(queue) && declared.declaration(queue).is_none_or(|it| !it.exclusive)
            }
            Destination::Exchange(name) => !identity.sees_exchange(name),
        };
        self.handle().exchanges().count_bindings(source, &is_hidden) > 0
    }

    fn hidden_binding_refusal(&self, object: &str) -> ApiError {
        let text = format!(
            "{object} was not deleted, because the deletion would remove a binding that token \
             \"{token}\" may not see. Ask an administrator to remove the binding or to delete \
             {object}",
            token = self.identity().name
        );
        ApiError::new(Code::NotPermitted, text)
    }
}
