//! Trigger style: `oncue:handler/on-trigger` is called once per task with the trigger message, and
//! the handler gets messages from the queue itself.

use oncue_core::definition::Style;
use oncue_core::trigger::message::TriggerMessage;
use wasmtime::component::{Instance, InstancePre};
use wasmtime::{Store, StoreContextMut};

use super::def::{Bound, HandlerExport, StyleDef};
use super::unawaited;
use crate::contract;
use crate::interfaces::Guest;
use crate::interfaces::bindings::exports::oncue::handler::on_trigger::GuestIndices;
use crate::interfaces::caller::CallResult;
use crate::interfaces::types::{failure, trigger_message};

pub(super) const DEF: StyleDef = StyleDef {
    style: Style::Trigger,
    world: "trigger-handler",
    exports: &[HandlerExport {
        name: "oncue:handler/on-trigger",
        version: "0.1",
        function: "handle",
        contract: Some(contract::on_trigger),
    }],
    offers: &[],
    link: |_| Ok(()),
    bind,
    fresh: true,
};

fn bind(pre: &InstancePre<Guest>) -> wasmtime::Result<Bound> {
    Ok(Bound::Queue(OnTrigger {
        indices: GuestIndices::new(pre)?,
        is_python: unawaited::is_python(pre),
    }))
}

/// A trigger-style handler, which gets messages from its queue itself.
pub(crate) struct OnTrigger {
    indices: GuestIndices,
    is_python: bool,
}

impl OnTrigger {
    /// Checks the type of an instance's handler export.
    ///
    /// # Errors
    /// Describes the type mismatch.
    pub(crate) fn check(
        &self,
        store: StoreContextMut<'_, Guest>,
        instance: &Instance,
    ) -> wasmtime::Result<()> {
        self.indices.load(store, instance).map(drop)
    }

    /// Calls the handler with the trigger message.
    pub(crate) async fn call(
        &self,
        store: &mut Store<Guest>,
        instance: &Instance,
        message: &TriggerMessage,
    ) -> CallResult {
        let handler = self.indices.load(&mut *store, instance)?;
        let answer = handler
            .call_handle(&mut *store, &trigger_message(message))
            .await?;
        if self.is_python && answer.is_ok() {
            return Ok(unawaited::check(&store.data().log));
        }
        Ok(answer.map_err(failure))
    }
}
