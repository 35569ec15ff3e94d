//! Decides which operations go to a queue's home when that is another manager. The caller's rights
//! are checked here; the home sees only the channel's token.

use std::pin::Pin;
use std::time::Duration;

use oncue_access::identity::Right;
use oncue_core::code::Code;
use oncue_core::definition::ChannelAttributes;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::unit_of_work::{LeaseToken, PutAnswer};
use oncue_manager::ApiError;
use oncue_manager::api::{ForwardKind, ForwardReporter, Repeatable};
use oncue_manager::contract::port::PutRequest;

use crate::error::Result;
use crate::operation::{AtHome, Effect, Operation};
use crate::redaction::errors;
use crate::session::{Session, Subject};

/// The grace period for forwarded get requests when this queue manager shuts down.
///
/// The period must be long enough for a get to return a message that it has already leased, because
/// an abandoned lease counts as a failed attempt. It must also be short, because gets that are
/// still waiting delay the handover of the store to another host.
const DRAIN_GRACE: Duration = Duration::from_secs(1);

/// The remote queue manager that stores a queue's messages (its home), to which a request is
/// forwarded.
pub struct Home {
    /// The queue that the request is about.
    pub queue: QueueName,
    /// The name of the queue manager that stores the queue's messages.
    pub manager: ManagerName,
    /// The name of the local queue manager, which forwards the request.
    pub own_name: String,
    /// The attributes of the channel to the queue manager that stores the queue, or an error
    /// message that explains why no channel is available.
    pub channel: Result<ChannelAttributes, String>,
    /// Tells that channel whether the request got through.
    pub reporter: ForwardReporter,
    /// Whether the remote queue manager may accept this put only as a retry of an earlier,
    /// successful put.
    ///
    /// This is set when puts to the queue are disabled locally. A retry must still succeed, and
    /// only the remote manager can recognize one.
    pub is_repeat_only: bool,
    /// Whether the client may see the detailed error if forwarding to the remote queue manager
    /// fails. The details can reveal network addresses and the name of a secret.
    pub shows_cause: bool,
}

impl Home {
    /// Hides details that the caller may not see in the error from a forwarded request.
    ///
    /// The remote queue manager cannot do this itself. It sees only the access token of the channel
    /// between the two managers, which may have more rights than the caller.
    #[must_use]
    pub fn redact(&self, mut error: ApiError) -> ApiError {
        if !self.shows_cause {
            errors::restrict(&mut error, |queue| *queue == self.queue);
        }
        error
    }
}

/// Forwards a put to the queue manager that stores the queue's messages.
pub trait HomeLink: Send + Sync {
    /// Sends the put at most once, and returns the remote queue manager's response.
    fn put(
        &self,
        home: Home,
        put: PutRequest,
    ) -> Pin<Box<dyn Future<Output = Result<PutAnswer>> + Send + '_>>;
}

impl Session {
    /// Returns the remote queue manager that must handle a request on `queue`, or `None` to handle
    /// it locally.
    ///
    /// If the request acts on a lease, pass its token as `lease`. A lease that this manager holds
    /// is handled locally.
    ///
    /// # Errors
    /// - `not-permitted` if the client may not perform `operation`.
    /// - `home-elsewhere` if the queue is remote and this kind of operation cannot be forwarded.
    pub async fn route(
        &self,
        operation: Operation,
        queue: &QueueName,
        lease: Option<LeaseToken>,
    ) -> Result<Option<Home>> {
        if operation.at_home() != AtHome::Forward {
            return self.route_locally(operation, queue).map(|()| None);
        }
        self.authorize(operation, Subject::OnQueue(queue))?;
        let Some(mut home) = self.home_of(queue) else {
            return Ok(None);
        };
        let handle = self.handle();
        // A get that is disabled here is refused here.
        let is_disabled = operation.effect() == Effect::Get
            && handle
                .homes()
                .queue_with_home(queue)
                .is_some_and(|it| !it.get);
        if is_disabled {
            return Ok(None);
        }
        if let Some(lease) = lease {
            if handle.leases().holds(queue, lease).await {
                return Ok(None);
            }
            self.require(Right::Get, queue)?;
        }
        match operation.effect() {
            Effect::Get => home.reporter.track(queue, ForwardKind::Get),
            _ if operation == Operation::AckLease => home.reporter.track(queue, ForwardKind::Ack),
            Effect::Settle => home.reporter.track(queue, ForwardKind::Lease),
            _ => {}
        }
        Ok(Some(home))
    }

