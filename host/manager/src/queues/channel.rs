//! The sender-side state of each channel, shared by the scheduler, the channel's task and the API.

pub(crate) mod blocked_groups;
mod former_windows;
mod forwarding;
pub(crate) mod late_arrivals;
mod receiver_clock;
pub(crate) mod repeats;

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::canary::canary;
use oncue_core::channel::pace::{BatchSize, FullTargets};
use oncue_core::channel::{Origins, Progress};
use oncue_core::code::Code;
use oncue_core::definition::{CHANNEL_ATTRIBUTES, ChannelAttributes, ChannelDefinition, Origin};
use oncue_core::message::{Message, MessageId};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::Timestamp;
use oncue_core::trigger::HoldReason;
use oncue_core::trigger::channel::ChannelFacts;
use oncue_core::unit_of_work::{OwnerId, Revision, StateWrite};
use oncue_store::{Store, StoreError};
use parking_lot::{Mutex, RwLock};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ManagerState;
use super::lost_marks::{RestoredRedrive, recent_loss};
use crate::contract::channel::{ChannelLink, ChannelView, InDoubtView};
use crate::contract::error::ApiError;

/// The key-value namespace that stores each channel's [`Progress`]. No plugin can have this name,
/// so it cannot collide with a handler's state.
pub(crate) const SENT: &str = oncue_store::doubt_rows::CHANNEL_PROGRESS;

/// Reads the JSON record that is stored in `namespace` for the remote queue manager `name`, such as
/// the progress of the channel to it. Also returns the record's revision.
pub(crate) fn read_row<T: DeserializeOwned>(
    store: &dyn Store,
    namespace: &str,
    name: &ManagerName,
) -> Result<Option<(T, Revision)>, StoreError> {
    let Some((bytes, revision)) = store.state(namespace, name.as_str())? else {
        return Ok(None);
    };
    let unreadable = |error| StoreError::Corrupt(format!("\"{namespace}/{name}\": {error}"));
    let row = serde_json::from_slice(&bytes).map_err(unreadable)?;
    Ok(Some((row, revision)))
}

pub(crate) fn write_row(namespace: &str, key: &str, row: &impl Serialize) -> StateWrite {
    StateWrite {
        namespace: namespace.to_owned(),
        key: key.to_owned(),
        value: Some(serde_json::to_vec(row).expect("rows are plain data").into()),
    }
}

/// All channels of this manager. Only the scheduler adds and removes channels.
pub(crate) struct Channels {
    pub(crate) link: Option<Arc<dyn ChannelLink>>,
    pub(crate) by_name: RwLock<BTreeMap<ManagerName, Arc<Channel>>>,
    pub(crate) windows: former_windows::FormerWindows,
    pub(crate) late: late_arrivals::LateArrivals,
    pub(crate) repeats: repeats::RepeatLog,
    pub(crate) restored_redrive: RestoredRedrive,
}

impl Channels {
    pub(crate) fn over(link: Option<Arc<dyn ChannelLink>>) -> Self {
        Self {
            link,
            by_name: RwLock::default(),
            windows: former_windows::FormerWindows::default(),
            late: late_arrivals::LateArrivals::default(),
            repeats: repeats::RepeatLog::default(),
            restored_redrive: RestoredRedrive::default(),
        }
    }

    pub(crate) fn get(&self, name: &ManagerName) -> Option<Arc<Channel>> {
        self.by_name.read().get(name).cloned()
    }

    pub(crate) fn named(&self, name: &ManagerName) -> Result<Arc<Channel>, ApiError> {
        self.get(name).ok_or_else(|| {
            let text = format!("channel \"{name}\" is not defined; see \"oncue channel list\"");
            ApiError::new(Code::UnknownChannel, text)
        })
    }

    pub(crate) fn all(&self) -> Vec<Arc<Channel>> {
        self.by_name.read().values().cloned().collect()
    }

    /// Returns the first channel for which `matches` returns true.
    ///
    /// `matches` receives the name of the secret that stores the channel's access token.
    pub(crate) fn with_token(&self, matches: &dyn Fn(&str) -> bool) -> Option<ManagerName> {
        let mut all = self.all().into_iter();
        let channel = all.find(|it| matches(&it.attributes().token_secret))?;
        Some(channel.name.clone())
    }
}

/// A series of consecutive failed send attempts.
#[derive(Clone, Debug)]
pub(crate) struct Outage {
    pub(crate) why: String,
    pub(crate) since: Timestamp,
    pub(crate) tries: u32,
    pub(crate) next_try: Timestamp,
}

