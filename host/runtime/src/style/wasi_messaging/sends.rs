//! The `producer` and `request-reply` interfaces of `wasi:messaging`. A topic is a queue name, and
//! sending a message puts it.
//!
//! A request always gets one reply, so the number of expected replies is ignored.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::names::QueueName;
use oncue_manager::contract::port::{MAX_WAIT, PutOptions, PutRequest};
use oncue_manager::tasks::puts::correlation;
use wasmtime::component::{LinkerInstance, Resource, ResourceType};

use super::super::sending::{put, queue_name, refusal};
use super::message::{Client, Message, take};
use super::{Context, Error, Reply, metadata};
use crate::interfaces::Guest;

/// The options that a guest sets for a request-reply call. This implements the `request-options`
/// resource of `wasi:messaging`.
#[derive(Debug, Default)]
struct RequestOptions {
    /// The time to wait for the reply, in milliseconds. If `None`, the wait is [`MAX_WAIT`].
    timeout: Option<u32>,
}

// Arguments as the component passes them.
type Send = (Resource<Client>, String, Resource<Message>);
type Request = (
    Resource<Client>,
    String,
    Resource<Message>,
    Option<Resource<RequestOptions>>,
);
type Answering = (Resource<Message>, Resource<Message>);

pub(super) fn link_producer(producer: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    producer.func_wrap_async(
        "send",
        |mut store: Context<'_>, (client, topic, message): Send| {
            Box::new(async move { answer(send(store.data_mut(), &client, &topic, message).await) })
        },
    )
}

pub(super) fn link_request_reply(
    interface: &mut LinkerInstance<'_, Guest>,
) -> wasmtime::Result<()> {
    let options = ResourceType::host::<RequestOptions>();
    interface.resource("request-options", options, |mut store, rep| {
        let options = Resource::<RequestOptions>::new_own(rep);
        store.data_mut().table.delete(options)?;
        Ok(())
    })?;
    interface.func_wrap(
        "[constructor]request-options",
        |mut store: Context<'_>, (): ()| {
            Ok((store.data_mut().table.push(RequestOptions::default())?,))
        },
    )?;
    interface.func_wrap(
        "[method]request-options.set-timeout-ms",
        |mut store: Context<'_>, (options, timeout): (Resource<RequestOptions>, u32)| {
            store.data_mut().table.get_mut(&options)?.timeout = Some(timeout);
            Ok(())
        },
    )?;
    interface.func_wrap(
        "[method]request-options.set-expected-replies",
        |store: Context<'_>, (options, _count): (Resource<RequestOptions>, u32)| {
            store.data().table.get(&options)?;
            Ok(())
        },
    )?;
    interface.func_wrap_async("request", |store: Context<'_>, arguments: Request| {
        Box::new(async move { answer(request(store, arguments).await) })
    })?;
    interface.func_wrap_async(
        "reply",
        |mut store: Context<'_>, (asked, message): Answering| {
            Box::new(async move { answer(reply(store.data_mut(), &asked, message).await) })
        },
    )
}

/// The failure of a host call: either an error returned to the guest, or one that terminates it.
enum CallError {
    Refused(Error),
    Ended(wasmtime::Error),
}

impl From<wasmtime::Error> for CallError {
    fn from(error: wasmtime::Error) -> Self {
        Self::Ended(error)
    }
}

impl From<wasmtime::component::ResourceTableError> for CallError {
    fn from(error: wasmtime::component::ResourceTableError) -> Self {
        Self::Ended(error.into())
    }
}

impl<E: Into<Error>> From<SendError<E>> for CallError {
    fn from(SendError(error): SendError<E>) -> Self {
        Self::Refused(error.into())
    }
}

/// Marks an error as recoverable: the guest receives the error as a return value and keeps running.
struct SendError<E>(E);

fn answer<T>(result: Result<T, CallError>) -> Reply<T> {
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(CallError::Refused(error)) => Ok((Err(error),)),
        Err(CallError::Ended(error)) => Err(error),
    }
}

