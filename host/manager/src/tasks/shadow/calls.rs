//! The session's calls on a worker. Puts and state are answered at once on a host and may have to
//! wait here, so each has a twin that is `async` and works in both places.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::message::{Body, Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::Millis;
use oncue_store::{Browsed, MessageState, Page};

use super::{Shadow, unpack};
use crate::contract::exchange::frames::{Operation, Value};
use crate::contract::port::{GetOptions, Got, PortError, PutOptions, PutRequest};
use crate::contract::probe::{Probe, SessionCall};
use crate::contract::task::Delivered;
use crate::tasks::TaskSession;
use crate::tasks::state::incremented;

/// Refuses what would reach a worker's own, empty store.
pub(crate) struct AsyncOnly;

impl Probe for AsyncOnly {
    fn before(&self, call: SessionCall<'_>) -> Result<(), PortError> {
        Err(PortError::Cancelled(format!(
            "on a worker a {call} must be awaited [internal]"
        )))
    }
}

fn mismatch<T>() -> Result<T, PortError> {
    Err(PortError::Cancelled(
        "the host's answer does not fit the question [internal]".to_owned(),
    ))
}

impl Shadow {
    pub(crate) async fn get(
        &self,
        session: &TaskSession,
        options: GetOptions,
    ) -> Result<Got, PortError> {
        match self.ask(session, Operation::Get(options)).await? {
            Value::Message(parcel) => Ok(Got::Message(unpack(*parcel))),
            Value::Empty => Ok(Got::Empty),
            Value::Stop => Ok(Got::Stop),
            _ => mismatch(),
        }
    }

    pub(crate) async fn browse(
        &self,
        session: &TaskSession,
        queue: &QueueName,
        cursor: Option<String>,
        max: u32,
    ) -> Result<Page, PortError> {
        let browse = Operation::Browse(queue.clone(), cursor, max);
        let Value::Page(found, next) = self.ask(session, browse).await? else {
            return mismatch();
        };
        let messages = found.into_iter().map(|(header, attempts)| Browsed {
            message: Message {
                body: Body::Stored {
                    sequence: header.id.sequence,
                    size: header.size,
                },
                header,
                attempts,
                dead_letter: None,
            },
            state: MessageState::Ready,
        });
        Ok(Page {
            messages: messages.collect(),
            next,
        })
    }

    pub(crate) async fn depth(
        &self,
        session: &TaskSession,
        queue: &QueueName,
    ) -> Result<u64, PortError> {
        match self.ask(session, Operation::Depth(queue.clone())).await? {
            Value::Depth(depth) => Ok(depth),
            _ => mismatch(),
        }
    }

    pub(crate) async fn request(
        &self,
        session: &TaskSession,
        request: PutRequest,
        wait: Millis,
    ) -> Result<Arc<Delivered>, PortError> {
        match self.ask(session, Operation::Request(request, wait)).await? {
            Value::Message(parcel) => Ok(unpack(*parcel)),
            _ => mismatch(),
        }
    }

    pub(crate) async fn commit(&self, session: &TaskSession) -> Result<(), PortError> {
        self.send_observed(session, true);
        self.ask(session, Operation::Commit).await.map(drop)
    }

    pub(crate) async fn backout(&self, session: &TaskSession) {
        self.send_observed(session, true);
        // It fails only for a task that is stopped, whose unit is undone too.
        let _ = self.ask(session, Operation::Backout).await;
    }

    async fn write(
        &self,
        session: &TaskSession,
        bucket: &str,
        key: &str,
        value: Option<Bytes>,
    ) -> Result<(), PortError> {
        let key = (bucket.to_owned(), key.to_owned());
        self.ask(session, Operation::Write(key.clone(), value.clone()))
            .await?;
        self.running.lock().guesses.remember(key, value);
        Ok(())
    }
}

// What waits is boxed, so that tasks on a host do not carry its state.
impl TaskSession {
    /// [`Self::put`], on a worker too.
    pub async fn put_async(&self, request: PutRequest) -> Result<MessageId, PortError> {
        let Some(shadow) = self.shadow.get() else {
            return self.put(request);
        };
        match Box::pin(shadow.ask(self, Operation::Put(request))).await? {
            Value::Id(id) => Ok(id),
            _ => mismatch(),
        }
    }

    /// [`Self::put_output`], on a worker too.
    pub async fn put_output_async(
        &self,
        message: &Delivered,
        body: Bytes,
        options: PutOptions,
    ) -> Result<Option<MessageId>, PortError> {
        let Some(request) = self.output_request(message, body, options) else {
            return Ok(None);
        };
        self.put_async(request).await.map(Some)
    }

    /// [`Self::forward`], on a worker too.
    pub async fn forward_async(
        &self,
        message: &Delivered,
        queue: &QueueName,
    ) -> Result<MessageId, PortError> {
        self.put_async(self.forward_request(message, queue)?).await
    }

    /// [`Self::state_get`], on a worker too.
    pub async fn state_get_async(
        &self,
        bucket: &str,
        key: &str,
    ) -> Result<Option<Bytes>, PortError> {
        let Some(shadow) = self.shadow.get() else {
            return self.state_get(bucket, key);
        };
        let key = (bucket.to_owned(), key.to_owned());
        let read = Box::pin(shadow.ask(self, Operation::Read(key.clone())));
        let Value::State(value) = read.await? else {
            return mismatch();
        };
        shadow.running.lock().guesses.remember(key, value.clone());
        Ok(value)
    }

    /// [`Self::state_set`], on a worker too.
    pub async fn state_set_async(
        &self,
        bucket: &str,
        key: &str,
        value: Bytes,
    ) -> Result<(), PortError> {
        match self.shadow.get() {
            Some(shadow) => Box::pin(shadow.write(self, bucket, key, Some(value))).await,
            None => self.state_set(bucket, key, value),
        }
    }

    /// [`Self::state_delete`], on a worker too.
    pub async fn state_delete_async(&self, bucket: &str, key: &str) -> Result<(), PortError> {
        match self.shadow.get() {
            Some(shadow) => Box::pin(shadow.write(self, bucket, key, None)).await,
            None => self.state_delete(bucket, key),
        }
    }

    /// [`Self::state_increment`], on a worker too.
    pub async fn state_increment_async(
        &self,
        bucket: &str,
        key: &str,
        delta: i64,
    ) -> Result<i64, PortError> {
        let after = incremented(key, self.state_get_async(bucket, key).await?, delta)?;
        self.state_set_async(bucket, key, Bytes::from(after.to_string()))
            .await?;
        Ok(after)
    }

    /// [`Self::state_keys`], on a worker too.
    pub async fn state_keys_async(
        &self,
        bucket: &str,
        cursor: Option<&str>,
    ) -> Result<(Vec<String>, Option<String>), PortError> {
        let Some(shadow) = self.shadow.get() else {
            return self.state_keys(bucket, cursor);
        };
        let list = Operation::Keys(bucket.to_owned(), cursor.map(str::to_owned));
        match Box::pin(shadow.ask(self, list)).await? {
            Value::Keys(keys, next) => Ok((keys, next)),
            _ => mismatch(),
        }
    }
}
