//! The server's settings.

use crate::routing::Pages;
use crate::security::Security;
use oncue_net::client::Peers;
use oncue_service::{Doctor, Supplies};
use std::sync::Arc;
use std::time::Duration;

/// Connections at a time, unless the options say otherwise.
const MAX_CONNECTIONS: usize = 768;

/// The default of [`ServerOptions::max_closing`].
const MAX_CLOSING: usize = 1_024;

/// Bounds of the listener. Nothing a client does costs more than these.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// Largest body of a request, in bytes. A queue's `max-message-length` holds beside it.
    pub body_limit: usize,
    /// Bytes of all bodies that are being received or worked on; as many again for JSON answers.
    pub body_memory: usize,
    /// How long a body may wait for a share of that memory before it is refused. Until then its
    /// bytes stay with the client and the system.
    pub body_wait: Duration,
    /// How long one body may take to arrive.
    pub body_time: Duration,
    /// Requests that only look, worked on at a time; those that wait for messages or events apart.
    pub max_requests: usize,
    /// Requests that change something, worked on at a time. They wait for the disk, so they must
    /// not take the places of those who look.
    pub max_changes: usize,
    /// Gets that wait and event streams at a time.
    pub max_waiting: usize,
    /// Connections that changes, gets and streams may occupy. A few more are open, for health
    /// probes and reads; further ones wait in the system's backlog until room is made.
    pub max_connections: usize,
    /// Queues, of which each token that defines by a grant may have its share.
    pub shared_queues: usize,
    /// Further connections that only wait to receive a 503, or to be closed without a reset.
    pub max_closing: usize,
    /// How long a connection may be silent while a new one waits for its place.
    pub crowded_idle_time: Duration,
    /// How long a connection may stay without a whole request head, or without taking the bytes of
    /// an answer.
    pub idle_time: Duration,
    /// How long a connection may take to agree on TLS.
    pub handshake_time: Duration,
    /// Connections of one address at a time; `None` is a quarter of all for other machines, and no
    /// bound for this one.
    pub max_connections_per_address: Option<usize>,
    /// How long requests in flight may take to finish once the server stops.
    pub stop_time: Duration,
    /// Names beside the loopback ones that a `Host` header may bear: those of a proxy in front.
    pub allowed_hosts: Vec<String>,
    /// What workers are handed.
    pub supplies: Option<Supplies>,
    /// Who may ask, over what, and where it is written down.
    pub security: Security,
    /// Looks at the host's own machine, where somebody can.
    pub doctor: Option<Doctor>,
    /// The way to other queue managers.
    pub peers: Option<Peers>,
    /// The web console, if one is served.
    pub pages: Option<Arc<dyn Pages>>,
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self::for_connections(MAX_CONNECTIONS)
    }
}

impl ServerOptions {
    /// The usual bounds of a listener with so many connections.
    #[must_use]
    pub fn for_connections(connections: usize) -> Self {
        Self {
            body_limit: 16 << 20,
            body_memory: 256 << 20,
            body_wait: Duration::from_secs(1),
            body_time: Duration::from_secs(60),
            max_requests: 256,
            // One on each connection: what bounds them is the memory for bodies, and the store.
            max_changes: connections,
            max_waiting: connections - connections / 3,
            max_connections: connections,
            shared_queues: 100_000,
            max_closing: MAX_CLOSING,
            crowded_idle_time: Duration::from_millis(500),
            // Longer than the 60 s of nginx and AWS load balancers, so that they close first.
            idle_time: Duration::from_secs(120),
            handshake_time: Duration::from_secs(10),
            max_connections_per_address: None,
            stop_time: Duration::from_secs(10),
            allowed_hosts: Vec::new(),
            supplies: None,
            security: Security::default(),
            doctor: None,
            peers: None,
            pages: None,
        }
    }
}
