//! What all sessions of one queue manager share, and the manager's lifecycle as front ends see it.

use std::collections::BTreeSet;
use std::sync::{Arc, Once};

use oncue_access::Access;
use oncue_access::audit::{Audit, DONE, new_entry};
use oncue_access::identity::{ExchangeRight, PLUGINS_DIRECTORY};
use oncue_access::throttle::IdentityThrottle;
use oncue_core::alarm::Alarm;
use oncue_core::exchange::ExchangeName;
use oncue_core::time::Timestamp;
use oncue_manager::Handle;
use oncue_manager::api::QueueFlow;
use oncue_manager::contract::routing::SubscriberCheck;
use oncue_manager::contract::status::HostEvent;
use oncue_manager::contract::time::ClockStep;
use oncue_manager::contract::worker::MAX_WORKERS;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;

use crate::connections::Registry;
use crate::doctor::Doctor;
use crate::entrance::WorkerAssets;
use crate::homes::HomeLink;
use crate::key_reuse::KeyReuse;
use crate::limits::{Bounds, Limits};

/// The burst size of the per-client rate limit on audit entries for failed write requests.
const FAILED_CHANGES_BURST: usize = 100;

/// The burst size of the per-token rate limit on worker connections. It is large enough for every
/// worker to connect twice.
const JOINS_BURST: usize = 2 * MAX_WORKERS;

/// An opaque handle to a queue manager. A front end can only pass it to [`Service::new`], so it
/// cannot bypass authorisation.
#[derive(Clone)]
pub struct Backend(Handle);

impl From<Handle> for Backend {
    fn from(handle: Handle) -> Self {
        Self(handle)
    }
}

impl From<Backend> for Handle {
    fn from(backend: Backend) -> Self {
        backend.0
    }
}

/// The configuration and dependencies of a [`Service`], other than its queue manager.
pub struct Config {
    /// The tokens and the console's sessions.
    pub access: Access,
    /// The audit log, if one is kept.
    pub audit: Option<Audit>,
    /// The limits on concurrent requests, memory and queues.
    pub bounds: Bounds,
    /// Provides the plugin files and secrets that are sent to workers.
    pub supplies: Option<WorkerAssets>,
    /// Runs diagnostic checks on the host's machine, if available.
    pub doctor: Option<Doctor>,
    /// Forwards a put to the queue manager that stores the queue's messages.
    pub home_link: Arc<dyn HomeLink>,
}

/// The authorised and audited interface to one queue manager, shared by all front ends. Cheap to
/// clone.
#[derive(Clone)]
pub struct Service(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) handle: Handle,
    pub(crate) config: Config,
    limits: Limits,
    /// Limits how often each client's failed write requests are audited. It applies only to
    /// failures that the client caused.
    pub(crate) failed_changes: IdentityThrottle,
    pub(crate) joins: Arc<IdentityThrottle>,
    pub(crate) key_reuse: KeyReuse,
    pub(crate) connections: Registry,
    /// Ensures that the manager starts serving workers once, when the first worker request arrives.
    pub(crate) serving_workers: Once,
    draining: watch::Sender<bool>,
    stopping: watch::Sender<bool>,
}

/// Returns a callback that checks whether the named token may neither publish to an exchange nor
/// define it.
///
/// Queues declared by such a token drop messages instead of applying back pressure to the
/// exchange's publishers.
fn subscriber_check(access: Access) -> SubscriberCheck {
    // A revoked token is no longer listed, and yields `false`. Otherwise replacing an
    // administrator's token would make its queues start dropping messages.
    Box::new(move |name: &str, exchange: &ExchangeName| {
        let tokens = access.tokens().map(|(_, all)| all).unwrap_or_default();
        let mut named = tokens.iter().filter(|it| it.identity.name == name);
        named.any(|it| {
            !it.identity
                .may_on_exchange(ExchangeRight::Publish, exchange)
                && !it.identity.may_on_exchange(ExchangeRight::Define, exchange)
        })
    })
}

