//! Links the interfaces that every guest may import. Each style links its own additions.

use wasmtime::component::{HasSelf, Linker};

use super::bindings::oncue::handler;
use super::{Guest, budget, config, http, keyvalue, logging, queues, random, wasi};

/// Links the interfaces that every guest may import.
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>, is_worker: bool) -> wasmtime::Result<()> {
    wasi::add_to_linker(linker)?;
    random::add_to_linker(linker)?;
    http::add_to_linker(linker)?;
    queues::add_to_linker(linker, is_worker)?;
    budget::add_to_linker(linker)?;
    handler::types::add_to_linker::<_, HasSelf<_>>(linker, |guest| guest)?;
    handler::unit_of_work::add_to_linker::<_, HasSelf<_>>(linker, |guest| guest)?;
    keyvalue::add_to_linker(linker)?;
    super::sql::add_to_linker(linker)?;
    super::state_expiry::add_to_linker(linker)?;
    logging::add_to_linker(linker)?;
    config::add_to_linker(linker)?;
    Ok(())
}
