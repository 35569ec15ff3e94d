//! The shared state of queues that clients declare, and the hooks through which publishers and
//! consumers apply a declaration's rules.
//!
//! Nothing here waits for the disk. Work that needs a commit of its own, such as dropping messages
//! or deleting a queue, is left to the scheduler.

mod admission;
mod backlog;
mod body_sizes;
mod dead_letter_limits;
mod dead_lettering;
mod deletion_cause;
mod drop_log;
mod guarded_runs;
mod length;
mod losses;
mod outdated;
mod overdue;
mod quorum;
mod redrive;
mod restored;
mod saved_keys;
mod share;
pub(crate) mod stored;
mod subscribed;
mod tally;
mod undeliverable;
pub(crate) mod unlogged;
mod unsettled;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use oncue_core::declared::{DeathReason, Declaration, QueueKind};
use oncue_core::message::{Header, Sequence};
use oncue_core::queue::Counts;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::OwnerId;
use oncue_store::count::Count;
use oncue_store::{Due, DueWhat};
use parking_lot::Mutex;

pub(crate) use admission::{Admission, show_own_expiry};
use backlog::Backlog;
pub(crate) use backlog::Discard;
pub(crate) use body_sizes::BodySizes;
pub(crate) use deletion_cause::DeletionCause;
use drop_log::DropLog;
pub(crate) use drop_log::is_disposable;
pub(crate) use guarded_runs::GuardedRuns;
use length::Limit;
pub(crate) use length::Reservations;
pub(crate) use losses::Loss;
use losses::Losses;
pub(crate) use redrive::{RedriveRoom, is_retry_queue};
pub(crate) use saved_keys::SavedKeys;
use share::{Account, Shares};
use subscribed::SubscriberRights;
pub(crate) use unsettled::queue_gone_fix;

use super::event::Event;
use super::{ManagerState, QueueState};
use crate::contract::command::Answer;
use crate::contract::declared::{Connection, Discarded};
use crate::contract::error::ApiError;
use crate::contract::status::DeclarationView;

/// The longest time to live for which a put wakes the scheduler, in milliseconds.
///
/// The scheduler never sleeps for more than a second, so it notices later expiries without being
/// woken.
const SHORT_TTL: Millis = 1_100;

/// The maximum number of messages that are taken from a queue at once to be discarded.
///
/// Their sizes are not known in advance, so the limits on pending discards can be exceeded by one
/// such batch.
pub(crate) const CLAIM_STEP: usize = 32;

/// The additional state of a queue that a client declared, as opposed to one that an operator or a
/// manifest defined.
#[derive(Debug)]
pub(crate) struct DeclaredQueue {
    pub(crate) declaration: Declaration,
    /// The name of the token that declared the queue.
    pub(crate) token: String,
    /// The connection that owns this exclusive queue. It is `None` if the queue is not exclusive,
    /// or was declared before the host last started.
    pub(crate) owner: Option<Connection>,
    /// Whether the queue's creation is durable.
    pub(crate) is_created: AtomicBool,
    pub(crate) is_deleting: AtomicBool,
    /// Why the queue is being deleted automatically. It appears in the warning about the queue's
    /// lost messages.
    ///
    /// RPC reply queues leave it unset and get no warning, because clients abandon them routinely.
    pub(crate) deletion_cause: OnceLock<DeletionCause>,
    /// The messages that may be destroyed when the queue is deleted, in ascending order. All others
    /// are dead-lettered. If unset, only `unsettled` protects a message.
    ///
    /// An `if-empty` deletion lists the unacknowledged messages, which its emptiness check ignores.
    /// The list is empty if the queue's declaration may be outdated (see `may_be_outdated`).
    pub(crate) deletable: OnceLock<Vec<Sequence>>,
    pub(crate) unsettled: unsettled::UnsettledDeliveries,
    /// Whether this declaration may belong to an earlier queue with the same name, because a store
    /// repair lost the newer records.
    pub(crate) may_be_outdated: bool,
    /// When a client last used the queue, as a [`Timestamp`] in milliseconds. `x-expires` counts
    /// from this time.
    last_used: AtomicU64,
    /// The time of the last get that found no message, or zero.
    pub(super) last_empty_get: AtomicU64,
    /// Whether messages have been put with a time to live of at most [`SHORT_TTL`].
    has_short_ttl: AtomicBool,
    pending_discards: backlog::DiscardCounts,
    limit: Option<Arc<Limit>>,
    /// Tracks the queue's size against the quota of the access token that declared it. This is
    /// `None` unless the queue is exclusive and server-named.
    pub(crate) account: Option<Account>,
    pub(crate) discards: Discards,
}