impl Service {
    /// Creates the service of a queue manager.
    pub fn new(backend: Backend, config: Config) -> Self {
        let check = subscriber_check(config.access.clone());
        backend.0.exchanges().set_subscriber_check(check);
        Self(Arc::new(Shared {
            connections: Registry::new(backend.0.now()),
            handle: backend.0,
            limits: Limits::new(config.bounds, config.access.overload()),
            config,
            failed_changes: IdentityThrottle::new(FAILED_CHANGES_BURST),
            joins: Arc::new(IdentityThrottle::new(JOINS_BURST)),
            key_reuse: KeyReuse::default(),
            serving_workers: Once::new(),
            draining: watch::Sender::new(false),
            stopping: watch::Sender::new(false),
        }))
    }

    /// Returns the limits that all front ends share.
    #[inline]
    pub fn limits(&self) -> &Limits {
        &self.0.limits
    }

    /// Returns whether any queue is assigned to a specific queue manager by its `home` attribute.
    /// If so, requests may have to be forwarded to that manager.
    #[inline]
    pub fn has_homes(&self) -> bool {
        self.0.handle.homes().in_use()
    }

    #[must_use]
    pub fn manager_name(&self) -> &str {
        self.0.handle.manager_name()
    }

    /// Records that this manager has executed a request that another manager forwarded to it.
    pub fn note_forwarded_request(&self) {
        self.0.handle.homes().note_forwarded_request();
    }

    /// Returns the id of the store, which changes at a restore or a repair.
    #[must_use]
    pub fn store_origin(&self) -> u32 {
        self.0.handle.homes().store_origin()
    }

    /// Returns the manager's current time.
    pub fn now(&self) -> Timestamp {
        self.0.handle.now()
    }

    /// Returns the counters of all queues and the most recent jump of the system clock, for a
    /// background sampler. The result is not filtered by rights, so the sampler must hide queues
    /// that a caller may not see.
    pub fn sample_flows(&self) -> (Vec<QueueFlow>, Option<ClockStep>) {
        (
            self.0.handle.queues().flows(),
            self.0.handle.last_clock_step(),
        )
    }

    /// Returns the names of the machines that are drained.
    pub fn drained(&self) -> watch::Receiver<BTreeSet<String>> {
        self.0.handle.workers().drained()
    }

    /// Stops starting new tasks, and waits for the running tasks to finish.
    pub async fn finish_tasks(&self) {
        self.0.handle.finish_tasks().await;
    }

    /// Makes the manager refuse new work.
    pub fn drain(&self) {
        self.0.handle.drain();
        self.0.draining.send_replace(true);
    }

    /// Resolves once [`Self::drain`] has been called.
    pub(crate) async fn draining(&self) {
        // The sender lives in `self`, so the wait cannot fail.
        let _ = self.0.draining.subscribe().wait_for(|it| *it).await;
    }

    /// Interrupts all waiting operations, such as waiting get requests and event streams.
    pub fn stop(&self) {
        self.0.stopping.send_replace(true);
    }

    /// Resolves once [`Self::stop`] has been called.
    pub async fn stopped(&self) {
        // The sender lives in `self`, so the wait cannot fail.
        let _ = self.0.stopping.subscribe().wait_for(|it| *it).await;
    }

    /// Reports that a put has waited for `millis` before reaching this service, so that its
    /// idempotency key may have expired.
    pub fn report_put_wait(&self, millis: u64) {
        self.0.handle.alarms().report_put_wait(millis);
    }

    /// Raises `alarm` for a fault of the host, such as an unreadable tokens file, or clears it if
    /// `fault` is `None`. Returns whether the queue manager received the report.
    pub async fn report_fault(&self, alarm: Alarm, fault: Option<String>) -> bool {
        let alarms = self.0.handle.alarms();
        alarms.report_fault(alarm, fault).await.is_ok()
    }

    /// Writes an audit entry whenever a file in the plugins directory changes a plugin. Runs until
    /// the queue manager stops.
    pub async fn audit_plugin_files(&self) {
        let Some(audit) = &self.0.config.audit else {
            return;
        };
        let mut events = self.0.handle.events();
        loop {
            match events.recv().await {
                Ok(HostEvent::Plugin {
                    name,
                    state,
                    digest,
                    ..
                }) => {
                    let mut entry = new_entry(&format!("plugin-{state}"), &name, DONE);
                    entry.digest = digest;
                    audit.note(&entry.by(Some(PLUGINS_DIRECTORY), None));
                }
                Ok(_) => {}
                Err(RecvError::Lagged(missed)) => {
                    audit.note_host("events-missed", &missed.to_string())
                }
                Err(RecvError::Closed) => return,
            }
        }
    }
}
