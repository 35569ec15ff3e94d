//! The AMQP 0-9-1 front end, which lets RabbitMQ's clients use the queue manager unchanged.
//!
//! Like the HTTP server, this crate decodes a request, calls the service and encodes the result. It
//! contains no queueing rules.

#![forbid(unsafe_code)]

pub mod channel;
pub mod codec;
mod exception;
pub mod link;

pub use exception::{Exception, ReplyCode};
