//! Detects a Python coroutine that was never awaited.
//!
//! Python's binding treats any return value as success, including the coroutine of an `async def
//! handle` that has not run. The project template runs the coroutine. For components built without
//! the template, the only evidence is the interpreter's warning on standard error, so that warning
//! fails the call.

use std::sync::Arc;

use oncue_core::outcome::Failure;
use oncue_manager::contract::task::Delivered;
use wasmtime::component::{Instance, InstancePre};
use wasmtime::{Store, StoreContextMut};

use super::def::Bound;
use crate::interfaces::Guest;
use crate::interfaces::caller::{Caller, Calling, GuestSetup};
use crate::sink::{Log, cut};

/// The maximum length of a coroutine's name in a failure reason, in bytes.
const MAX_NAME: usize = 200;

/// The interface and function name of the initialisation export that componentize-py adds. The
/// export identifies a component as Python.
pub(crate) const INIT_EXPORT: (&str, &str) = ("exports", "init");

/// The end of Python's warning about a coroutine that was never awaited.
pub(crate) const WARNING_END: &str = "' was never awaited";

/// Creates a per-message handler from `caller`, the adapter that invokes the component's export.
///
/// For a Python component, the handler also fails any call that leaves a coroutine unawaited (see
/// [`check`]).
pub(super) fn bind_checked(pre: &InstancePre<Guest>, caller: impl Caller + 'static) -> Bound {
    match is_python(pre) {
        true => Bound::EachMessage(Box::new(Checked(caller))),
        false => Bound::EachMessage(Box::new(caller)),
    }
}

/// A wrapper that calls a Python handler and, if the call succeeds, runs [`check`] to detect
/// coroutines that were never awaited.
struct Checked<C>(C);

impl<C: Caller> Caller for Checked<C> {
    fn check(
        &self,
        store: StoreContextMut<'_, Guest>,
        instance: &Instance,
    ) -> wasmtime::Result<()> {
        self.0.check(store, instance)
    }

    fn prepare(&self, guest: &mut GuestSetup<'_>) {
        self.0.prepare(guest);
    }

    fn call<'a>(
        &'a self,
        store: &'a mut Store<Guest>,
        instance: &'a Instance,
        message: &'a Arc<Delivered>,
    ) -> Calling<'a> {
        Box::pin(async move {
            let answer = self.0.call(&mut *store, instance, message).await?;
            Ok(answer.and_then(|()| check(&store.data().log)))
        })
    }
}

/// Returns whether componentize-py made the component.
pub(super) fn is_python(pre: &InstancePre<Guest>) -> bool {
    let component = pre.component();
    let (interface, function) = INIT_EXPORT;
    let interface = component.get_export_index(None, interface);
    interface.is_some_and(|within| {
        component
            .get_export_index(Some(&within), function)
            .is_some()
    })
}

/// Returns a failure if a Python handler's standard error in `log` contains the interpreter's
/// warning that a coroutine was never awaited.
pub(super) fn check(log: &Log) -> Result<(), Failure> {
    let errors = log.error_tail();
    let dropped = errors.lines().find_map(|line| {
        let (_, subject) = line.split_once(": RuntimeWarning: coroutine ")?;
        // `asend` and `anext` run an asynchronous generator. The same warning about `aclose` is
        // ignored, because asyncio can cause it when it cleans up an abandoned generator.
        let rest = subject
            .strip_prefix('\'')
            .or_else(|| subject.strip_prefix("method 'asend' of '"))?;
        rest.strip_suffix(WARNING_END)
    });
    let Some(name) = dropped else {
        return Ok(());
    };
    let reason = format!(
        "the coroutine \"{name}\" was never awaited, so its code did not run. Add \"await\" to the \
         call. If the handler itself is async, build it from the Python template of \"oncue new\", \
         which awaits the handler",
        name = cut(name, MAX_NAME)
    );
    Err(Failure::Retry {
        reason,
        after: None,
    })
}
