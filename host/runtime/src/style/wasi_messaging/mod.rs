//! The style of `wasi:messaging/incoming-handler@0.2.0-draft`. The handler is called once for each
//! message, owns it and may forward it. An error backs the message out. The same code serves
//! `wasmcloud:messaging@0.3.0`, which is the same interfaces under another name.
//!
//! The interfaces are linked by hand because generated bindings support only one name.
//! `host/docs/handlers/styles/wasi-messaging.md` describes each field, and `wit/borrowed` has the
//! WIT.

use std::sync::Arc;

use oncue_core::definition::Style;
use oncue_core::outcome::Failure;
use oncue_manager::contract::port::PortError;
use oncue_manager::contract::task::Delivered;
use wasmtime::component::{
    ComponentExportIndex, ComponentType, Instance, InstancePre, Lift, Linker, Lower, Resource,
};
use wasmtime::{AsContextMut, Store, StoreContextMut};

use self::message::Message;
use super::def::{Bound, HandlerExport, Offer, StyleDef};
use super::sending::{exported, function};
use super::unawaited;
use crate::contract::{Function, Type, primitive};
use crate::interfaces::Guest;
use crate::interfaces::caller::{CallResult, Caller, Calling};
use crate::interfaces::types::retry;

mod message;
mod metadata;
mod sends;

const FUNCTION: &str = "handle";

const INTERFACES: &[&str] = &["types", "producer", "request-reply"];

pub(super) const DEF: StyleDef = StyleDef {
    style: Style::WasiMessaging,
    world: "wasi-messaging",
    exports: &[
        HandlerExport {
            name: "wasi:messaging/incoming-handler",
            version: "0.2.0-draft",
            function: FUNCTION,
            contract: Some(contract),
        },
        HandlerExport {
            name: "wasmcloud:messaging/incoming-handler",
            version: "0.3.0",
            function: FUNCTION,
            contract: Some(contract),
        },
    ],
    offers: &[
        Offer {
            package: "wasi:messaging",
            interfaces: INTERFACES,
            version: "0.2.0-draft",
        },
        Offer {
            package: "wasmcloud:messaging",
            interfaces: INTERFACES,
            version: "0.3.0",
        },
    ],
    link,
    bind,
    fresh: false,
};

/// The `error` type of `wasi:messaging`.
#[derive(Clone, Debug, PartialEq, Eq, ComponentType, Lift, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "timeout")]
    Timeout,
    #[component(name = "connection")]
    Connection(String),
    #[component(name = "permission-denied")]
    PermissionDenied(String),
    #[component(name = "other")]
    Other(String),
}

impl From<PortError> for Error {
    fn from(error: PortError) -> Self {
        match error {
            PortError::NotGranted(text) => Self::PermissionDenied(text),
            PortError::NoReply(_) => Self::Timeout,
            other => Self::Other(other.to_string()),
        }
    }
}

fn failure(error: Error) -> Failure {
    retry(&match error {
        Error::Timeout => "timeout".to_owned(),
        Error::Connection(text) => format!("connection: {text}"),
        Error::PermissionDenied(text) => format!("permission denied: {text}"),
        Error::Other(text) => text,
    })
}

fn contract() -> Function {
    let text = || Some(primitive("string"));
    let cases = [
        ("timeout", None),
        ("connection", text()),
        ("permission-denied", text()),
        ("other", text()),
    ];
    let cases = cases.map(|(name, carried)| (name.to_owned(), carried));
    let error = Type::Variant(cases.to_vec());
    Function {
        asynchronous: false,
        parameters: vec![("message".to_owned(), Type::Own("message".to_owned()))],
        result: Some(Type::Result(None, Some(Box::new(error)))),
    }
}

type Context<'a> = StoreContextMut<'a, Guest>;
/// The result of a host function. The inner error goes to the guest, and the outer one terminates
/// it.
type Reply<T> = wasmtime::Result<(Result<T, Error>,)>;

fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    for offer in DEF.offers {
        let full = |interface: &str| format!("{}/{interface}@{}", offer.package, offer.version);
        message::link(&mut linker.instance(&full("types"))?)?;
        sends::link_producer(&mut linker.instance(&full("producer"))?)?;
        sends::link_request_reply(&mut linker.instance(&full("request-reply"))?)?;
    }
    Ok(())
}

fn bind(pre: &InstancePre<Guest>) -> wasmtime::Result<Bound> {
    let mut known = DEF.exports.iter();
    let index = known.find_map(|wanted| exported(pre, &wanted.full(), FUNCTION).ok());
    let index = index.ok_or_else(|| wasmtime::Error::msg("no incoming-handler is exported"))?;
    Ok(unawaited::bind_checked(pre, IncomingHandler(index)))
}

struct IncomingHandler(ComponentExportIndex);

/// The parameters of the guest's `handle` function.
type HandleParams = (Resource<Message>,);
type HandleResults = (Result<(), Error>,);

impl Caller for IncomingHandler {
    fn check(
        &self,
        store: StoreContextMut<'_, Guest>,
        instance: &Instance,
    ) -> wasmtime::Result<()> {
        function::<HandleParams, HandleResults>(store, instance, self.0).map(drop)
    }

    fn call<'a>(
        &'a self,
        store: &'a mut Store<Guest>,
        instance: &'a Instance,
        message: &'a Arc<Delivered>,
    ) -> Calling<'a> {
        Box::pin(call(self.0, store, instance, message))
    }
}

async fn call(
    index: ComponentExportIndex,
    store: &mut Store<Guest>,
    instance: &Instance,
    message: &Arc<Delivered>,
) -> CallResult {
    let handle = function::<HandleParams, HandleResults>(store.as_context_mut(), instance, index)?;
    let given = Message::received(Arc::clone(message));
    let given = store.data_mut().table.push(given)?;
    let (answer,) = handle.call_async(&mut *store, (given,)).await?;
    Ok(answer.map_err(failure))
}
