//! What stands between the listener and the routes on a host of a shared store. It outlives the
//! host's turns as owner, so connections do too. `docs/operate/failover.md` has what clients see.
//!
//! | file | what it does |
//! |---|---|
//! | `service` | takes a request in |
//! | `request` | keeps it, so that it can be sent again |
//! | `delivery` | holds it until an owner serves, and repeats it where that is safe |
//! | `dropped` | lets plugin files go first |
//! | `turn` | the routes, while this host owns the store |
//! | `forward`, `link`, `proof` | the way to another host |
//! | `reach` | tries that way before it is needed |
//! | `rivals` | asks before a claim whether another host still serves |
//! | `body` | answers that are still being sent |
//! | `own` | what each host answers for itself |
//! | `handover` | a planned change of owner |

mod body;
mod delivery;
mod dropped;
mod forward;
mod handover;
mod link;
mod own;
mod process;
mod proof;
mod reach;
mod request;
mod rivals;
mod service;
mod turn;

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
pub use self::turn::Turn;
use crate::app::{App, RequestIds};
use crate::extract::{ExchangeBodies, LargeBatches};
use crate::listener::{self, Stopped};
use crate::options::ServerOptions;
use crate::routing::Site;

/// A request waits so long for an owner, or two leases if that is longer.
const LEAST_PATIENCE: Duration = Duration::from_secs(10);

/// The pause between two looks at an owner that does not serve yet.
const RETRY: Duration = Duration::from_millis(25);

/// Where requests go.
#[derive(Default)]
struct Route {
    turn: Option<Arc<Turn>>,
    /// The last that was known. It may serve on while this host is cut off from the database.
    owner: Option<Arc<Process>>,
    is_stopping: bool,
}

/// The listener's side of a host of a shared store.
pub struct Front {
    member: Arc<Member>,
    options: ServerOptions,
    /// Made once: their document takes a while.
    site: Site<App>,
    secret: Secret,
    links: Links,
    route: watch::Sender<Route>,
    /// When an owner, here or elsewhere, was last known to serve.
    heard: Mutex<Option<Instant>>,
    /// Why none did at the last look.
    trouble: Mutex<String>,
    is_leaving: AtomicBool,
    places: Arc<Pool>,
    bodies: Arc<Pool>,
    exchanges: ExchangeBodies,
    /// For clients whose token this host does not know: they must not use up `bodies`.
    unknown_bodies: Arc<Pool>,
    large_batches: LargeBatches,
    ids: RequestIds,
    warnings: Throttle,
    dropped: std::sync::OnceLock<Arc<dropped::Dropped>>,
}

impl Front {
    /// `secret` is the store's; `roots` vouch for the certificates of other hosts.
    ///
    /// # Errors
    /// TLS cannot be set up.
    pub fn new(
        member: Arc<Member>,
        secret: [u8; 32],
        roots: RootCertStore,
        options: ServerOptions,
    ) -> io::Result<Arc<Self>> {
        let secret = Secret::new(&secret);
        let bytes = |total| Pool::new(total, "bytes for bodies", Some("body-limit"));
        Ok(Arc::new(Self {
            member,
            links: Links::new(secret.clone(), roots, options.max_connections)?,
            secret,
            site: crate::routes::site(&options),
            route: watch::Sender::default(),
            heard: Mutex::default(),
            trouble: Mutex::new("this host is starting".to_owned()),
            is_leaving: AtomicBool::new(false),
            places: Pool::new(
                options.max_connections,
                "connections",
                Some("max-connections"),
            ),
            bodies: bytes(options.body_memory),
            large_batches: LargeBatches::new(&options),
            unknown_bodies: bytes(options.body_limit.saturating_mul(2)),
            exchanges: ExchangeBodies::new(&options),
            ids: RequestIds::new(),
            warnings: Throttle::default(),
            dropped: std::sync::OnceLock::new(),
            options,
        }))
    }

    /// As [`crate::serve`].
    ///
    /// # Errors
    /// The listener is where it may not be, or cannot be used.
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
                self.track_role(),
                self.watch_owner(),
                self.watch_hosts()
            );
        };
        listener::run(listener, &self.options, service, upkeep, shutdown).await
    }

    /// The queue manager, while this host has one that serves.
    #[must_use]
    pub fn backend(&self) -> Option<Backend> {
        self.turn().map(|turn| turn.backend.clone())
    }

    /// Returns the authorities that vouch for other hosts.
    #[must_use]
    pub fn trust(&self) -> &Trust {
        self.links.pool.trust()
    }

    /// Tells load balancers that this host is about to end. It goes on answering.
    pub fn announce_leaving(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
    }

    /// Whether that very process answers at its address.
    pub async fn reaches(&self, host: &HostReport) -> bool {
        self.links.greet(&host.into()).await.is_ok()
    }

    fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    fn turn(&self) -> Option<Arc<Turn>> {
        self.route.borrow().turn.clone()
    }

    fn owner(&self) -> Option<Arc<Process>> {
        self.route.borrow().owner.clone()
    }

    fn other_owner(&self) -> Option<Arc<Process>> {
        self.owner()
            .filter(|owner| owner.nonce != self.member.nonce())
    }

    fn serves(&self) -> bool {
        self.route.borrow().turn.is_some() && self.member.is_confirmed()
    }

    fn patience(&self) -> Duration {
        LEAST_PATIENCE.max(self.member.lease() * 2)
    }

    /// When a request that came at `arrived` has waited enough, unless an owner is heard of.
    fn deadline(&self, arrived: Instant) -> Instant {
        self.heard
            .lock()
            .map_or(arrived, |heard| heard.max(arrived))
            + self.patience()
    }

    /// Resolves at that deadline.
    async fn silence(&self, arrived: Instant) {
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

    /// Looks at the owner once a beat, and at each change.
    async fn watch_owner(&self) {
        let mut route = self.route.subscribe();
        loop {
            let look = async {
                let looks_a_beat = if self.look_at_owner().await.is_some() {
                    1
                } else {
                    4
                };
                self.links.pool.close_unused();
                tokio::time::sleep(self.member.beat() / looks_a_beat).await;
            };
            tokio::select! {
                () = look => {}
                _ = route.changed() => {}
            }
        }
    }

    /// The name of the owner, if it serves.
    async fn look_at_owner(&self) -> Option<String> {
        let found = match self.other_owner() {
            _ if self.serves() => Ok(self.member.identity().name.clone()),
            Some(owner) => self
                .check_owner(&owner)
                .await
                .map(|()| owner.identity.name.clone()),
            None => Err(self.why_unserved()),
        };
        match &found {
            Ok(_) => *self.heard.lock() = Some(Instant::now()),
            Err(why) => self.trouble.lock().clone_from(why),
        }
        found.ok()
    }

    /// Why this host's own routes take no request.
    fn why_unserved(&self) -> String {
        let role = self.member.role().borrow().clone();
        match role {
            Role::Waiting(why) => format!("this host knows of no owner: {why}"),
            Role::Following { owner, .. } => format!("this host follows \"{}\"", owner.name),
            Role::Owning if self.member.is_confirmed() => "the owner is changing".to_owned(),
            Role::Owning => "the database has not confirmed this host as the owner".to_owned(),
        }
    }
}
