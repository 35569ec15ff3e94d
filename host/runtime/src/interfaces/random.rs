//! `wasi:random`: secure random bytes, passed through the session so that it can record or replay
//! them. Recording a seed would take less space, but would reveal the numbers that a reused
//! instance generated for other messages.

use wasmtime::StoreContextMut;
use wasmtime::component::Linker;
use wasmtime_wasi::p2::bindings::random::random::Host as _;
use wasmtime_wasi::random::WasiRandomView as _;

use super::Guest;

type GuestStore<'a> = StoreContextMut<'a, Guest>;

pub(super) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.allow_shadowing(true);
    for (name, prefix) in [
        ("random", "get-random"),
        ("insecure", "get-insecure-random"),
    ] {
        let mut random = linker.instance(&format!("wasi:random/{name}@0.2.12"))?;
        random.func_wrap(
            &format!("{prefix}-bytes"),
            |mut store: GuestStore<'_>, (length,): (u64,)| {
                let guest = store.data_mut();
                let bytes = guest.random().get_random_bytes(length)?;
                Ok((passed(guest, bytes),))
            },
        )?;
        random.func_wrap(
            &format!("{prefix}-u64"),
            |mut store: GuestStore<'_>, (): ()| Ok((number(store.data_mut())?,)),
        )?;
    }
    let mut seed = linker.instance("wasi:random/insecure-seed@0.2.12")?;
    seed.func_wrap("insecure-seed", |mut store: GuestStore<'_>, (): ()| {
        let guest = store.data_mut();
        Ok(((number(guest)?, number(guest)?),))
    })?;
    linker.allow_shadowing(false);
    Ok(())
}

fn number(guest: &mut Guest) -> wasmtime::Result<u64> {
    let bytes = guest.random().get_random_u64()?.to_le_bytes();
    Ok(u64::from_le_bytes(passed(guest, bytes)))
}

fn passed<B: AsMut<[u8]>>(guest: &Guest, mut bytes: B) -> B {
    if let Some(session) = &guest.session {
        session.pass_random(bytes.as_mut());
    }
    bytes
}