/// A message that the remote queue manager refused with a permanent error. The message was sent
/// alone, so no other message can have caused the error.
#[derive(Clone, Debug)]
pub(crate) struct RefusedMessage {
    pub(crate) id: MessageId,
    pub(crate) why: String,
    /// The number of consecutive attempts that have failed because of the message.
    pub(crate) attempts: u32,
    /// Whether the message has been refused often enough for the channel to give up on it.
    ///
    /// If the channel has several addresses, the attempts rotate through them, so one faulty
    /// address cannot cause this.
    pub(crate) is_confirmed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Status {
    pub(crate) definition: ChannelDefinition,
    /// An in-memory copy of the channel's stored progress, which says which batches have been sent.
    ///
    /// After committing new progress to the store, update this copy before releasing the lock
    /// [`Channel::held`].
    pub(crate) progress: Progress,
    /// The number of messages in the batch that the receiver has not acknowledged yet, and the put
    /// time of the first of them.
    held: (usize, Option<Timestamp>),
    pub(crate) outage: Option<Outage>,
    pub(crate) full: FullTargets,
    pub(crate) size: BatchSize,
    pub(crate) refused: Option<RefusedMessage>,
    /// The store key at which the cleanup of message groups that are no longer blocked resumes. See
    /// [`blocked_groups::BlockedGroups::clean`].
    pub(crate) cleaning_cursor: Option<String>,
    /// Whether the channel has verified that both ends agree on which batch was delivered last. No
    /// batch is built or sent while this is false.
    pub(crate) is_in_step: bool,
    /// Whether the channel must contact the remote queue manager even if it has no messages to
    /// send, to check that both ends agree on which batch was delivered last.
    pub(crate) wants_check: bool,
    pub(crate) forwarding: forwarding::Forwarding,
    pub(crate) receiver_clock: receiver_clock::ReceiverClock,
    /// Whether the channel is allowed to send. This is false if, for example, an operator has
    /// paused the host or the transmission queue, or turned off that queue's trigger.
    pub(crate) may_send: bool,
    pub(crate) is_running: bool,
    pub(crate) sent_batches: u64,
    pub(crate) sent_messages: u64,
    pub(crate) failed_tries: u64,
}

impl Status {
    pub(crate) fn set_progress(&mut self, progress: Progress, held: &[Message]) {
        self.progress = progress;
        self.held = (held.len(), held.first().map(|first| first.header.put_time));
    }

    /// Resets the retry backoff, and makes the channel ask the receiver for its last stored batch.
    /// Called when the cause of a failure may have been fixed.
    pub(crate) fn try_again(&mut self, now: Timestamp) {
        self.is_in_step = false;
        if let Some(outage) = &mut self.outage {
            (outage.tries, outage.next_try) = (0, now);
        }
    }

    pub(crate) fn word(&self) -> &'static str {
        match (&self.progress.stop, &self.outage) {
            (Some(_), _) => "stopped",
            (None, Some(_)) => "retrying",
            (None, None) if self.is_running => "running",
            (None, None) => "idle",
        }
    }
}

pub(crate) struct Channel {
    pub(crate) name: ManagerName,
    /// The channel's transmission queue.
    pub(crate) queue: QueueName,
    /// A message id that was allocated when the channel was opened. It separates the messages that
    /// were already in the store, which have lower ids, from those put since.
    pub(crate) first_id: MessageId,
    pub(crate) owner: OwnerId,
    /// The messages in the batch that the receiver has not acknowledged yet.
    ///
    /// The channel keeps them reserved in the store, so that they cannot be consumed, purged or
    /// expired. This lock is held during commits, but never during network calls.
    pub(crate) held: tokio::sync::Mutex<Vec<Message>>,
    pub(crate) status: Mutex<Status>,
}

impl Channel {
    /// Opens a channel and restores its progress and unconfirmed batch from the store.
    pub(crate) fn open(
        shared: &ManagerState,
        name: ManagerName,
        queue: QueueName,
    ) -> Result<Self, StoreError> {
        let row = read_row::<Progress>(shared.store.as_ref(), SENT, &name)?;
        let (is_new, now) = (row.is_none(), shared.now());
        let mut progress = row.map(|(progress, _)| progress).unwrap_or_default();
        // Both ends may have gone back to a time before this channel was first defined.
        if is_new {
            progress.last_repeat = recent_loss(shared.store.as_ref(), now)?;
        }
        shared.channels.restored_redrive.load(&*shared.store)?;
        let (owner, first_id) = (shared.new_owner(), shared.store.next_id());
        let mut held = Vec::new();
        for id in progress.in_doubt.iter().flat_map(|batch| &batch.members) {
            if canary("channel-forgets-in-doubt") {
                break;
            }
            // A non-persistent message was lost in the restart, so the batch is sent without it.
            held.extend(shared.store.take_any(owner, &queue, *id)?);
        }
        let mut status = Status {
            wants_check: progress
                .origins
                .is_some_and(|known| known.sender != first_id.origin),
            ..Status::default()
        };
        // A comparison may have been pending when the host stopped.
        if progress.forwarded_to.is_some() {
            status.forwarding.note_use();
        }
        status.set_progress(progress, &held);
        Ok(Self {
            name,
            queue,
            first_id,
            owner,
            held: held.into(),
            status: status.into(),
        })
    }

    /// Returns the id of the local store, which is part of every message id that the store assigns.
    pub(crate) fn origin(&self) -> u32 {
        self.first_id.origin
    }