async fn send(
    guest: &mut Guest,
    client: &Resource<Client>,
    topic: &str,
    message: Resource<Message>,
) -> Result<(), CallError> {
    let message = take(guest, message)?;
    Client::check(guest, client)?.map_err(SendError)?;
    let queue = queue_name(topic).map_err(SendError)?;
    let options = options_of_send(guest, &message, &queue)?;
    let body = message.into_body(guest)?;
    let request = PutRequest {
        queue,
        body,
        options,
    };
    put(guest, request).await?.map_err(SendError)?;
    Ok(())
}

/// Returns the options for sending `message` to `queue`. Sending a received message on unchanged
/// is a forward, which also keeps the fields that the text metadata cannot express.
fn options_of_send(
    guest: &Guest,
    message: &Message,
    queue: &QueueName,
) -> Result<PutOptions, CallError> {
    let asked = guest.in_flight.as_ref();
    let is_reply = asked.is_some_and(|it| it.message.header.reply_to.as_ref() == Some(queue));
    let mut options = options(message, queue)?;
    if is_reply {
        drop_received_correlation(message, &mut options);
    }
    let session = guest.session()?;
    if let Some(received) = message.delivered() {
        session.keep_route(received, &mut options);
    }
    let Some(original) = message.original() else {
        return Ok(options);
    };
    let header = &original.message.header;
    if is_reply || message.has_edited_header() {
        session.inherit_expiry(original, &mut options);
        options.group_sequence = (header.group_sequence).filter(|_| options.group == header.group);
    } else {
        options = (session.forward_request(original, Bytes::new(), queue)).options;
    }
    // A queue that is persistent by default keeps a copy of a non-persistent message too.
    options.persistent = header.persistent.then_some(true);
    Ok(options)
}

/// Removes the correlation id from a reply if `message` arrived with that id. The reply to a nested
/// request carries that request's id, which the original requester does not know.
fn drop_received_correlation(message: &Message, options: &mut PutOptions) {
    let received = message.delivered();
    if received.is_some_and(|it| it.message.header.correlation_id == options.correlation_id) {
        options.correlation_id = None;
    }
}

fn options(message: &Message, queue: &QueueName) -> Result<PutOptions, CallError> {
    let options = metadata::options(message.metadata(), message.content_type(), queue);
    Ok(options.map_err(SendError)?)
}

async fn request(
    mut store: Context<'_>,
    (client, topic, message, options): Request,
) -> Result<Vec<Resource<Message>>, CallError> {
    let guest = store.data_mut();
    let wait = match options {
        Some(options) => guest.table.delete(options)?.timeout,
        None => None,
    };
    Client::check(guest, &client)?.map_err(SendError)?;
    let queue = queue_name(&topic).map_err(SendError)?;
    let message = guest.table.get(&message)?;
    let mut options = self::options(message, &queue)?;
    // The reply is matched by the request's own id, not by that of a forwarded message.
    options.correlation_id = None;
    let request = PutRequest {
        options,
        body: message.body(guest)?,
        queue,
    };
    let session = Arc::clone(guest.session()?);
    let wait = wait.map_or(MAX_WAIT, u64::from);
    let answer = refusal(session.request(request, wait).await)?;
    let answer = Message::received(answer.map_err(SendError)?);
    Ok(vec![store.data_mut().table.push(answer)?])
}

/// Puts a reply to the `reply-to` queue of `asked`. Does nothing if that message has no such queue.
async fn reply(
    guest: &mut Guest,
    asked: &Resource<Message>,
    message: Resource<Message>,
) -> Result<(), CallError> {
    let message = take(guest, message)?;
    let Some(asked) = guest.table.get(asked)?.delivered().map(Arc::clone) else {
        let text = "cannot reply to a message that the handler created. Reply to a received \
            message instead"
            .to_owned();
        return Err(SendError(Error::Other(text)).into());
    };
    let header = &asked.message.header;
    let Some(queue) = header.reply_to.clone() else {
        return Ok(());
    };
    let mut options = options(&message, &queue)?;
    drop_received_correlation(&message, &mut options);
    let known = &mut options.correlation_id;
    known.get_or_insert_with(|| correlation(header));
    let body = message.into_body(guest)?;
    let request = PutRequest {
        queue,
        body,
        options,
    };
    put(guest, request).await?.map_err(SendError)?;
    Ok(())
}
