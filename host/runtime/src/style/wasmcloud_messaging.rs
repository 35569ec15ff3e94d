//! The style of `wasmcloud:messaging/handler@0.2.0`. The handler is called once for each message
//! and receives the whole body. An error backs the message out. A published message is put to the
//! queue that its subject names.
//!
//! The two functions and one record are linked by hand.
//! `host/docs/handlers/styles/wasmcloud-messaging.md` describes each field, and `wit/borrowed` has
//! the WIT.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::definition::Style;
use oncue_manager::contract::port::{PortError, PutOptions, PutRequest};
use oncue_manager::contract::task::Delivered;
use wasmtime::component::{
    ComponentExportIndex, ComponentType, Instance, InstancePre, Lift, Linker, Lower,
};
use wasmtime::{AsContextMut, Store, StoreContextMut};

use super::def::{Bound, HandlerExport, Offer, StyleDef};
use super::sending::{exported, function, put, queue_name, refusal};
use super::unawaited;
use crate::contract::{Function, Type, primitive, record};
use crate::interfaces::Guest;
use crate::interfaces::caller::{CallResult, Caller, Calling};
use crate::interfaces::types::retry;

const HANDLER: &str = "wasmcloud:messaging/handler@0.2.0";
const FUNCTION: &str = "handle-message";

pub(super) const DEF: StyleDef = StyleDef {
    style: Style::WasmcloudMessaging,
    world: "wasmcloud-messaging",
    exports: &[HandlerExport {
        name: "wasmcloud:messaging/handler",
        version: "0.2",
        function: FUNCTION,
        contract: Some(contract),
    }],
    offers: &[Offer {
        package: "wasmcloud:messaging",
        interfaces: &["types", "consumer"],
        version: "0.2",
    }],
    link,
    bind,
    fresh: false,
};

/// The `broker-message` record of `wasmcloud:messaging`.
#[derive(Clone, ComponentType, Lift, Lower)]
#[component(record)]
struct BrokerMessage {
    subject: String,
    body: Vec<u8>,
    #[component(name = "reply-to")]
    reply_to: Option<String>,
}

fn contract() -> Function {
    let message = record(vec![
        ("subject", primitive("string")),
        ("body", Type::List(Box::new(primitive("u8")))),
        ("reply-to", Type::Option(Box::new(primitive("string")))),
    ]);
    Function {
        asynchronous: false,
        parameters: vec![("msg".to_owned(), message)],
        result: Some(Type::Result(None, Some(Box::new(primitive("string"))))),
    }
}

type Context<'a> = StoreContextMut<'a, Guest>;
/// The result of a host function. The inner error goes to the guest, and the outer one terminates
/// it.
type Reply<T> = wasmtime::Result<(Result<T, String>,)>;

fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.instance("wasmcloud:messaging/types@0.2.0")?;
    let mut consumer = linker.instance("wasmcloud:messaging/consumer@0.2.0")?;
    consumer.func_wrap_async(
        "publish",
        |store: Context<'_>, (message,): (BrokerMessage,)| Box::new(publish(store, message)),
    )?;
    consumer.func_wrap_async(
        "request",
        |store: Context<'_>, (subject, body, timeout): (String, Vec<u8>, u32)| {
            Box::new(request(store, subject, body, timeout))
        },
    )?;
    Ok(())
}

/// Converts a guest's message to a put request. Fails if a queue name is invalid.
fn outgoing(message: BrokerMessage) -> Result<PutRequest, PortError> {
    let BrokerMessage {
        subject,
        body,
        reply_to,
    } = message;
    Ok(PutRequest {
        queue: queue_name(&subject)?,
        body: Bytes::from(body),
        options: PutOptions {
            reply_to: reply_to.as_deref().map(queue_name).transpose()?,
            ..PutOptions::default()
        },
    })
}

async fn publish(mut store: Context<'_>, message: BrokerMessage) -> Reply<()> {
    let sent = match outgoing(message) {
        Ok(request) => put(store.data_mut(), request).await?,
        Err(error) => Err(error),
    };
    Ok((sent.map_err(|error| error.to_string()),))
}

async fn request(
    store: Context<'_>,
    subject: String,
    body: Vec<u8>,
    timeout: u32,
) -> Reply<BrokerMessage> {
    let reply_to = None;
    let request = outgoing(BrokerMessage {
        subject,
        body,
        reply_to,
    });
    let session = Arc::clone(store.data().session()?);
    let answer = match request {
        Ok(request) => refusal(session.request(request, u64::from(timeout)).await)?,
        Err(error) => Err(error),
    };
    match answer {
        Ok(reply) => Ok((Ok(incoming(store.data(), &reply)?),)),
        Err(error) => Ok((Err(error.to_string()),)),
    }
}

/// Converts a delivered message to the record that the guest receives.
fn incoming(guest: &Guest, message: &Delivered) -> wasmtime::Result<BrokerMessage> {
    let reply_to = message.message.header.reply_to.as_ref();
    Ok(BrokerMessage {
        subject: message.queue.to_string(),
        body: guest.whole_body(message)?.into(),
        reply_to: reply_to.map(ToString::to_string),
    })
}

fn bind(pre: &InstancePre<Guest>) -> wasmtime::Result<Bound> {
    let index = exported(pre, HANDLER, FUNCTION)?;
    Ok(unawaited::bind_checked(pre, Handler(index)))
}

struct Handler(ComponentExportIndex);

/// The parameters of the guest's `handle-message` function.
type BrokerParams = (BrokerMessage,);
type HandleResults = (Result<(), String>,);

impl Caller for Handler {
    fn check(
        &self,
        store: StoreContextMut<'_, Guest>,
        instance: &Instance,
    ) -> wasmtime::Result<()> {
        function::<BrokerParams, HandleResults>(store, instance, self.0).map(drop)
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
    message: &Delivered,
) -> CallResult {
    let handle = function::<BrokerParams, HandleResults>(store.as_context_mut(), instance, index)?;
    let given = incoming(store.data(), message)?;
    let (answer,) = handle.call_async(&mut *store, (given,)).await?;
    Ok(answer.map_err(|reason| retry(&reason)))
}
