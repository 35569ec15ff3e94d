//! The `types` interface of `wasi:messaging`: the message and client resources.
//!
//! A received message's body and metadata stay with the manager until the guest reads or changes
//! them. The host buffers whatever the guest writes into messages, up to the guest's memory limit
//! in total.

use std::sync::Arc;

use bytes::Bytes;
use oncue_manager::contract::task::Delivered;
use wasmtime::component::{LinkerInstance, Resource, ResourceType};

use super::metadata::{self, Metadata};
use super::{Context, Error, Reply};
use crate::interfaces::Guest;

/// A message resource that the guest received or created.
#[derive(Clone, Debug, Default)]
pub(super) struct Message {
    /// The original message, or `None` if the guest created this one.
    received: Option<Arc<Delivered>>,
    /// The content type that the guest has set. If `None`, the content type of `received` applies.
    /// The fields `data` and `metadata` fall back to `received` in the same way.
    content_type: Option<String>,
    data: Option<Vec<u8>>,
    metadata: Option<Metadata>,
}

/// The host side of the `client` resource in `wasi:messaging`, which represents a guest's
/// connection to the broker.
///
/// There is only one broker, so the name that the guest passes to `client.connect` is ignored.
#[derive(Debug)]
pub(super) struct Client {
    connected: bool,
}

impl Client {
    /// Checks that the guest has not disconnected its `wasi:messaging` client.
    ///
    /// If it has, the inner result is an error to return to the guest. The outer result is an error
    /// only if the resource handle is invalid.
    pub(super) fn check(guest: &Guest, client: &Resource<Self>) -> wasmtime::Result<Checked> {
        Ok(if guest.table.get(client)?.connected {
            Ok(())
        } else {
            Err(Error::Connection("the client is disconnected".to_owned()))
        })
    }
}

/// The result of checking that a guest has not disconnected its `wasi:messaging` client. An error
/// is returned to the guest.
pub(super) type Checked = Result<(), Error>;

impl Message {
    pub(super) fn received(message: Arc<Delivered>) -> Self {
        Self {
            received: Some(message),
            ..Self::default()
        }
    }

    pub(super) fn delivered(&self) -> Option<&Arc<Delivered>> {
        self.received.as_ref()
    }

    /// Returns the received message, unless the guest has replaced its body.
    pub(super) fn original(&self) -> Option<&Delivered> {
        self.received.as_deref().filter(|_| self.data.is_none())
    }

    /// Returns whether the guest has set the content type or changed the metadata.
    pub(super) fn has_edited_header(&self) -> bool {
        self.content_type.is_some() || self.metadata.is_some()
    }

    /// Returns the number of bytes of host memory used by the body, metadata and content type that
    /// the guest has set.
    pub(super) fn kept_bytes(&self) -> u64 {
        let data = self.data.as_ref().map_or(0, Vec::len);
        let pairs = self.metadata.iter().flatten();
        let metadata: usize = pairs.map(metadata::bytes_of).sum();
        let content_type = self.content_type.as_ref().map_or(0, String::len);
        (data + metadata + content_type) as u64
    }

    pub(super) fn content_type(&self) -> Option<String> {
        let received = self.received.as_ref();
        let theirs = || received.and_then(|it| it.message.header.content_type.clone());
        self.content_type.clone().or_else(theirs)
    }

    pub(super) fn metadata(&self) -> Metadata {
        let received = self.received.as_deref();
        let theirs = || received.map(metadata::of).unwrap_or_default();
        self.metadata.clone().unwrap_or_else(theirs)
    }

    /// Returns the message's metadata for modification in place. The first call copies the metadata
    /// from the received message, if there is one.
    fn own_metadata(&mut self) -> &mut Metadata {
        // Copy only once. A guest is not charged fuel for work done by the host, so a copy for each
        // change would let it waste the host's CPU time cheaply.
        let received = self.received.as_deref();
        let theirs = || received.map(metadata::of).unwrap_or_default();
        self.metadata.get_or_insert_with(theirs)
    }

    /// Returns the body for the guest. Terminates the guest if the body exceeds its memory limit.
    fn data(&self, guest: &Guest) -> wasmtime::Result<Vec<u8>> {
        match (&self.data, &self.received) {
            (Some(data), _) => Ok(data.clone()),
            (None, Some(received)) => Ok(guest.whole_body(received)?.into()),
            (None, None) => Ok(Vec::new()),
        }
    }

    /// Returns the body to send when the guest puts this message to a queue.
    ///
    /// This is the body that the guest set, if any. Otherwise it is the received body, which is
    /// passed on without being copied into the guest's memory.
    pub(super) fn body(&self, guest: &Guest) -> wasmtime::Result<Bytes> {
        match (&self.data, &self.received) {
            (Some(data), _) => Ok(Bytes::copy_from_slice(data)),
            (None, Some(received)) => guest.body_to_put(received),
            (None, None) => Ok(Bytes::new()),
        }
    }

