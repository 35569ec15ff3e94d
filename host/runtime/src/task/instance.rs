//! Creates each `wasmtime::Store` with all limits set. A store holds one instance, and is never
//! reused after a trap or a cancelled call.

use wasmtime::{Engine, Store, UpdateDeadline};

use super::limits::Limits;
use crate::interfaces::Guest;

/// Creates a store for `guest` that enforces `limits`.
///
/// # Errors
/// Fails if the host is out of memory.
pub(crate) fn new_store(
    engine: &Engine,
    guest: Guest,
    limits: &Limits,
) -> wasmtime::Result<Store<Guest>> {
    let mut store = Store::try_new(engine, guest)?;
    // This reads the limits on instances, tables and memories once, so they cannot change later.
    store.limiter(|guest| &mut guest.limiter);
    store.set_fuel(limits.fuel)?;
    // At each tick the guest yields to other tasks, and its deadline is checked.
    store.set_epoch_deadline(1);
    store.epoch_deadline_callback(|mut store| {
        store.data_mut().report_memory()?;
        store.data().gives_way();
        Ok(UpdateDeadline::Yield(1))
    });
    store.set_hostcall_fuel(usize::try_from(limits.host_call_bytes()).unwrap_or(usize::MAX));
    store.set_max_component_handles(limits.all_handles());
    Ok(store)
}
