//! What every route shares: the manager's handle, the options, and the bounds.

use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use oncue_access::audit::Entry;
use oncue_access::quota::Pool;
use oncue_access::throttle::IdentityThrottle;
use oncue_manager::api::Handle;
use oncue_net::client::Peers;
use tokio::sync::watch;

use crate::console::Console;
use crate::doctor::Doctor;
use crate::routes::transfers::LargeBatches;
use crate::security::Security;
use crate::workers::{Supplies, Workers};

/// Connections at a time, unless the options say otherwise.
const MAX_CONNECTIONS: usize = 768;

/// The default of [`ServerOptions::max_closing`].
const MAX_CLOSING: usize = 1_024;

/// Failed changes of one identity that the audit log records before its rate limit applies.
const FAILED_CHANGES_BURST: usize = 100;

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
        }
    }
}

/// Shared by all routes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct App(Arc<AppInner>);

/// What they share.
pub(crate) struct AppInner {
    pub(crate) handle: Handle,
    pub(crate) options: ServerOptions,
    pub(crate) console: Console,
    pub(crate) workers: Workers,
    /// Connections that are occupied by a request that may last.
    pub(crate) connections: Arc<Pool>,
    /// Places of requests that only look.
    pub(crate) requests: Arc<Pool>,
    /// Places of requests that change something.
    pub(crate) changes: Arc<Pool>,
    /// Places of waiting gets and event streams.
    pub(crate) waiting: Arc<Pool>,
    /// Bytes of the bodies that have arrived.
    pub(crate) bodies: Arc<Pool>,
    pub(crate) large_batches: LargeBatches,
    /// Bytes of the bodies in large JSON answers that are not sent yet.
    pub(crate) answers: Arc<Pool>,
    /// Turns at parsing or encoding a large body.
    pub(crate) parsers: Arc<Pool>,
    /// Limits the audit entries for changes that failed through the caller's fault.
    pub(crate) failed_changes: IdentityThrottle,
    stopping: watch::Sender<bool>,
    ids: RequestIds,
}

impl Deref for App {
    type Target = AppInner;

    fn deref(&self) -> &AppInner {
        &self.0
    }
}

impl App {
    pub(crate) fn new(handle: Handle, options: ServerOptions) -> Self {
        let setting = Some("max-connections");
        Self(Arc::new(AppInner {
            handle,
            console: Console::default(),
            workers: Workers::new(&options),
            connections: Pool::new(options.max_connections, "connections", setting),
            requests: Pool::new(options.max_requests, "places for reads", None),
            changes: Pool::new(options.max_changes, "places for changes", setting),
            waiting: Pool::new(
                options.max_waiting,
                "places for waiting gets and event streams",
                setting,
            ),
            bodies: Pool::new(options.body_memory, "bytes for bodies", Some("body-limit")),
            large_batches: LargeBatches::new(&options),
            answers: Pool::new(options.body_memory, "bytes for answers", Some("body-limit")),
            parsers: Pool::new(crate::parsing::threads(), "threads for large bodies", None),
            failed_changes: IdentityThrottle::new(FAILED_CHANGES_BURST),
            stopping: watch::Sender::new(false),
            ids: RequestIds::new(),
            options,
        }))
    }
}

impl AppInner {
    /// Ends what waits, so that the server can stop.
    pub(crate) fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Resolves once the server is stopping.
    pub(crate) async fn stopped(&self) {
        let mut stopping = self.stopping.subscribe();
        // The sender lives in `self`, so the wait cannot fail.
        let _ = stopping.wait_for(|stopping| *stopping).await;
    }

    /// Notes in the audit log what no request of the API has asked for.
    pub(crate) fn note(&self, action: &str, who: &str, result: &str, address: Option<IpAddr>) {
        if let Some(audit) = &self.options.security.audit {
            let who = Some(who).filter(|who| !who.is_empty());
            audit.note(&Entry::new(action, "", result).by(who, address));
        }
    }

    /// A new request id.
    pub(crate) fn new_request_id(&self) -> String {
        self.ids.next()
    }
}

/// Makes ids of requests: a random part for this start of the host, and a number.
pub(crate) struct RequestIds {
    prefix: String,
    next: AtomicU64,
}

impl RequestIds {
    pub(crate) fn new() -> Self {
        Self {
            prefix: format!("{:08x}-", fastrand::u32(..)),
            next: AtomicU64::new(1),
        }
    }

    pub(crate) fn next(&self) -> String {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        [self.prefix.as_str(), &number.to_string()].concat()
    }
}
