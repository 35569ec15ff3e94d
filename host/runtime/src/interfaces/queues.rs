//! `oncue:handler/queues`, `jobs` and `exchanges`: passes gets, puts, publishes and browses to the
//! session. They are linked by hand because getting a new message refills the fuel, which requires
//! the `wasmtime::Store`.
//!
//! The body of a put is copied only once, from the guest's memory into the unit of work's buffer.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::definition::QueueAttributes;
use oncue_core::exchange::ExchangeName;
use oncue_core::message::{MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_manager::contract::port;
use oncue_manager::contract::routing;
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, LinkerInstance, Resource};

use super::Guest;
use super::bindings::oncue::handler::queues::{GetOptions, Got, Page};
use super::bindings::oncue::handler::types::{Content, Error, PutOptions};
use super::types::{MessageHandle, metadata, refusal};

type QueueResult<T> = wasmtime::Result<(Result<T, Error>,)>;
type GuestStore<'a> = StoreContextMut<'a, Guest>;
// Arguments as the guest passes them.
type Browse = (String, Option<String>, u32);
type Put = (String, Content, PutOptions);
type Publish = (String, String, Content, PutOptions);
type Request = (String, Content, PutOptions, u64);
type Forward = (Resource<MessageHandle>, String);

pub(super) fn add_to_linker(linker: &mut Linker<Guest>, is_worker: bool) -> wasmtime::Result<()> {
    linker
        .instance("oncue:handler/jobs@0.1.0")?
        .func_wrap_async("put-restarting-hops", |store: GuestStore<'_>, put: Put| {
            Box::new(async move { answer(put_restarting_hops(store, put).await) })
        })?;
    linker
        .instance("oncue:handler/exchanges@0.1.0")?
        .func_wrap_async("publish", |store: GuestStore<'_>, arguments: Publish| {
            Box::new(async move { answer(publish(store, arguments).await) })
        })?;
    let mut queues = linker.instance("oncue:handler/queues@0.1.0")?;
    queues.func_wrap_async("get", |store: GuestStore<'_>, (options,): (GetOptions,)| {
        Box::new(async move { answer(get(store, options).await) })
    })?;
    queues.func_wrap_async(
        "browse",
        |store: GuestStore<'_>, (queue, cursor, max): Browse| {
            Box::new(async move { answer(browse(store, &queue, cursor, max).await) })
        },
    )?;
    queues.func_wrap_async(
        "request",
        |store: GuestStore<'_>, (queue, content, options, wait): Request| {
            Box::new(async move { answer(request(store, queue, content, options, wait).await) })
        },
    )?;
    queues.func_wrap_async("depth", |store: GuestStore<'_>, (queue,): (String,)| {
        Box::new(async move { answer(depth(store, &queue).await) })
    })?;
    if is_worker {
        link_waiting_puts(&mut queues)
    } else {
        link_puts(&mut queues)
    }
}

/// Registers `put` and `forward` as synchronous imports, which avoids the cost of a future.
///
/// Do not use this on a remote worker, where these calls may have to wait for the host.
fn link_puts(queues: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    queues.func_wrap(
        "put",
        |store: GuestStore<'_>, (queue, content, options): Put| {
            answer(put(store.data(), &queue, content, options))
        },
    )?;
    queues.func_wrap(
        "forward",
        |store: GuestStore<'_>, (message, queue): Forward| {
            answer(forward(store.data(), &message, &queue))
        },
    )
}

fn link_waiting_puts(queues: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    queues.func_wrap_async(
        "put",
        |store: GuestStore<'_>, (queue, content, options): Put| {
            Box::new(async move { answer(put_async(store, &queue, content, options).await) })
        },
    )?;
    queues.func_wrap_async(
        "forward",
        |store: GuestStore<'_>, (message, queue): Forward| {
            Box::new(async move { answer(forward_async(store, &message, &queue).await) })
        },
    )
}

/// A message id that is never assigned, and so matches no message.
const NOBODY: MessageId = MessageId {
    origin: u32::MAX,
    sequence: Sequence(u64::MAX),
};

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

impl From<port::PortError> for CallError {
    fn from(error: port::PortError) -> Self {
        match refusal(error) {
            Ok(error) => Self::Refused(error),
            Err(stop) => Self::Ended(stop.into()),
        }
    }
}

fn answer<T>(result: Result<T, CallError>) -> QueueResult<T> {
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(CallError::Refused(error)) => Ok((Err(error),)),
        Err(CallError::Ended(error)) => Err(error),
    }
}

/// Parses a queue name from the guest. An invalid name is reported as an unknown queue.
fn queue_name(text: &str) -> Result<QueueName, CallError> {
    QueueName::new(text).map_err(|error| CallError::Refused(Error::UnknownQueue(error.to_string())))
}

async fn get(mut store: GuestStore<'_>, options: GetOptions) -> Result<Got, CallError> {
    let wanted = port::GetOptions {
        queue: options.queue.as_deref().map(queue_name).transpose()?,
        wait: options.wait,
        // Ids are opaque to the guest, so a malformed id simply matches no message.
        id: options.id.map(|id| id.parse().unwrap_or(NOBODY)),
        correlation_id: options.correlation_id,
    };
    let session = Arc::clone(store.data().session()?);
    match session.get(wanted).await? {
        port::Got::Empty => Ok(Got::Empty),
        port::Got::Stop => Ok(Got::Stop),
        port::Got::Message(message) => {
            if message.fresh && store.data().refills {
                refill(&mut store)?;
            }
            Ok(Got::Message(store.data_mut().give(message)?))
        }
    }
}

