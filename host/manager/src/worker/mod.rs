//! A worker runs tasks for a queue manager on another machine, which is called its *owner*. It has
//! no durable state. The protocol is in `host/docs/design/workers.md`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use oncue_core::quantity::format_duration;
use oncue_core::time::Millis;
use oncue_store::memory::MemoryStore;
use tokio::sync::{Notify, watch};

use self::term::Term;
use crate::contract::clock::Clock;
use crate::contract::link::{self, LinkError, Reply};
use crate::contract::random::Random;
use crate::contract::worker::{Offer, Orders};
use crate::contract::worker_protocol::{Join, PROTOCOL, Request, Response};
use crate::queues::channel::Channels;
use crate::queues::in_flight::InFlight;
use crate::queues::{ManagerState, StateParts};
use crate::tasks::TaskHost;

mod term;

/// The timeout of a request to join the host, in milliseconds.
const JOIN_TIMEOUT: Millis = 5_000;

/// The first retry delay, in milliseconds. The delay doubles after each failure, up to
/// `LONGEST_PAUSE`.
const FIRST_PAUSE: Millis = 20;
const LONGEST_PAUSE: Millis = 1_000;

/// The transport between a worker and its host. It delivers a request to the host's
/// `Workers::exchange` and returns the response.
pub trait OwnerLink: Send + Sync + 'static {
    /// Sends a request to the host. Up to two requests may be in flight at once. The caller drops
    /// the future on a timeout.
    fn exchange(&self, request: Bytes) -> Reply<'_>;
}

/// The state of a worker's connection to its host.
#[derive(Clone, Debug)]
pub enum JoinState {
    /// The worker is asking to join.
    Joining,
    Joined {
        manager: String,
    },
    /// The last attempt to join has failed, and will be repeated.
    Failed(LinkError),
    Left,
}

/// A handle to a worker. Clones refer to the same worker.
#[derive(Clone)]
pub struct Worker {
    host: Arc<dyn TaskHost>,
    link: Arc<dyn OwnerLink>,
    /// A dummy `ManagerState`, needed only to construct a `TaskSession`. It has an empty store and
    /// no scheduler.
    shared: Arc<ManagerState>,
    offer: watch::Sender<Offer>,
    orders: watch::Sender<Orders>,
    join_state: watch::Sender<JoinState>,
    cut_off: Arc<Notify>,
}

impl Worker {
    /// Creates a worker. Call [`Self::run`] to connect it to its queue manager.
    #[must_use]
    pub fn new(
        mut offer: Offer,
        host: Arc<dyn TaskHost>,
        link: Arc<dyn OwnerLink>,
        clock: Arc<dyn Clock>,
        random: Random,
    ) -> Self {
        offer.instances = offer.instances.or(host.instances());
        let shared = ManagerState::new(StateParts {
            is_volatile: false,
            store: Arc::new(MemoryStore::new(0, 0)),
            member: None,
            clock,
            random,
            name: offer.name.to_string(),
            in_flight: InFlight::none(),
            channels: Channels::over(None),
            databases: None,
            record_bytes: 0,
            tracer: None,
            probe: None,
            workers: host.workers(),
            begins_in: host.begins_in(),
        });
        Self {
            host,
            link,
            shared,
            offer: watch::Sender::new(offer),
            orders: watch::Sender::default(),
            join_state: watch::Sender::new(JoinState::Joining),
            cut_off: Arc::default(),
        }
    }

    /// Reports to the host that a component is loaded, or why it could not be loaded.
    pub fn set_component(&self, digest: String, result: Result<(), String>) {
        self.offer
            .send_modify(|offer| drop(offer.components.insert(digest, result)));
    }

    /// Reports to the host that a component was unloaded.
    pub fn remove_component(&self, digest: &str) {
        self.offer
            .send_if_modified(|offer| offer.components.remove(digest).is_some());
    }

    /// Subscribes to the host's commands: which components to load, and whether the worker is
    /// drained.
    #[must_use]
    pub fn orders(&self) -> watch::Receiver<Orders> {
        self.orders.subscribe()
    }

    /// Subscribes to the state of the connection.
    #[must_use]
    pub fn join_state(&self) -> watch::Receiver<JoinState> {
        self.join_state.subscribe()
    }

    /// Stops accepting tasks. [`Self::run`] returns once the running tasks have finished their
    /// current unit of work.
    pub fn leave(&self) {
        self.offer.send_modify(|offer| offer.is_leaving = true);
    }

    /// Disconnects from the host without waiting for running handler calls. The host is notified,
    /// so that it does not assume that one of their messages crashed the worker.
    pub fn cut_off(&self) {
        self.leave();
        self.cut_off.notify_one();
    }

    /// Connects to the host and runs the tasks that it assigns, reconnecting whenever the session
    /// is lost. Returns once the worker has been asked to leave and has disconnected.
    ///
    /// Dropping the future stops the tasks.
    pub async fn run(&self) {
        let incarnation = self.shared.random.secret() as u64;
        let (mut term, mut failures) = (0, 0);
        while !self.offer.borrow().is_leaving {
            let sent = self.shared.clock.ran();
            match self.join(incarnation, term).await {
                Ok(Response::Joined {
                    seat,
                    manager,
                    timeout,
                }) => {
                    self.join_state.send_replace(JoinState::Joined { manager });
                    let why = tokio::select! {
                        biased;
                        why = Term::new(self, seat, timeout, sent).run() => why,
                        () = self.cut_off.notified() => {
                            // A new join ends the previous session. If it does not arrive, the
                            // owner's timeout does so.
                            let _ = self.join(incarnation, term + 1).await;
                            break;
                        }
                    };
                    if self.offer.borrow().is_leaving {
                        break;
                    }
                    tracing::warn!(%why, "the worker's session with the host ended; its tasks were \
                         stopped, and the worker will join the host again");
                    self.join_state.send_replace(JoinState::Joining);
                    term += 1;
                    if self.shared.clock.ran() > sent + LONGEST_PAUSE {
                        failures = 0;
                    }
                }
                Ok(_) => term += 1,
                Err(error) => drop(self.join_state.send_replace(JoinState::Failed(error))),
            }
            self.shared
                .clock
                .sleep(Duration::from_millis(self.pause(failures)))
                .await;
            failures = failures.saturating_add(1);
        }
        self.join_state.send_replace(JoinState::Left);
    }

    async fn join(&self, incarnation: u64, term: u64) -> Result<Response, LinkError> {
        let offer = self.offer.borrow().clone();
        let join = Request::Join(Join {
            protocol: PROTOCOL,
            incarnation,
            term,
            offer,
        });
        self.exchange(join, JOIN_TIMEOUT).await
    }

    /// Returns the retry delay after `failures` earlier failures, with jitter so that workers do
    /// not retry together.
    fn pause(&self, failures: u32) -> Millis {
        let most = FIRST_PAUSE
            .saturating_mul(2_u64.saturating_pow(failures))
            .min(LONGEST_PAUSE);
        self.shared.random.fork().u64(most / 2..=most)
    }

    async fn exchange(&self, request: Request, limit: Millis) -> Result<Response, LinkError> {
        let bytes =
            link::encode(&request).map_err(|error| LinkError::NotSent(error.to_string()))?;
        let reply = self.link.exchange(bytes);
        let Some(reply) = self
            .shared
            .clock
            .timeout(Duration::from_millis(limit), reply)
            .await
        else {
            return Err(LinkError::Unanswered(format!(
                "no response within {}",
                format_duration(limit)
            )));
        };
        link::decode(&reply?).map_err(|error| LinkError::Unanswered(error.to_string()))
    }
}
