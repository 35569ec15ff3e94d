//! Helpers shared by the third-party messaging styles: putting to a named queue, correlating
//! replies, and looking up exported functions.
//!
//! The session enforces grants and limits. Each style converts refusals to its own error type.

use oncue_core::names::QueueName;
use oncue_manager::contract::port::{PortError, PutRequest};
use oncue_manager::tasks::puts::correlation;
use wasmtime::StoreContextMut;
use wasmtime::component::{
    ComponentExportIndex, ComponentNamedList, Instance, InstancePre, Lift, Lower, TypedFunc,
};

use crate::interfaces::Guest;
use crate::interfaces::types::stop;

/// Parses a queue name from the guest. An invalid name is reported as an unknown queue.
pub(super) fn queue_name(text: &str) -> Result<QueueName, PortError> {
    let unknown = |error| PortError::UnknownQueue(format!("{error} [unknown-queue]"));
    QueueName::new(text).map_err(unknown)
}

/// Puts a message as part of the unit of work.
///
/// A put to the current message's `reply-to` queue is a reply, and a put with the same `reply-to`
/// passes the request on. Both get the correlation id that the requester waits for, unless the
/// guest has set one.
pub(super) async fn put(guest: &mut Guest, mut request: PutRequest) -> wasmtime::Result<Sent> {
    if let Some(message) = &guest.in_flight {
        let header = &message.message.header;
        let is_awaited = header.reply_to.as_ref().is_some_and(|queue| {
            *queue == request.queue || request.options.reply_to.as_ref() == Some(queue)
        });
        if is_awaited {
            let known = &mut request.options.correlation_id;
            known.get_or_insert_with(|| correlation(header));
        }
    }
    refusal(guest.session()?.put_async(request).await.map(drop))
}

/// The result of a put that the guest requested.
pub(super) type Sent = Result<(), PortError>;

/// Sorts a host call's error by severity. An error that the guest can handle, such as a full queue,
/// becomes `Ok(Err(_))`. Any other error becomes `Err(_)`, which terminates the guest.
pub(super) fn refusal<T>(answer: Result<T, PortError>) -> wasmtime::Result<Result<T, PortError>> {
    match answer {
        Ok(value) => Ok(Ok(value)),
        Err(
            value @ (PortError::Full(_)
            | PortError::NotGranted(_)
            | PortError::UnknownQueue(_)
            | PortError::TooLarge(_)
            | PortError::NoReply(_)
            | PortError::Other(_)),
        ) => Ok(Err(value)),
        Err(fatal) => Err(stop(fatal).into()),
    }
}

/// Returns the index of a function in an interface that the component exports.
pub(super) fn exported(
    pre: &InstancePre<Guest>,
    interface: &str,
    function: &str,
) -> wasmtime::Result<ComponentExportIndex> {
    let component = pre.component();
    let found = component
        .get_export_index(None, interface)
        .and_then(|interface| component.get_export_index(Some(&interface), function));
    found.ok_or_else(|| wasmtime::Error::msg(format!("no {function} of {interface} is exported")))
}

/// Returns an instance's exported function after checking its type.
pub(super) fn function<Parameters, Answer>(
    store: StoreContextMut<'_, Guest>,
    instance: &Instance,
    index: ComponentExportIndex,
) -> wasmtime::Result<TypedFunc<Parameters, Answer>>
where
    Parameters: ComponentNamedList + Lower,
    Answer: ComponentNamedList + Lift,
{
    instance.get_typed_func(store, index)
}