/// Resets the fuel and the deadline for the next unit of work.
fn refill(store: &mut GuestStore<'_>) -> wasmtime::Result<()> {
    let left = store.get_fuel()?;
    let guest = store.data_mut();
    guest.burnt_before += guest.fuel.saturating_sub(left);
    guest.deadline.renew();
    let fuel = guest.fuel;
    store.set_fuel(fuel)
}

async fn browse(
    store: GuestStore<'_>,
    queue: &str,
    cursor: Option<String>,
    max: u32,
) -> Result<Page, CallError> {
    let (session, queue) = (Arc::clone(store.data().session()?), queue_name(queue)?);
    let page = session.browse(&queue, cursor, max).await?;
    // Another queue's threshold is not known here. The default will do, as the value is only
    // informational.
    let threshold = if queue == session.spec().queue {
        session.spec().queue_attributes.backout_threshold
    } else {
        QueueAttributes::default().backout_threshold
    };
    let messages = page.messages.iter().map(|found| {
        let failed = found.message.attempts.backout_count;
        metadata(&found.message, threshold.saturating_sub(failed).max(1))
    });
    Ok(Page {
        messages: messages.collect(),
        next: page.next,
    })
}

fn put_request(
    queue: &str,
    content: Content,
    options: PutOptions,
) -> Result<port::PutRequest, CallError> {
    Ok(port::PutRequest {
        options: put_options(options)?,
        queue: queue_name(queue)?,
        body: body_of(content),
    })
}

#[inline]
fn body_of(content: Content) -> Bytes {
    match content {
        Content::Bytes(bytes) => Bytes::from(bytes),
        Content::Text(text) => Bytes::from(text),
    }
}

#[inline]
fn put_options(options: PutOptions) -> Result<port::PutOptions, CallError> {
    let reply_to = options.reply_to.as_deref().map(queue_name).transpose()?;
    Ok(port::PutOptions {
        correlation_id: options.correlation_id,
        reply_to,
        group: options.group,
        group_sequence: options.group_sequence,
        priority: options.priority,
        persistent: options.persistent,
        content_type: options.content_type,
        properties: options.properties,
        delay: options.delay,
        expiry: options.expiry,
        idempotency_key: options.idempotency_key,
        restarts_hops: false,
        inherits_expiry: false,
        is_repeat_only: false,
        allows_copy_key: false,
        is_edited_copy: false,
        copied_from: None,
        amqp: None,
    })
}

async fn publish(
    store: GuestStore<'_>,
    (exchange, key, content, options): Publish,
) -> Result<u32, CallError> {
    let exchange = ExchangeName::new(&exchange);
    let publish = routing::Publish {
        exchange: exchange.map_err(|it| CallError::Refused(Error::UnknownQueue(it.to_string())))?,
        key,
        body: body_of(content),
        options: put_options(options)?,
    };
    let session = store.data().session()?;
    Ok(session.publish(publish).await?)
}

fn put(
    guest: &Guest,
    queue: &str,
    content: Content,
    options: PutOptions,
) -> Result<String, CallError> {
    let request = put_request(queue, content, options)?;
    Ok(guest.session()?.put(request)?.to_string())
}

async fn request(
    mut store: GuestStore<'_>,
    queue: String,
    content: Content,
    options: PutOptions,
    wait: u64,
) -> Result<Resource<MessageHandle>, CallError> {
    let request = put_request(&queue, content, options)?;
    let session = Arc::clone(store.data().session()?);
    let message = session.request(request, wait).await?;
    Ok(store.data_mut().give(message)?)
}

fn forward(
    guest: &Guest,
    message: &Resource<MessageHandle>,
    queue: &str,
) -> Result<String, CallError> {
    let MessageHandle(delivered) = guest.table.get(message).map_err(wasmtime::Error::from)?;
    let queue = queue_name(queue)?;
    Ok(guest.session()?.forward(delivered, &queue)?.to_string())
}

async fn put_async(
    store: GuestStore<'_>,
    queue: &str,
    content: Content,
    options: PutOptions,
) -> Result<String, CallError> {
    let request = put_request(queue, content, options)?;
    let session = store.data().session()?;
    Ok(session.put_async(request).await?.to_string())
}

async fn put_restarting_hops(
    store: GuestStore<'_>,
    (queue, content, options): Put,
) -> Result<String, CallError> {
    let mut request = put_request(&queue, content, options)?;
    request.options.restarts_hops = true;
    let session = store.data().session()?;
    Ok(session.put_async(request).await?.to_string())
}

async fn forward_async(
    store: GuestStore<'_>,
    message: &Resource<MessageHandle>,
    queue: &str,
) -> Result<String, CallError> {
    let MessageHandle(delivered) = store
        .data()
        .table
        .get(message)
        .map_err(wasmtime::Error::from)?;
    let (session, queue) = (store.data().session()?, queue_name(queue)?);
    Ok(session.forward_async(delivered, &queue).await?.to_string())
}

async fn depth(store: GuestStore<'_>, queue: &str) -> Result<u64, CallError> {
    let session = Arc::clone(store.data().session()?);
    Ok(session.depth(&queue_name(queue)?).await?)
}
