//! `oncue:handler/budget`: reports the remaining fuel and time. It is linked by hand because only
//! the `wasmtime::Store` knows the fuel.

use oncue_manager::contract::recording::GuestClock;
use wasmtime::StoreContextMut;
use wasmtime::component::Linker;

use super::Guest;

pub(super) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut budget = linker.instance("oncue:handler/budget@0.1.0")?;
    budget.func_wrap("fuel-left", |store: StoreContextMut<'_, Guest>, (): ()| {
        Ok((store.get_fuel()?,))
    })?;
    budget.func_wrap("time-left", |store: StoreContextMut<'_, Guest>, (): ()| {
        let left = store.data().deadline.left().as_millis();
        let left = u64::try_from(left).unwrap_or(u64::MAX);
        let session = store.data().session.as_ref();
        Ok((session.map_or(left, |session| {
            session.read_clock(GuestClock::TimeLeft, left)
        }),))
    })?;
    Ok(())
}