impl DeclaredQueue {
    pub(crate) fn new(
        declaration: Declaration,
        token: String,
        owner: Option<Connection>,
        counts: &Counts,
    ) -> Box<Self> {
        let arguments = &declaration.arguments;
        let has_short_ttl = arguments.message_ttl.is_some_and(|ttl| ttl <= SHORT_TTL);
        Box::new(Self {
            limit: arguments.is_limited().then(|| Limit::new(counts)),
            pending_discards: backlog::DiscardCounts::default(),
            unsettled: unsettled::UnsettledDeliveries::default(),
            declaration,
            token,
            owner,
            is_created: AtomicBool::new(false),
            is_deleting: AtomicBool::new(false),
            deletion_cause: OnceLock::new(),
            deletable: OnceLock::new(),
            may_be_outdated: false,
            last_used: AtomicU64::new(0),
            last_empty_get: AtomicU64::new(0),
            has_short_ttl: AtomicBool::new(has_short_ttl),
            account: None,
            discards: Discards::default(),
        })
    }

    /// Updates the queue's length and quota usage after messages were added or removed.
    ///
    /// Returns true if the caller must wake the scheduler to enforce the length limit or a short
    /// time to live.
    #[inline(never)]
    pub(super) fn changed(&self, delta: &Counts) -> bool {
        if let Some(account) = &self.account {
            account.changed(delta);
        }
        let arguments = &self.declaration.arguments;
        let is_over = (self.limit.as_ref()).is_some_and(|limit| limit.changed(arguments, delta));
        let arrived = || delta.ready.iter().any(|count| *count > 0);
        is_over || (self.has_short_ttl.load(Ordering::Relaxed) && arrived())
    }

