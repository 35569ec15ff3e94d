//! The AMQP 0-9-1 front end, which lets RabbitMQ's clients use the queue manager unchanged.
//!
//! Like the HTTP server, this crate decodes a request, calls the service and encodes the result. It
//! contains no queueing rules.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`codec`] | frames and methods |
//! | [`protocol`] | the rules of a connection, without I/O |
//! | `server`, `socket` | the listener and its limits; a buffered stream |
//! | `connection` | drives a connection: login, heartbeats, back pressure, closing |
//! | `drain` | lets a slow `no-ack` consumer read its last deliveries, or warns of their loss |
//! | `relay` | passes a connection from a follower to the store's owner |
//! | [`link`] | the interface between a connection and its channels |
//! | [`channel`] | what each method of an open channel does |

#![forbid(unsafe_code)]

pub mod channel;
pub mod codec;
mod connection;
mod drain;
mod exception;
pub mod link;
pub mod protocol;
mod relay;
mod server;
mod socket;
mod suppressed;

pub use exception::{Exception, ReplyCode};
pub use server::{Options, Route, Router, SPARE_SOCKETS, Server};