    /// Returns whether the channel needs a reset because the local store has been restored or
    /// repaired since the last reset.
    ///
    /// This is a local check, so it can return true while the channel is still running.
    pub(crate) fn awaits_reset(&self) -> bool {
        let origins = self.status.lock().progress.origins;
        origins.is_some_and(|known| known.sender != self.origin())
    }

    /// Makes the channel stop and wait for a reset, because the store was restored from a backup.
    /// `original` is the store's id before the restore.
    ///
    /// Returns the write that persists this, or `None` if the channel will detect the restore by
    /// itself.
    pub(crate) fn mark_restored(&self, original: u32) -> Option<StateWrite> {
        // A channel that has sent a batch has saved the store's old id, and will notice that the id
        // has changed.
        let mut status = self.status.lock();
        if status.progress.origins.is_some() {
            return None;
        }
        // The receiver's id is never compared, because the sender's id already differs.
        status.progress.origins = Some(Origins {
            sender: original,
            receiver: 0,
        });
        status.wants_check = true;
        Some(write_row(SENT, self.name.as_str(), &status.progress))
    }

    /// Records that the channel carries something other than batches. It then soon compares its two
    /// ends, so that it detects a restore of the receiver.
    pub(crate) fn note_forwarding(&self) {
        self.status.lock().forwarding.note_use();
    }

    /// Makes the channel compare its two ends if it has forwarded since the last comparison, and
    /// the next one is due.
    pub(crate) fn follow_forwarding(&self, now: Timestamp) {
        let mut status = self.status.lock();
        if status.forwarding.take_due_comparison(now) {
            (status.is_in_step, status.wants_check) = (false, true);
        }
    }

    /// Returns the id of the store that has executed the channel's forwarded requests.
    pub(crate) fn forwarded_to(&self) -> Option<u32> {
        self.status.lock().progress.forwarded_to
    }

    pub(crate) fn attributes(&self) -> ChannelAttributes {
        self.status.lock().definition.resolve()
    }

    pub(crate) fn progress(&self) -> Progress {
        self.status.lock().progress.clone()
    }

    pub(crate) fn facts(&self) -> ChannelFacts {
        self.facts_of(&self.status.lock())
    }

    fn facts_of(&self, status: &Status) -> ChannelFacts {
        let name = &self.name;
        let (hold, until) = match (&status.progress.stop, &status.outage) {
            (Some(stop), _) => {
                let text = format!("channel \"{name}\" is stopped {}", stop.detail);
                (Some(HoldReason::ChannelStopped(text)), None)
            }
            (None, Some(outage)) => {
                let text = format!("channel \"{name}\" is retrying. Cause: {}", outage.why);
                let hold = HoldReason::ChannelRetrying(text);
                (Some(hold), Some(outage.next_try))
            }
            (None, None) => (None, None),
        };
        let is_owed = status.wants_check || until.is_some() || status.progress.in_doubt.is_some();
        ChannelFacts {
            hold,
            until,
            is_owed,
        }
    }

    pub(crate) fn view(&self, shared: &ManagerState) -> ChannelView {
        let oldest = shared.store.oldest(&self.queue, 0);
        let depth = shared.depth(&self.queue);
        let status = self.status.lock();
        let (facts, stop) = (self.facts_of(&status), status.progress.stop.as_ref());
        let since = stop
            .map(|stop| stop.since)
            .or(status.outage.as_ref().map(|it| it.since));
        let own = &shared.name;
        let unused = (self.name.as_str() == own).then(|| {
            format!(
                "the channel is not used, because \"{own}\" is this queue manager's own name. Name \
                 the channel after the destination queue manager instead"
            )
        });
        let hold = facts.hold.map(|hold| hold.to_string());
        let is_held = (depth > 0 && !status.may_send).then(|| {
            format!(
                "messages are waiting, but sending is suspended on its transmission queue \
                 \"{queue}\". For the reason, see \"oncue explain {queue}\"",
                queue = self.queue
            )
        });
        let names = CHANNEL_ATTRIBUTES.iter().map(|attribute| attribute.name);
        ChannelView {
            name: self.name.clone(),
            state: status.word(),
            cause: stop.map(|stop| stop.cause),
            detail: hold.or(unused).or(is_held),
            since: shared.to_wall(since),
            next_try: shared.to_wall(facts.until),
            transmission_queue: self.queue.clone(),
            depth,
            lag: status.held.1.or(oldest).map(|put| shared.now().since(put)),
            last_batch: status.progress.confirmed.number,
            in_doubt: status.progress.in_doubt.as_ref().map(|batch| InDoubtView {
                number: batch.position.number,
                messages: status.held.0 as u64,
                since: shared.to_wall(batch.since),
            }),
            sent_batches: status.sent_batches,
            sent_messages: status.sent_messages,
            failed_tries: status.failed_tries,
            dead_letters: status.progress.dead_letters,
            attributes: status.definition.resolve(),
            origins: names
                .map(|name| (name.to_owned(), status.definition.origin(name)))
                .filter(|(_, origin)| *origin != Origin::Default)
                .collect(),
        }
    }
}