    pub(crate) fn view(&self) -> DeclarationView {
        let (declaration, discards) = (&self.declaration, &self.discards);
        let arguments = declaration.arguments.shown().into_iter();
        let arguments = arguments.filter_map(|(name, value)| Some((name.to_owned(), value?)));
        DeclarationView {
            durable: declaration.durable,
            exclusive: declaration.exclusive,
            auto_delete: declaration.auto_delete,
            arguments: arguments.collect(),
            declared_by: self.token.clone(),
            dead_lettered: discards.dead_lettered.load(Ordering::Relaxed),
            dropped: discards.dropped.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn note_use(&self, now: Timestamp) {
        self.last_used.fetch_max(now.0, Ordering::Relaxed);
    }

    pub(crate) fn last_used(&self) -> Timestamp {
        Timestamp(self.last_used.load(Ordering::Relaxed))
    }
}

impl QueueState {
    /// Returns the queue's declaration, or `None` if an operator or a manifest defined the queue.
    #[inline]
    #[must_use]
    pub fn declaration(&self) -> Option<&Declaration> {
        self.declared.as_ref().map(|it| &it.declaration)
    }

    /// Returns whether a client declared the queue as a quorum queue.
    #[inline]
    pub(crate) fn is_quorum(&self) -> bool {
        self.declaration()
            .is_some_and(|it| it.arguments.kind == QueueKind::Quorum)
    }

    /// Returns whether a client declared the queue with `x-dead-letter-exchange`.
    pub(crate) fn has_dead_letter_exchange(&self) -> bool {
        self.declaration()
            .is_some_and(|it| it.arguments.dead_letter_exchange.is_some())
    }

    /// Restarts the `x-expires` timer if the queue is exempt from expiry. A queue is exempt if it
    /// has a handler or if gets are disabled.
    ///
    /// Call this before changing the queue's attributes too, so that clients get the full period if
    /// the exemption ends.
    pub(crate) fn renew_if_kept(&self, now: Timestamp) {
        let attributes = self.attributes.load();
        if let Some(declared) = &self.declared
            && (attributes.process.is_some() || !attributes.get)
        {
            declared.note_use(now);
        }
    }

    /// Returns whether the queue is being emptied for deletion. To clients, such a queue must
    /// appear not to exist.
    #[inline]
    #[must_use]
    pub fn is_deleting(&self) -> bool {
        (self.declared.as_ref()).is_some_and(|it| it.is_deleting.load(Ordering::SeqCst))
    }
}

/// Counts the messages that a queue has dead-lettered or dropped, for example because they expired
/// or were rejected.
#[derive(Debug, Default)]
pub(crate) struct Discards {
    pub(crate) dead_lettered: AtomicU64,
    pub(crate) dropped: AtomicU64,
    log: Mutex<DropLog>,
}

/// The manager-wide state for queues that clients declare, such as the discard backlog, quotas and
/// drop counters.
#[derive(Debug, Default)]
pub(crate) struct DeclaredQueues {
    backlog: Mutex<Backlog>,
    /// A flag that is set while `backlog` may be non-empty, so that the scheduler can check for
    /// pending discards without locking.
    pub(crate) has_backlog: AtomicBool,
    /// Whether new dead letters are written to disk even if they are non-persistent. This is set
    /// while memory is full.
    ///
    /// Dead-lettering copies a message before removing it, so it would otherwise stall for lack of
    /// memory.
    pub(crate) spills: AtomicBool,
    /// Whether `x-expires` no longer applies, because a shutdown was requested.
    pub(crate) is_expiry_suspended: AtomicBool,
    /// Whether a store repair may have reverted queues to older definitions.
    ///
    /// This is set at startup if `is_repair_unchecked` is set, or if the repair left a queue named
    /// `recovered-N` without a definition. It stays set until the host stops.
    pub(crate) may_be_outdated: AtomicBool,
    /// Whether the store may have lost definitions, and no operator has resumed the host since.
    pub(crate) is_repair_unchecked: AtomicBool,
    pub(crate) guarded_runs: OnceLock<GuardedRuns>,
    marks: stored::PendingMarks,
    pub(crate) shares: Shares,
    pub(crate) losses: Losses,
    pub(crate) unlogged: Arc<unlogged::UnloggedDrops>,
    pub(crate) subscriber_rights: SubscriberRights,
    dead_lettered: [Count; DeathReason::ALL.len()],
    dropped: [Count; DeathReason::ALL.len()],
}

impl DeclaredQueues {
    /// Disables the deletion of unused queues (`x-expires`) until the host restarts.
    pub(crate) fn suspend_expiry(&self) {
        self.is_expiry_suspended.store(true, Ordering::SeqCst);
    }

    /// Counts a message that was discarded from `queue`. It counts as dead-lettered if `is_routed`
    /// is true, and as dropped otherwise.
    pub(crate) fn count(&self, queue: &DeclaredQueue, reason: DeathReason, is_routed: bool) {
        let (own, all) = match is_routed {
            true => (&queue.discards.dead_lettered, &self.dead_lettered),
            false => (&queue.discards.dropped, &self.dropped),
        };
        own.fetch_add(1, Ordering::Relaxed);
        all[reason as usize].add(1);
    }

    pub(crate) fn totals(&self) -> [Discarded; DeathReason::ALL.len()] {
        DeathReason::ALL.map(|reason| Discarded {
            reason,
            dead_lettered: self.dead_lettered[reason as usize].read(),
            dropped: self.dropped[reason as usize].read(),
        })
    }
}

/// Returns whether a queue looks like a temporary reply queue: either exclusive, or non-durable
/// with a server-generated name. Clients do not reuse such queues after reconnecting.
fn is_reply_queue(queue: &QueueState, declaration: &Declaration) -> bool {
    declaration.exclusive || (!declaration.durable && queue.name.is_server_named())
}

/// Returns whether `queue` should be deleted when its last consumer leaves.
///
/// Set `is_held` if an operator has paused deliveries. A pause protects queues that are durable or
/// non-empty, except for RPC reply queues.
pub(crate) fn is_auto_deletable(queue: &QueueState, is_held: bool) -> bool {
    queue.declaration().is_some_and(|it| {
        // The exceptions keep short-lived queues from piling up while the host is paused.
        let is_kept = is_held && !is_reply_queue(queue, it) && (it.durable || queue.depth() > 0);
        it.auto_delete && !is_kept && queue.attributes.load().process.is_none()
    })
}

impl ManagerState {
    /// Restarts a queue's `x-expires` idle timer, and drops any messages beyond its length limit.
    /// Call this before a client gets or counts messages. The caller must not hold any lock on the
    /// queue's consumers.
    #[inline]
    pub(crate) fn queue_used(&self, queue: &Arc<QueueState>) {
        if let Some(declared) = &queue.declared {
            declared.note_use(self.now());
            self.drop_head(queue);
        }
    }

    /// Marks `queue` as in use for the next `wait` milliseconds, which postpones its `x-expires`
    /// deletion.
    ///
    /// Call this when a handler or an HTTP client gets from the queue.
    #[inline]
    pub(crate) fn renew_for_get(&self, queue: &QueueState, wait: Millis) {
        if let Some(declared) = &queue.declared {
            declared.note_use(self.now().after(wait));
        }
    }

    /// Handles the departure of a queue's last consumer. Restarts the `x-expires` timer, and
    /// applies auto-delete unless the host is stopping.
    ///
    /// Set `is_held` if an operator has paused deliveries. See [`is_auto_deletable`] for the rules.
    pub(crate) fn last_consumer_left(
        &self,
        queue: &Arc<QueueState>,
        is_held: bool,
        cause: DeletionCause,
    ) {
        let Some(declared) = &queue.declared else {
            return;
        };
        declared.note_use(self.now());
        // A stopping host disconnects consumers that will come back for their messages.
        if is_auto_deletable(queue, is_held) && self.phase() == super::Phase::Running {
            self.delete_unused(queue, cause);
        }
    }

    /// Starts the automatic deletion of an unused queue. Does nothing if a store repair has made
    /// the queue's declaration unreliable.
    ///
    /// Any lost messages are logged with `cause`, except on RPC reply queues, which clients abandon
    /// routinely.
    pub(crate) fn delete_unused(&self, queue: &Arc<QueueState>, cause: DeletionCause) {
        let Some(declared) = queue.declared.as_ref().filter(|it| !it.may_be_outdated) else {
            return;
        };
        if !is_reply_queue(queue, &declared.declaration) && !queue.is_deleting() {
            declared.deletion_cause.get_or_init(|| cause);
            self.report_deleted_bindings(queue, cause);
            self.report_unread_drops(queue, cause);
        }
        self.begin_deletion(queue, None);
    }

    /// Intercepts the timer event `due` if it is a message expiry on a client-declared queue, and
    /// schedules the message to be discarded.
    ///
    /// Any other event is returned for the caller to handle, as is the expiry of a dead letter.
    pub(crate) fn unless_declared_expiry(&self, owner: OwnerId, due: Due) -> Option<Due> {
        // A failed message that an operator's backout queue keeps is not for the client to delete.
        if due.what != DueWhat::Expiry || due.message.dead_letter.is_some() {
            return Some(due);
        }
        let queue = self.queue_state(&due.queue);
        let Some(queue) = queue.filter(|it| it.declared.is_some()) else {
            return Some(due);
        };
        if self.is_lost_unsent(&queue, &due.message.header) {
            self.declared
                .losses
                .note(&queue.name, Loss::Unsent, self.now());
        } else if self.may_be_overtaken(&queue, &due.message.header) {
            (self.declared.losses).note(&queue.name, Loss::Reordered, self.now());
        } else if !self.has_doubtful_expiry(&due.message.header) {
            self.note_if_unhandled(&queue);
        }
        self.declared.add_to_backlog([Discard {
            queue,
            owner,
            message: due.message,
            reason: DeathReason::Expired,
        }]);
        None
    }

    /// Records, for the `messages-dropped` alarm, that a message expired or was dropped by the
    /// length limit before a handler processed it. Does nothing if the queue has no handler or has
    /// a dead-letter exchange.
    fn note_if_unhandled(&self, queue: &QueueState) {
        if queue.attributes.load().process.is_some()
            && !queue.has_dead_letter_exchange()
            && (queue.declared.as_ref()).is_some_and(|it| !it.may_be_outdated)
        {
            self.declared
                .losses
                .note(&queue.name, Loss::Unhandled, self.now());
        }
    }

    /// Returns whether a message expired undelivered even though a consumer was ready for it. Such
    /// a message is reported as lost.
    ///
    /// Returns false if the queue has a dead-letter exchange to receive the message.
    fn is_lost_unsent(&self, queue: &QueueState, header: &Header) -> bool {
        let is_dropped = |it: &Declaration| it.arguments.dead_letter_exchange.is_none();
        let subscribers = self.consumers.get(&queue.name);
        if !queue.declaration().is_some_and(is_dropped)
            || subscribers.is_none_or(|it| it.was_delivered(header.id.sequence))
        {
            return false;
        }
        let usage = self.consumers.usage(&queue.name);
        usage.credit > 0 || usage.is_limited_by_memory
    }

    /// Hides a declared queue from clients, and has the scheduler delete it with its messages.
    pub(crate) fn begin_deletion(
        &self,
        queue: &Arc<QueueState>,
        answer: Option<Answer<Result<u64, ApiError>>>,
    ) {
        let Some(declared) = &queue.declared else {
            return;
        };
        let was_deleting = self.mark_deleting(queue, declared);
        if !was_deleting || answer.is_some() {
            let event = Event::DeleteDeclared(Arc::clone(queue), answer);
            self.inbox.push(event);
        }
    }

    /// Cancels the consumers of a queue that is being deleted, and takes back their messages.
    pub(crate) fn evict_for_deletion(&self, queue: &QueueState) {
        self.evict_consumers(&queue.name, super::consumers::deleted(&queue.name));
    }
}