    /// Checks that the local queue manager can perform `operation` on `queue`. Protocol servers
    /// that cannot forward requests use this instead of [`Self::route`].
    ///
    /// # Errors
    /// Returns `not-permitted`, or `home-elsewhere` if another queue manager stores the queue's
    /// messages.
    pub fn route_locally(&self, operation: Operation, queue: &QueueName) -> Result<()> {
        if matches!(operation.at_home(), AtHome::Local | AtHome::Consult) {
            return Ok(());
        }
        self.authorize(operation, Subject::OnQueue(queue))?;
        self.handle().homes().check_held_here(queue)
    }

    /// Returns the remote queue manager that must handle a put to `queue`, or `None` to handle it
    /// locally. Call this only after the request body has arrived, because the queue can move
    /// during the upload.
    ///
    /// `has_key` says whether the put has an idempotency key. `repeatable` says whether an earlier
    /// attempt may have succeeded.
    ///
    /// # Errors
    /// - `not-permitted` if the client may not put to `queue`.
    /// - `commit-unknown` if an earlier attempt may have succeeded and the put has no key.
    ///   Forwarding it again could create a duplicate.
    pub async fn route_put(
        &self,
        queue: &QueueName,
        has_key: bool,
        repeatable: Option<Repeatable>,
    ) -> Result<Option<Home>> {
        self.authorize(Operation::PutMessage, Subject::OnQueue(queue))?;
        let handle = self.handle();
        if handle.homes().elsewhere(queue).is_none() {
            handle
                .homes()
                .wait_for_switch(std::slice::from_ref(queue))
                .await;
        }
        let own = handle.homes().queue_with_home(queue);
        let Some((mut home, own)) = self.home_of(queue).zip(own) else {
            return Ok(None);
        };
        if !has_key && repeatable.is_some_and(|it| it.in_doubt_for.is_some()) {
            let home = home.manager;
            let detail = format!(
                "the put may or may not have succeeded. The store moved to another host during the \
                 request. The message may already have reached queue manager \"{home}\". Check the \
                 queue there before you retry"
            );
            return Err(ApiError::new(Code::CommitUnknown, detail));
        }
        if has_key {
            handle.homes().note_keyed_forward(queue, &own);
        }
        // A put that is disabled here is refused here, unless it may be a retry.
        home.is_repeat_only = !own.put;
        if own.put {
            home.reporter.track(queue, ForwardKind::Put);
        }
        Ok((own.put || has_key).then_some(home))
    }

    /// Waits for the result of a get request that was forwarded to another queue manager. Returns
    /// `None` if this host stops or drains first.
    ///
    /// # Errors
    /// Returns `too-many-requests`, or `not-authorized` if the caller's credentials become invalid
    /// while it waits.
    pub async fn wait_at_home<T>(&self, get: impl Future<Output = T>) -> Result<Option<T>> {
        // Two permits: at the home all callers share the channel's, and one must not use them up.
        let (waiter, _second) = (self.waiter()?, self.waiter()?);
        let drained = async {
            self.service.draining().await;
            tokio::time::sleep(DRAIN_GRACE).await;
        };
        tokio::select! {
            biased;
            answer = get => Ok(Some(answer)),
            interrupted = waiter.interrupted() => interrupted.map(|()| None),
            () = drained => Ok(None),
        }
    }

    /// Returns the name by which other queue managers address `queue`. For example, the local queue
    /// `replies` on the manager `east` becomes `replies@east`.
    ///
    /// The name is unchanged if it already includes a manager, or if the queue's definition names
    /// the manager that stores it (the `home` attribute).
    pub fn name_abroad(&self, queue: &QueueName) -> QueueName {
        self.handle().homes().remote_name(queue)
    }

    pub(crate) fn home_of(&self, queue: &QueueName) -> Option<Home> {
        let handle = self.handle();
        let manager = handle.homes().elsewhere(queue)?;
        Some(Home {
            queue: queue.clone(),
            own_name: handle.manager_name().to_owned(),
            channel: handle.homes().channel_to(&manager),
            reporter: handle.homes().reporter_for(&manager),
            manager,
            is_repeat_only: false,
            shows_cause: self.identity().may(Right::Observe),
        })
    }
}
