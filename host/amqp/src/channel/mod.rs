//! What each method of an open channel does.

use std::sync::Arc;

use crate::codec::methods::BasicPublish;
use crate::link::{Client, Event, Link};
use crate::{Exception, ReplyCode};

/// The state that the channels of one connection share.
pub struct Shared;

impl Shared {
    /// Creates the state of a connection that has just opened.
    pub fn new(_client: &Arc<Client>) -> Self {
        Self
    }

    /// Releases what the connection owns. It is called once, after the last channel has ended and
    /// before `connection.close-ok` is sent.
    pub async fn close(&self) {}
}

/// Runs a channel until its inbox reports the end, and releases what the channel holds. The
/// connection then sends `channel.close-ok`.
///
/// # Errors
/// Returns the exception with which the channel or its connection must be closed.
pub async fn run(mut link: Link, _shared: Arc<Shared>) -> Result<(), Exception> {
    let id = match link.inbox.recv().await {
        Event::End(_) => return Ok(()),
        Event::Method(method) => method.id(),
        Event::Publish(_) => BasicPublish::ID,
    };
    Err(Exception::new(ReplyCode::NotImplemented, "the method is not supported").during(id))
}
