//! Python's binding takes any return for a success, also the coroutine of an `async def handle`,
//! which has not run. The template runs it; for components built without the template's entry
//! module, the interpreter's warning on standard error is the only sign, and it fails the call.

use oncue_core::outcome::Failure;
use wasmtime::component::InstancePre;

use crate::interfaces::Guest;
use crate::sink::{Log, cut};

/// The most of a coroutine's name that goes into a reason, in bytes.
const MAX_NAME: usize = 200;

/// Whether componentize-py made the component: it leaves the export by which it initialised it.
pub(super) fn is_python(pre: &InstancePre<Guest>) -> bool {
    let component = pre.component();
    let interface = component.get_export_index(None, "exports");
    interface.is_some_and(|within| component.get_export_index(Some(&within), "init").is_some())
}

/// Fails a call in which a coroutine was dropped.
pub(super) fn check(log: &Log) -> Result<(), Failure> {
    let errors = log.error_tail();
    let dropped = errors.lines().find_map(|line| {
        let (_, rest) = line.split_once(": RuntimeWarning: coroutine '")?;
        rest.strip_suffix("' was never awaited")
    });
    let Some(name) = dropped else {
        return Ok(());
    };
    let reason = format!(
        "the coroutine \"{}\" was never awaited, so its work is not done; await it, and build an \
         async handler in a fresh project of \"oncue new\"",
        cut(name, MAX_NAME)
    );
    Err(Failure::Retry {
        reason,
        after: None,
    })
}
