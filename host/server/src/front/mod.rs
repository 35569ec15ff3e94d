//! The layer between the listener and the routes on a host of a shared store. It outlives the
//! host's terms as owner, so client connections survive a change of owner.
//! `docs/operate/failover.md` describes what clients see.
//!
//! | File | Purpose |
//! |---|---|
//! | `service` | accepts a request and reads its body |
//! | `request` | buffers a request so that it can be sent again |
//! | `delivery` | waits for an owner, and retries where that is safe |
//! | `suspension` | detects that requests may have waited while this host was suspended |
//! | `plugin_files` | delays requests until new plugin files have reached the database |
//! | `term` | runs the routes while this host owns the store |
//! | `forward`, `link`, `proof` | forward authenticated requests to another host |
//! | `tunnel` | relays the connections of AMQP clients to the owner |
//! | `reach` | tests the connections to other hosts before they are needed |
//! | `rivals` | checks before claiming the store that no other host still serves |
//! | `body` | recognises event streams |
//! | `own` | handles the requests that each host answers itself |
//! | `handover` | performs a planned change of owner |

mod body;
mod delivery;
mod forward;
mod handover;
mod link;
mod own;
mod plugin_files;
mod process;
mod proof;
mod reach;
mod request;
mod rivals;
mod service;
mod suspension;
mod term;
mod tunnel;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use oncue_access::quota::Pool;
use oncue_access::throttle::Throttle;
use oncue_net::Trust;
use oncue_service::Backend;
use oncue_store::cluster::{HostReport, Identity, Member, Role};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_rustls::rustls::RootCertStore;

use self::link::Links;
use self::process::Process;
use self::proof::Secret;

use self::service::FrontService;
pub use self::term::Term;
pub use self::tunnel::{NoOwner, Owner, TunnelHandler};
use crate::app::{App, RequestIds};
use crate::extract::{ExchangeBodies, LargeBatches};
use crate::listener::{self, Stopped};
use crate::options::ServerOptions;
use crate::routing::Site;

/// The minimum time that a request waits for some host to own the shared store. The actual timeout
/// is the larger of this value and twice the ownership lease.
const MIN_OWNER_TIMEOUT: Duration = Duration::from_secs(10);

/// How often to check whether the store's new owner has started serving requests.
const RETRY: Duration = Duration::from_millis(25);

/// Where this host currently sends client requests. The active host handles them locally, and a
/// standby host forwards them to the active host.
#[derive(Default)]
struct Route {
    term: Option<Arc<Term>>,
    /// The last known owner of the shared store. It is remembered even while this host cannot reach
    /// the database, because the owner may still be serving requests.
    owner: Option<Arc<Process>>,
    is_stopping: bool,
}

/// The HTTP entry point of a host that shares its store with other hosts. It routes each request to
/// the host that currently owns the store.
pub struct Front {
    member: Arc<Member>,
    options: ServerOptions,
    /// The routes. They are built once, because generating the OpenAPI document is slow.
    site: Site<App>,
    secret: Secret,
    links: Links,
    route: watch::Sender<Route>,
    /// When the active host was last seen to be serving requests. The active host may be this host.
    last_served: Mutex<Option<Instant>>,
    /// The error message from the last failed health check of the active host.
    trouble: Mutex<String>,
    is_leaving: AtomicBool,
    suspension: suspension::Suspension,
    permits: Arc<Pool>,
    bodies: Arc<Pool>,
    exchanges: ExchangeBodies,
    /// A separate memory pool for request bodies from clients whose token this host does not know.
    /// It keeps such clients from exhausting the main pool, `bodies`.
    unknown_bodies: Arc<Pool>,
    large_batches: LargeBatches,
    ids: RequestIds,
    warnings: Throttle,
    plugin_files: std::sync::OnceLock<Arc<plugin_files::PluginFiles>>,
    tunnels: std::sync::OnceLock<TunnelHandler>,
}

impl Front {
    /// Creates the HTTP front end for a host of a shared store. `secret` is the store's shared
    /// secret, and `roots` are the certificate authorities for verifying other hosts.
    ///
    /// # Errors
    /// Fails if TLS cannot be set up.
    pub fn new(
        member: Arc<Member>,
        secret: [u8; 32],
        roots: RootCertStore,
        options: ServerOptions,
    ) -> io::Result<Arc<Self>> {
        let secret = Secret::new(&secret);
        let overload = options.security.access.overload();
        let bytes = |total| Pool::new(total, "bytes for bodies", Some("body-limit"), overload);
        Ok(Arc::new(Self {
            member,
            links: Links::new(secret.clone(), roots, options.max_connections)?,
            secret,
            site: crate::routes::site(&options),
            route: watch::Sender::default(),
            last_served: Mutex::default(),
            trouble: Mutex::new("this host is starting".to_owned()),
            is_leaving: AtomicBool::new(false),
            suspension: suspension::Suspension::default(),
            permits: Pool::new(
                options.max_connections,
                "connections",
                Some("max-connections"),
                overload,
            ),
            bodies: bytes(options.body_memory),
            large_batches: LargeBatches::new(&options),
            unknown_bodies: bytes(options.body_limit.saturating_mul(2)),
            exchanges: ExchangeBodies::new(&options),
            ids: RequestIds::new(),
            warnings: Throttle::default(),
            plugin_files: std::sync::OnceLock::new(),
            tunnels: std::sync::OnceLock::new(),
            options,
        }))
    }

