//! The style of Spin's SQS trigger: the top-level function `handle-queue-message` of
//! `fermyon:spin-sqs@2.0.0` is called once for each message.
//!
//! Returning `delete` commits the message, while `leave` or an error backs it out. A body that is
//! not UTF-8 cannot be passed, so it is rejected without a call. See
//! `host/docs/handlers/styles/spin-sqs.md`.

use std::sync::Arc;

use oncue_core::definition::Style;
use oncue_core::message::Message;
use oncue_core::outcome::Failure;
use oncue_manager::contract::task::Delivered;
use wasmtime::component::{
    ComponentExportIndex, ComponentType, Instance, InstancePre, Lift, Lower, TypedFunc,
};
use wasmtime::{Store, StoreContextMut};

use super::def::{Bound, HandlerExport, Offer, StyleDef};
use super::unawaited;
use crate::contract;
use crate::interfaces::Guest;
use crate::interfaces::caller::{CallResult, Caller, Calling};
use crate::interfaces::types::MAX_REASON;
use crate::sink::cut;

const HANDLE: &str = "handle-queue-message";
/// The names of the SQS attributes that only the host sets. A message property with one of these
/// names is not passed to the guest, because a sender could otherwise forge the attribute.
const READ_ONLY: [&str; 9] = [
    "oncue-correlation-id",
    "oncue-reply-to",
    "oncue-group",
    "oncue-group-sequence",
    "oncue-priority",
    "oncue-put-by",
    "oncue-queue",
    "oncue-put-time",
    "oncue-backout-count",
];
/// The SQS data type of a text attribute.
const TEXT: &str = "String";
/// The SQS data type of a numeric attribute.
const NUMBER: &str = "Number";

pub(super) const DEF: StyleDef = StyleDef {
    style: Style::SpinSqs,
    world: "fermyon:spin-sqs/spin-sqs",
    exports: &[HandlerExport {
        name: HANDLE,
        version: "",
        function: "",
        contract: Some(contract::handle_queue_message),
    }],
    // The interface has only types, so there is nothing to link.
    offers: &[Offer {
        package: "fermyon:spin-sqs",
        interfaces: &["sqs-types"],
        version: "2.0.0",
    }],
    link: |_| Ok(()),
    bind,
    fresh: false,
};

#[derive(ComponentType, Lower)]
#[component(variant)]
enum Value {
    #[component(name = "str")]
    Text(String),
    #[component(name = "binary")]
    #[expect(dead_code, reason = "part of the type; a message has no binary fields")]
    Binary(Vec<u8>),
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct Attribute {
    name: String,
    #[component(name = "data-type")]
    data_type: Option<String>,
    value: Value,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct SqsMessage {
    id: Option<String>,
    #[component(name = "message-attributes")]
    attributes: Vec<Attribute>,
    body: Option<String>,
}

#[derive(Clone, Copy, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
#[expect(dead_code, reason = "lifted, never made here")]
enum Action {
    #[component(name = "delete")]
    Delete,
    #[component(name = "leave")]
    Leave,
}

#[derive(ComponentType, Lift)]
#[component(variant)]
enum SqsError {
    #[component(name = "other")]
    Other(String),
}

/// The `handle-queue-message` function that a handler written for Spin's SQS trigger exports.
type Handle = TypedFunc<(SqsMessage,), (Result<Action, SqsError>,)>;

struct HandleQueueMessage(ComponentExportIndex);

fn bind(pre: &InstancePre<Guest>) -> wasmtime::Result<Bound> {
    let index = pre.component().get_export_index(None, HANDLE);
    let index = index.ok_or_else(|| wasmtime::format_err!("no export {HANDLE}"))?;
    Ok(unawaited::bind_checked(pre, HandleQueueMessage(index)))
}

impl HandleQueueMessage {
    fn load(
        &self,
        store: impl wasmtime::AsContextMut,
        instance: &Instance,
    ) -> wasmtime::Result<Handle> {
        instance.get_typed_func(store, self.0)
    }
}

impl Caller for HandleQueueMessage {
    fn check(
        &self,
        store: StoreContextMut<'_, Guest>,
        instance: &Instance,
    ) -> wasmtime::Result<()> {
        self.load(store, instance).map(drop)
    }

    fn call<'a>(
        &'a self,
        store: &'a mut Store<Guest>,
        instance: &'a Instance,
        message: &'a Arc<Delivered>,
    ) -> Calling<'a> {
        Box::pin(async move {
            let handle = self.load(&mut *store, instance)?;
            call(handle, store, message).await
        })
    }
}

async fn call(handle: Handle, store: &mut Store<Guest>, message: &Delivered) -> CallResult {
    let body = store.data().whole_body(message)?;
    let Ok(body) = String::from_utf8(body.into()) else {
        let why = "the body is not UTF-8, and a spin-sqs handler accepts only text";
        return Ok(Err(Failure::Reject(why.to_owned())));
    };
    let given = SqsMessage {
        id: Some(message.message.header.id.to_string()),
        attributes: attributes(message),
        body: Some(body),
    };
    let (answer,) = handle.call_async(&mut *store, (given,)).await?;
    let reason = match answer {
        Ok(Action::Delete) => return Ok(Ok(())),
        Ok(Action::Leave) => "the handler returned the action \"leave\", which asks for the \
             message to be delivered again"
            .to_owned(),
        Err(SqsError::Other(reason)) => cut(&reason, MAX_REASON),
    };
    Ok(Err(Failure::Retry {
        reason,
        after: None,
    }))
}

/// Converts a message's metadata to SQS message attributes, for a handler written for Spin's SQS
/// trigger.
///
/// The application properties come first. Built-in fields follow under names such as
/// `oncue-priority`, as in the HTTP API.
fn attributes(delivered: &Delivered) -> Vec<Attribute> {
    let Message {
        header, attempts, ..
    } = &delivered.message;
    let mut all = Vec::new();
    let mut add = |name: &str, data_type: &str, value: String| {
        all.push(Attribute {
            name: name.to_owned(),
            data_type: Some(data_type.to_owned()),
            value: Value::Text(value),
        });
    };
    for (name, value) in header.text_properties().iter() {
        if !READ_ONLY.contains(&name.as_str()) {
            add(name, TEXT, value.clone());
        }
    }
    let reply_to = header.reply_to.as_ref().map(ToString::to_string);
    for (name, value) in [
        ("content-type", header.content_type.clone()),
        ("oncue-correlation-id", header.correlation_id.clone()),
        ("oncue-reply-to", reply_to),
        ("oncue-group", header.group.clone()),
        ("oncue-put-by", header.put_by.clone()),
        ("oncue-queue", Some(delivered.queue.to_string())),
    ] {
        if let Some(value) = value {
            add(name, TEXT, value);
        }
    }
    for (name, value) in [
        ("oncue-group-sequence", header.group_sequence.map(u64::from)),
        ("oncue-priority", Some(u64::from(header.own_priority()))),
        ("oncue-put-time", Some(header.put_time.0)),
        ("oncue-backout-count", Some(attempts.backout_count.into())),
    ] {
        if let Some(value) = value {
            add(name, NUMBER, value.to_string());
        }
    }
    all
}