    /// Consumes the message and returns its body for a put, avoiding a copy.
    pub(super) fn into_body(mut self, guest: &Guest) -> wasmtime::Result<Bytes> {
        match self.data.take() {
            Some(data) => Ok(Bytes::from(data)),
            None => self.body(guest),
        }
    }
}

/// Removes a message from the guest's resource table, and stops counting its bytes against the
/// guest's memory limit.
pub(super) fn take(guest: &mut Guest, message: Resource<Message>) -> wasmtime::Result<Message> {
    let message = guest.table.delete(message)?;
    guest.keep_bytes(message.kept_bytes(), 0)?;
    Ok(message)
}

fn make(guest: &mut Guest, data: Vec<u8>) -> wasmtime::Result<Resource<Message>> {
    guest.keep_bytes(0, data.len() as u64)?;
    Ok(guest.table.push(Message {
        data: Some(data),
        ..Message::default()
    })?)
}

fn change(
    mut store: Context<'_>,
    message: &Resource<Message>,
    change: impl FnOnce(&mut Message),
) -> wasmtime::Result<()> {
    let guest = store.data_mut();
    let message = guest.table.get_mut(message)?;
    let before = message.kept_bytes();
    change(message);
    let after = message.kept_bytes();
    guest.keep_bytes(before, after)
}

// Arguments as the component passes them.
type Of<T> = (Resource<T>,);
type With<T> = (Resource<Message>, T);

pub(super) fn link(types: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    link_client(types)?;
    types.resource(
        "message",
        ResourceType::host::<Message>(),
        |mut store, rep| take(store.data_mut(), Resource::new_own(rep)).map(drop),
    )?;
    types.func_wrap(
        "[constructor]message",
        |mut store: Context<'_>, (data,): (Vec<u8>,)| Ok((make(store.data_mut(), data)?,)),
    )?;
    types.func_wrap(
        "[method]message.topic",
        |store: Context<'_>, (message,): Of<Message>| {
            let received = store.data().table.get(&message)?.delivered();
            Ok((received.map(|delivered| delivered.queue.to_string()),))
        },
    )?;
    types.func_wrap(
        "[method]message.content-type",
        |store: Context<'_>, (message,): Of<Message>| {
            Ok((store.data().table.get(&message)?.content_type(),))
        },
    )?;
    types.func_wrap(
        "[method]message.set-content-type",
        |store: Context<'_>, (message, text): With<String>| {
            change(store, &message, |message| message.content_type = Some(text))
        },
    )?;
    types.func_wrap(
        "[method]message.data",
        |store: Context<'_>, (message,): Of<Message>| {
            Ok((store.data().table.get(&message)?.data(store.data())?,))
        },
    )?;
    types.func_wrap(
        "[method]message.set-data",
        |store: Context<'_>, (message, data): With<Vec<u8>>| {
            change(store, &message, |message| message.data = Some(data))
        },
    )?;
    link_metadata(types)
}

fn link_metadata(types: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    types.func_wrap(
        "[method]message.metadata",
        |store: Context<'_>, (message,): Of<Message>| {
            let pairs = store.data().table.get(&message)?.metadata();
            Ok(((!pairs.is_empty()).then_some(pairs),))
        },
    )?;
    types.func_wrap(
        "[method]message.set-metadata",
        |store: Context<'_>, (message, pairs): With<Metadata>| {
            change(store, &message, |message| message.metadata = Some(pairs))
        },
    )?;
    types.func_wrap(
        "[method]message.add-metadata",
        |store: Context<'_>, (message, key, value): (Resource<Message>, String, String)| {
            change(store, &message, |message| {
                let pairs = message.own_metadata();
                pairs.retain(|(known, _)| *known != key);
                pairs.push((key, value));
            })
        },
    )?;
    types.func_wrap(
        "[method]message.remove-metadata",
        |store: Context<'_>, (message, key): With<String>| {
            change(store, &message, |message| {
                let pairs = message.own_metadata();
                pairs.retain(|(known, _)| *known != key);
            })
        },
    )
}

fn link_client(types: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    types.resource(
        "client",
        ResourceType::host::<Client>(),
        |mut store, rep| {
            store
                .data_mut()
                .table
                .delete(Resource::<Client>::new_own(rep))?;
            Ok(())
        },
    )?;
    types.func_wrap(
        "[static]client.connect",
        |mut store: Context<'_>, (_name,): (String,)| -> Reply<Resource<Client>> {
            let client = Client { connected: true };
            Ok((Ok(store.data_mut().table.push(client)?),))
        },
    )?;
    types.func_wrap(
        "[method]client.disconnect",
        |mut store: Context<'_>, (client,): Of<Client>| -> Reply<()> {
            store.data_mut().table.get_mut(&client)?.connected = false;
            Ok((Ok(()),))
        },
    )
}
