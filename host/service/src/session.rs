//! One principal's access to the service, and the steps that every operation goes through.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use oncue_access::audit::{Entry, InProgress};
use oncue_access::identity::{Identity, LOCAL, Right};
use oncue_access::quota::{Holder, Share};
use oncue_access::{Principal, WaitingCaller};
use oncue_core::code::Code;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_manager::contract::status::VisibleQueues;
use oncue_manager::{ApiError, Handle};

use crate::blocking::run_blocking;
use crate::error::Result;
use crate::journal::{Journal, Record};
use crate::limits::Limits;
use crate::need::{Need, Scope, printable};
use crate::operation::{AtHome, Effect, Operation};
use crate::redaction::errors;
use crate::service::{Config, Service};

/// One caller's access to the service, limited by that caller's rights. The operations are in
/// [`crate::operations`].
#[derive(Clone)]
pub struct Session {
    pub(crate) service: Service,
    pub(crate) principal: Principal,
    pub(crate) address: Option<IpAddr>,
    pub(crate) journal: Option<Journal>,
}

/// The host, queue, message or other object that an operation acts on. It is used for the
/// permission check and the audit entry.
#[derive(Clone, Copy)]
#[allow(
    clippy::enum_variant_names,
    reason = "the operations import the variants unqualified"
)]
pub(crate) enum Subject<'a> {
    OnHost,
    OnQueue(&'a QueueName),
    OnMessage(&'a QueueName, MessageId),
    /// An object other than a queue or message, identified by its name.
    OnObject(&'a str),
}

impl Subject<'_> {
    /// Returns the audit record of an action on this subject.
    fn record(self, action: &str, error: Option<&ApiError>) -> Record {
        let object = match self {
            Self::OnHost => "",
            Self::OnQueue(queue) | Self::OnMessage(queue, _) => queue.as_str(),
            Self::OnObject(name) => name,
        };
        let mut record = Record::of_result(action, &printable(object), error);
        if let Self::OnMessage(_, id) = self {
            record.entry.message = Some(id.to_string());
        }
        record
    }
}

impl Session {
    /// Returns the caller's identity, so that a front end can offer only the actions that the
    /// caller may perform.
    #[inline]
    pub fn identity(&self) -> &Identity {
        &self.principal.identity
    }

    /// Returns the CSRF token of the caller's console session, if it has one.
    pub fn csrf(&self) -> Option<&str> {
        self.principal.csrf.as_deref()
    }

    /// Returns the key that identifies this client in the per-client limits on concurrent requests
    /// and memory. All anonymous clients share one key.
    #[inline]
    pub fn holder(&self) -> Holder {
        self.name().map(Holder::named).unwrap_or_default()
    }

    /// Returns the service-wide limits on concurrent requests, memory and threads, which all
    /// clients share.
    #[inline]
    pub fn limits(&self) -> &Limits {
        self.service.limits()
    }

    /// Returns the manager's current time.
    pub fn now(&self) -> Timestamp {
        self.service.now()
    }

    /// Sets the object name, such as a queue or exchange name, for this request's audit entry.
    ///
    /// Call this if the name comes from the request body. Otherwise the entry would lack the name
    /// if the request failed early.
    pub fn name_object(&self, name: &str) {
        if let Some(journal) = &self.journal {
            journal.lock().object = printable(name);
        }
    }

    /// Acquires a permit for a long-running request, such as an event stream.
    ///
    /// # Errors
    /// Returns `too-many-requests` if no permit is available.
    pub fn waiter(&self) -> Result<Waiter> {
        Ok(Waiter {
            _permit: self.limits().waiting.take_one(self.holder())?,
            caller: self.waiting_caller(),
            service: self.service.clone(),
        })
    }

    /// Checks that the client's credentials are still valid. Call this after waiting for a request
    /// body or a lock, because they may have changed in the meantime.
    ///
    /// # Errors
    /// Returns `not-authorized` if the token or console session is no longer valid. Returns
    /// `timed-out` if the token's rights have changed; that code is used because it makes clients
    /// retry.
    pub fn check_credentials(&self) -> Result<()> {
        if self.name().is_none() {
            return Ok(());
        }
        let caller = self.waiting_caller();
        if !caller.is_valid() {
            return Err(WaitingCaller::error());
        }
        if caller.was_altered() {
            let detail = "the access token's rights changed while the request was in progress, so \
                the request had no effect; repeat the request";
            return Err(ApiError::new(Code::TimedOut, detail));
        }
        Ok(())
    }

    /// Removes the details that the client may not see from `error`.
    ///
    /// For example, this drops "did you mean" suggestions of hidden objects. It also masks the name
    /// of a hidden queue that rejected a put, such as an internal transmission queue.
    #[cold]
    pub(crate) fn redact(&self, mut error: ApiError) -> ApiError {
        let identity = self.identity();
        if let Some(advice) = error.advice.take() {
            error.message = ApiError::new(error.code, errors::advice(identity, &advice)).message;
        }
        if !identity.may(Right::Observe) {
            // The owner of a private queue may get from it without a grant.
            errors::restrict(&mut error, |it| {
                identity.sees(it) || self.may_receive_on(it)
            });
        }
        error
    }

    #[inline]
    pub(crate) fn handle(&self) -> &Handle {
        &self.service.0.handle
    }

    pub(crate) fn config(&self) -> &Config {
        &self.service.0.config
    }

    pub(crate) fn waiting_caller(&self) -> WaitingCaller {
        WaitingCaller::new(&self.config().access, &self.principal)
    }

    /// Returns the caller's name, unless it is anonymous.
    fn name(&self) -> Option<&str> {
        Some(self.identity().name.as_str()).filter(|name| !name.is_empty())
    }

    /// Returns the name to record in the `put-by` field of the caller's messages, or `None` on a
    /// host without tokens.
    pub(crate) fn putter(&self) -> Option<String> {
        self.name().filter(|name| *name != LOCAL).map(str::to_owned)
    }

    /// Returns a filter that selects the queues that the caller is allowed to see.
    pub(crate) fn visible(&self) -> VisibleQueues {
        let identity = Arc::clone(&self.principal.identity);
        VisibleQueues::by(move |queue| identity.sees(queue))
    }

    /// Returns the queues on which the caller has a right.
    pub(crate) fn queues_with(&self, right: Right) -> VisibleQueues {
        let identity = Arc::clone(&self.principal.identity);
        VisibleQueues::by(move |queue| identity.may_on(right, queue))
    }

    /// Checks that the caller has `right` on `queue`. Use it when an operation needs a right beyond
    /// the one in its access rule.
    pub(crate) fn require(&self, right: Right, queue: &QueueName) -> Result<()> {
        let checked = Need::OnQueue(right).check(self.identity(), Scope::Queue(queue));
        checked.or_else(|error| self.unless_private(right, queue, error))
    }

    /// Returns `Ok` if the client has `right` implicitly because `queue` is its own private queue.
    /// Otherwise returns `error`, the result of the regular permission check.
    ///
    /// A private queue is an exclusive queue with a server-generated name. Its owner always has the
    /// `put`, `get` and `define` rights on it.
    #[cold]
    fn unless_private(&self, right: Right, queue: &QueueName, error: ApiError) -> Result<()> {
        let is_own = |name| self.handle().declared().is_private_to(queue, name);
        match right {
            Right::Put | Right::Get | Right::Define if self.name().is_some_and(is_own) => Ok(()),
            _ => Err(error),
        }
    }

    /// Returns whether the caller may read the messages on a queue, either through its rights or
    /// because the queue is one of its private (exclusive, server-named) queues.
    pub(crate) fn may_receive_on(&self, queue: &QueueName) -> bool {
        self.may_read(queue) || self.require(Right::Get, queue).is_ok()
    }

    /// Returns whether moving messages out of `queue` would let the client process them in a way
    /// that it cannot now.
    ///
    /// Two rights count: `work` (running a queue's tasks) and `bind` (choosing its handler).
    /// `has_there(right)` must return whether the client has `right` on the destination.
    pub(crate) fn gains_processing(
        &self,
        queue: &QueueName,
        has_there: impl Fn(Right) -> bool,
    ) -> bool {
        let gains = |right| has_there(right) && !self.identity().may_on(right, queue);
        gains(Right::Work) || gains(Right::Bind)
    }

    /// Checks that the client has the `get` or `browse` right on `queue`.
    ///
    /// Call this before a change that sends the queue's dead letters to a destination that the
    /// client can read. Otherwise a client with only the `define` right could read the queue's
    /// messages by redirecting them.
    pub(crate) fn require_read_to_divert(&self, queue: &QueueName) -> Result<()> {
        if self.may_read(queue) {
            return Ok(());
        }
        let text = format!(
            "token \"{token}\" lacks the right \"get\" or \"browse\" on queue \"{queue}\". With \
             this backout queue or dead-letter exchange, the token could read the queue's failed \
             messages. Ask an administrator to make the change, or to grant one of these rights",
            token = self.identity().name
        );
        Err(ApiError::new(Code::NotPermitted, text))
    }

    /// Checks that the client has `right` on all queues. Use this for rights beyond the one that is
    /// checked when the operation starts.
    pub(crate) fn require_everywhere(&self, right: Right) -> Result<()> {
        Need::Everywhere(right).check(self.identity(), Scope::Unnamed)
    }

    /// Checks that the caller has the right that the operation needs on `subject`.
    #[inline]
    pub(crate) fn authorize(&self, operation: Operation, subject: Subject<'_>) -> Result<()> {
        let need = operation.need();
        if self.name().is_none() && need != Need::Nothing {
            return Err(ApiError::new(
                Code::NotAuthorized,
                "the request has no token",
            ));
        }
        let scope = match subject {
            Subject::OnQueue(queue) | Subject::OnMessage(queue, _) => Scope::Queue(queue),
            // Without a queue, only the right on all queues will do.
            Subject::OnHost => Scope::Invalid(""),
            Subject::OnObject(name) => Scope::Invalid(name),
        };
        let checked = need.check(self.identity(), scope);
        checked.or_else(|error| match (need, scope) {
            (Need::OnQueue(right), Scope::Queue(queue)) => self.unless_private(right, queue, error),
            _ => Err(error),
        })
    }

    /// Authorises an operation, runs `work`, records the outcome and redacts the error.
    pub(crate) async fn perform<T>(
        &self,
        operation: Operation,
        subject: Subject<'_>,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.perform_with(operation, subject, work, |_, _| {}).await
    }

    /// Runs an operation like [`Self::perform`], and calls `describe` to add details of the result
    /// to the audit entry.
    pub(crate) async fn perform_with<T>(
        &self,
        operation: Operation,
        subject: Subject<'_>,
        work: impl Future<Output = Result<T>>,
        describe: impl FnOnce(&T, &mut Entry),
    ) -> Result<T> {
        let admitted = self
            .authorize(operation, subject)
            .and_then(|()| match subject {
                Subject::OnQueue(queue) | Subject::OnMessage(queue, _)
                    if operation.at_home() == AtHome::Refuse =>
                {
                    self.handle().homes().check_held_here(queue)
                }
                _ => Ok(()),
            });
        let in_progress = match operation.action() {
            Some(action) if admitted.is_ok() && operation.effect() != Effect::Read => {
                self.mark_in_progress(action, subject)
            }
            _ => None,
        };
        let result = match admitted {
            Ok(()) => {
                self.note_changing(operation, true);
                work.await
            }
            Err(error) => Err(error),
        };
        self.note_changing(operation, false);
        if let Some(action) = operation.action() {
            let mut record = subject.record(action, result.as_ref().err());
            record.in_progress = in_progress;
            if let Ok(value) = &result {
                describe(value, &mut record.entry);
            }
            match &self.journal {
                Some(journal) => journal.lock().performed.push(record),
                None => {
                    let is_change = record.took_effect() && operation.effect() != Effect::Read;
                    self.write(record);
                    if is_change {
                        self.sync_audit().await;
                    }
                }
            }
        }
        result.map_err(|error| self.redact(error))
    }

    /// Writes a marker to disk before a change starts, so that the change is audited even if the
    /// host is killed partway through.
    #[cold]
    fn mark_in_progress(&self, action: &str, subject: Subject<'_>) -> Option<InProgress> {
        let audit = self.config().audit.as_ref()?;
        let entry = subject.record(action, None).entry;
        Some(audit.begin(&entry.by(self.name(), self.address)))
    }

    /// Records whether `operation` is currently making a change. If the request is cancelled
    /// meanwhile, this flag causes an audit entry to be written anyway. Does nothing for read-only
    /// or unaudited operations.
    fn note_changing(&self, operation: Operation, is_changing: bool) {
        if let Some(journal) = &self.journal
            && operation.action().is_some()
            && operation.effect() != Effect::Read
        {
            journal.lock().is_changing = is_changing;
        }
    }

    /// Runs a read of the store on a thread that may block.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Handle) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let handle = self.handle().clone();
        run_blocking(move || read(&handle)).await?
    }

    /// Runs `read`, a scan of many messages, on a blocking thread. Scans share one concurrency
    /// limit with the parsing and encoding of large bodies.
    pub(crate) async fn scanning<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Handle) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let handle = self.handle().clone();
        self.limits()
            .on_a_thread(self.holder(), move || read(&handle))
            .await?
    }

    /// Updates the dead-letter counts of one queue, or of all queues. On failure the previous
    /// counts are kept, so that queues can still be listed while the store has problems.
    pub(crate) async fn recount(&self, queue: Option<&QueueName>) {
        let holders = self.handle().dead_letters().uncounted_holders(queue);
        if !holders.is_empty()
            && let Err(error) = self.blocking(|it| it.dead_letters().count(holders)).await
        {
            tracing::debug!(
                "could not count the dead letters ({error}); the previous counts are \
                shown"
            );
        }
    }

    /// Awaits a long-running future, but returns an error early if the host stops.
    pub(crate) async fn unless_stopping<T>(
        &self,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        tokio::select! {
            biased;
            result = work => result,
            () = self.service.stopped() => {
                Err(ApiError::new(Code::Draining, "this host is stopping; try again"))
            }
        }
    }

    /// Waits until the audit entries written so far are on disk. A failure is only logged, because
    /// the audited change has already been made.
    ///
    /// The future is boxed so that it does not increase the size of the futures for puts and gets.
    #[cold]
    pub fn sync_audit(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let audit = self.config().audit.clone();
        Box::pin(async move {
            // A disk that is known to hang would only delay the response.
            let Some(audit) = audit.filter(|it| it.hang().is_none()) else {
                return;
            };
            if let Err(error) = audit.wait_for_sync().await {
                tracing::error!("the audit log cannot be synced: {error}");
            }
        })
    }

    pub(crate) fn write(&self, record: Record) {
        record.write(&self.service, self.name(), self.address);
    }
}

/// A permit for a long-running request, such as a waiting get or an event stream. It is released on
/// drop.
pub struct Waiter {
    _permit: Share,
    caller: WaitingCaller,
    service: Service,
}

impl Waiter {
    /// Resolves when the waiting request must end because the host is stopping.
    ///
    /// # Errors
    /// Returns `not-authorized` if the caller's credentials become invalid first.
    pub async fn interrupted(&self) -> Result<()> {
        tokio::select! {
            biased;
            () = self.service.stopped() => Ok(()),
            () = self.caller.lost() => Err(WaitingCaller::error()),
        }
    }
}