    /// Serves HTTP until `shutdown` resolves, like [`crate::serve`].
    ///
    /// # Errors
    /// Fails if the listener's address is not allowed or the listener cannot be used.
    pub async fn serve(
        self: Arc<Self>,
        listener: std::net::TcpListener,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<Stopped> {
        let front = Arc::clone(&self);
        let service = move |connection, peer| FrontService {
            front: Arc::clone(&front),
            connection,
            peer,
        };
        let route = self.route.clone();
        let shutdown = async move {
            shutdown.await;
            route.send_modify(|route| route.is_stopping = true);
        };
        let upkeep = async {
            let files = self.options.security.clone().watch_files(None);
            tokio::join!(
                files,
                self.suspension.watch(),
                self.track_role(),
                self.watch_owner(),
                self.watch_hosts()
            );
        };
        listener::run(listener, &self.options, service, upkeep, shutdown).await
    }

    /// Returns this host's queue manager, or `None` if this host is not the owner.
    #[must_use]
    pub fn backend(&self) -> Option<Backend> {
        self.term().map(|term| term.backend.clone())
    }

    /// Returns the certificate authorities that are trusted for connections to other hosts.
    #[must_use]
    pub fn trust(&self) -> &Trust {
        self.links.pool.trust()
    }

    /// Records when the listener was bound. Requests wait in it until [`Self::serve`] runs.
    pub fn note_listening_since(&self, bound: std::time::Instant) {
        self.suspension.begin_at(bound.into());
    }

    /// Tells load balancers that this host is about to stop. It continues to answer requests.
    pub fn announce_leaving(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
    }

    /// Returns whether the host described by the report `host` is reachable. Returns `false` if it
    /// has restarted since it published the report.
    pub async fn reaches(&self, host: &HostReport) -> bool {
        self.links.greet(&host.into()).await.is_ok()
    }

    fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    fn term(&self) -> Option<Arc<Term>> {
        self.route.borrow().term.clone()
    }

    fn owner(&self) -> Option<Arc<Process>> {
        self.route.borrow().owner.clone()
    }

    fn other_owner(&self) -> Option<Arc<Process>> {
        self.owner()
            .filter(|owner| owner.nonce != self.member.nonce())
    }

    fn serves(&self) -> bool {
        self.route.borrow().term.is_some() && self.member.is_confirmed()
    }

    fn owner_timeout(&self) -> Duration {
        MIN_OWNER_TIMEOUT.max(self.member.lease() * 2)
    }

    /// Returns when to give up on a request that is waiting for an active host.
    fn deadline(&self, arrived: Instant) -> Instant {
        // The timeout limits the length of an outage, so it runs from when the active host was last
        // seen serving, or from `arrived` if that is later.
        self.last_served
            .lock()
            .map_or(arrived, |last_served| last_served.max(arrived))
            + self.owner_timeout()
    }

    /// Resolves when the deadline of a request that arrived at `arrived` has passed.
    async fn deadline_passed(&self, arrived: Instant) {
        while Instant::now() < self.deadline(arrived) {
            tokio::time::sleep_until(self.deadline(arrived)).await;
        }
    }

    async fn until(&self, holds: impl FnMut(&Route) -> bool) {
        // The sender lives in `self`, so the wait cannot fail.
        let _ = self.route.subscribe().wait_for(holds).await;
    }

    fn set_owner(&self, identity: Identity, nonce: u64) {
        let owner = Some(Arc::new(Process { identity, nonce }));
        self.route.send_if_modified(|route| {
            let before = std::mem::replace(&mut route.owner, owner);
            before != route.owner
        });
    }

    async fn track_role(&self) {
        let mut roles = self.member.role();
        loop {
            let role = roles.borrow_and_update().clone();
            match role {
                Role::Following { owner, nonce } => self.set_owner(owner, nonce),
                Role::Owning => self.set_owner(self.member.identity().clone(), self.member.nonce()),
                Role::Waiting(_) => {}
            }
            if roles.changed().await.is_err() {
                return;
            }
        }
    }

    /// Checks whether the store's owner is serving requests, once per heartbeat interval and
    /// whenever the owner changes.
    async fn watch_owner(&self) {
        let mut route = self.route.subscribe();
        loop {
            let poll = async {
                let polls_per_beat = if self.poll_owner().await.is_some() {
                    1
                } else {
                    4
                };
                self.links.pool.close_unused();
                if let Some(term) = self.term().filter(|_| !self.member.is_confirmed()) {
                    // Another host may have taken over, and clients reach it only by reconnecting.
                    term.app.service.disconnect_all();
                }
                tokio::time::sleep(self.member.beat() / polls_per_beat).await;
            };
            tokio::select! {
                () = poll => {}
                _ = route.changed() => {}
            }
        }
    }

    /// Checks whether the owner is serving requests, and returns its name if so.
    async fn poll_owner(&self) -> Option<String> {
        let found = match self.other_owner() {
            _ if self.serves() => Ok(self.member.identity().name.clone()),
            Some(owner) => self
                .check_owner(&owner)
                .await
                .map(|()| owner.identity.name.clone()),
            None => Err(self.why_unserved()),
        };
        match &found {
            Ok(_) => *self.last_served.lock() = Some(Instant::now()),
            Err(why) => self.trouble.lock().clone_from(why),
        }
        found.ok()
    }

    /// Returns a message that explains why this host cannot handle requests itself, for example
    /// because another host owns the store.
    fn why_unserved(&self) -> String {
        let role = self.member.role().borrow().clone();
        match role {
            Role::Waiting(why) => {
                format!("the current owner is unknown: {why}")
            }
            Role::Following { owner, .. } => {
                format!("this host is a follower of the owner \"{}\"", owner.name)
            }
            Role::Owning if self.member.is_confirmed() => "the owner is changing".to_owned(),
            Role::Owning => "this host has claimed the store, but the database has not confirmed \
                its ownership"
                .to_owned(),
        }
    }
}
