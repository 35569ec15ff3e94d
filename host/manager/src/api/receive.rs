//! The receiving end of channels. A batch is committed together with its batch number.
//!
//! The commit succeeds only if the stored record of the sender is unchanged, so only one of two
//! copies of a batch succeeds. No lock is held, and the request may be cancelled at any time.

use bytes::Bytes;
use oncue_core::canary::canary;
use oncue_core::channel::{Position, ReceiverPosition};
use oncue_core::code::Code;
use oncue_core::message::MessageId;
use oncue_core::names::ManagerName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Revision, StateRead, StateWrite, Unit};
use oncue_store::CommitError;
use serde::{Deserialize, Serialize};

use super::arrival_reports::commit_and_report;
use super::arrivals::Arrivals;
use super::handle::Channels;
use super::overflow::Overflowing;
use super::returns::Returns;
use crate::contract::channel::{MAX_CHANNELS, SenderRights, SenderView};
use crate::contract::error::ApiError;
use crate::contract::link::encode;
use crate::contract::transfer::{Batch, Transfer, TransferAnswer};
use crate::queues::channel::{read_row, write_row};
use crate::queues::{lost_marks, own_name};

/// The key-value namespace that tracks the messages received from each remote queue manager. The
/// key is the manager's name, and the value is a [`Received`].
const RECEIVED: &str = oncue_store::doubt_rows::INCOMING_CHANNELS;

/// The key-value namespace for a dummy write, with which the host confirms that it still owns the
/// store.
///
/// The host does this before it tells a sender which batch it last received, if it has nothing else
/// to commit.
const ASKED: &str = "oncue/asked";

/// The maximum number of remote queue managers that may share one access token.
///
/// The host tracks a limited number of remote managers in total, and one token must not use up that
/// limit.
const NAMES_OF_ONE: usize = 100;

/// The maximum number of attempts to commit a batch when concurrent changes cause conflicts.
const PLANS: usize = 8;

/// The persistent state of an incoming channel: the last batch received from one remote queue
/// manager, and related statistics.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Received {
    identity: Option<String>,
    last: Position,
    cut_at: Option<MessageId>,
    at: Timestamp,
    messages: u64,
    dead_letters: u64,
    /// The number of messages in the last received batch that became dead letters. Every response
    /// to the sender includes this number.
    last_dead_letters: u64,
    overflowing: Overflowing,
    #[serde(skip_serializing_if = "Returns::is_empty")]
    returns: Returns,
    /// The key at which the incremental cleanup of stale message group records resumes.
    ///
    /// Each record marks a group that is blocked by a dead letter. A few stale records are deleted
    /// with each received batch.
    cleaning_cursor: Option<String>,
}

impl Received {
    /// Returns the report that tells the sending queue manager which batch was stored last.
    /// `origin` is the id of the local store.
    fn position(&self, origin: u32, now: Timestamp) -> ReceiverPosition {
        ReceiverPosition {
            origin,
            last: self.last,
            cut_at: self.cut_at,
            dead_letters: self.last_dead_letters,
            time: Some(now),
        }
    }

    /// Returns whether `batch` directly follows the last batch received, and is meant for the local
    /// store, whose id is `origin`.
    fn is_followed_by(&self, batch: &Batch, origin: u32) -> bool {
        if canary("channel-repeat-committed") && batch.position == self.last {
            return true;
        }
        batch.receiver == origin && batch.after == self.last
    }

    /// Returns the write that records a restore or repair of the sender, if `batch` is its first
    /// since then.
    fn senders_loss(&self, batch: &Batch, now: Timestamp) -> Option<StateWrite> {
        let is_renewed = self.last.number > 0 && self.last.origin != batch.position.origin;
        is_renewed.then(|| lost_marks::record_loss(now))
    }
}

/// Starts a unit of work with an optimistic concurrency check on the channel state of `sender`
/// ([`Received`]).
///
/// The commit fails unless the state is still at `revision`. `None` means that the state must not
/// exist yet.
fn unit_after(sender: &ManagerName, revision: Option<Revision>) -> Unit {
    let read = StateRead {
        namespace: RECEIVED.to_owned(),
        key: sender.to_string(),
        revision,
    };
    let mut reads = vec![read];
    if canary("channel-copies-race") {
        reads.clear();
    }
    Unit {
        reads,
        refuse_when_busy: true,
        ..Unit::default()
    }
}

/// Fails if storing `batch` could extend the expiry or the delay of a message.
fn check_current(batch: &Batch, now: Timestamp) -> Result<(), ApiError> {
    let text = "the batch was not stored, because it was delayed and its messages may have \
        expired or become due; send the batch again";
    match batch.is_outdated(now) {
        true => Err(ApiError::new(Code::StoreBusy, text)),
        false => Ok(()),
    }
}

/// Marks every message in `batch` as persistent, and returns whether any was non-persistent.
fn make_persistent(batch: &mut Batch) -> bool {
    // Non-persistent messages are kept in memory. When that memory is used up, storing the batch on
    // disk avoids blocking the sending queue manager.
    let has_some = batch.messages.iter().any(|it| !it.persistent);
    for message in &mut batch.messages {
        message.persistent = true;
    }
    has_some
}

impl Channels<'_> {
    /// Handles a request from a remote queue manager, such as a batch of messages to store, and
    /// returns the encoded response. Repeating a request is harmless.
    ///
    /// # Errors
    /// `invalid-message` for a malformed request, `not-permitted` for a sender name that the token
    /// does not allow, or a failed write.
    pub async fn receive(self, rights: SenderRights, request: Bytes) -> Result<Bytes, ApiError> {
        let invalid = |why| ApiError::new(Code::InvalidMessage, format!("the batch {why}"));
        let mut transfer = Transfer::from_wire(&request)
            .map_err(|error| invalid(format!("cannot be read: {error}")))?;
        drop(request);
        if let Some(manager) = rights.manager.as_ref().filter(|it| **it != transfer.from) {
            let text = format!(
                "the request from queue manager \"{sender}\" was refused. Its token may send only \
                 as queue manager \"{manager}\". Create a token with --sends-as {sender}",
                sender = transfer.from
            );
            return Err(ApiError::new(Code::NotPermitted, text));
        }
        // Such a batch would be accepted as new every time it was sent.
        if matches!(&transfer.batch, Some(batch) if batch.position == batch.after) {
            return Err(invalid(
                "has the same number as the previous batch; give it the next number".to_owned(),
            ));
        }
        let mut messages = transfer.batch.iter().flat_map(|it| &it.messages);
        if messages.any(|it| it.persistent) {
            self.shared.volatility.note_sender();
        }
        transfer.deduct_transit(self.shared.now());
        for _ in 0..PLANS {
            self.handle.check_owner()?;
            let answer = self.try_receive(&rights, &transfer).await;
            if matches!(&answer, Err(error) if error.code == Code::StoreFull)
                && transfer.batch.as_mut().is_some_and(make_persistent)
            {
                continue;
            }
            if let Some(answer) = answer.map_err(|error| self.refusal(error))? {
                return encode(&answer).map_err(|error| ApiError::new(Code::Internal, error));
            }
        }
        Err(ApiError::new(
            Code::StoreBusy,
            "the batch was not stored, because every attempt conflicted with a concurrent change \
             to its destination queues; send the batch again",
        ))
    }

    /// Makes one attempt at [`Self::receive`]. Returns `None` if the caller should retry, because
    /// the commit hit a conflict or a destination queue has just filled up or been deleted.
    async fn try_receive(
        self,
        rights: &SenderRights,
        transfer: &Transfer,
    ) -> Result<Option<TransferAnswer>, ApiError> {
        let (from, to) = (&transfer.from, &transfer.to);
        let (shared, store) = (self.shared, self.shared.store.as_ref());
        if to.as_str() != shared.name {
            return Ok(Some(TransferAnswer::WrongManager(shared.name.clone())));
        }
        let (mut row, revision) = self.received_from(from, rights)?;
        let both = row.identity.as_ref().zip(rights.identity.as_ref());
        if from == to || both.is_some_and(|(bound, given)| bound != given) {
            return Ok(Some(TransferAnswer::NameTaken));
        }
        if let Some(request) = transfer.home.clone() {
            let answer = self
                .handle
                .homes()
                .answer_home(rights, from, request)
                .await?;
            return Ok(Some(TransferAnswer::Home(answer)));
        }
        let origin = store.next_id().origin;
        let is_next = |batch: &&Batch| row.is_followed_by(batch, origin);
        let mut unit = unit_after(from, revision);
        let mut arrivals = Arrivals::new(shared, rights, from);
        if let Some(batch) = transfer.batch.as_ref().filter(is_next) {
            check_current(batch, shared.now())?;
            row.overflowing.forget_drained(shared);
            row.cut_at = arrivals.add_all(batch, &mut row.overflowing, &mut row.returns)?;
            let first = batch.messages.first();
            if let Some(first) = first.filter(|it| Some(it.id) == row.cut_at) {
                return Ok(Some(TransferAnswer::Full(first.to.clone())));
            }
            row.cut_at = row.cut_at.or(batch.cut_at);
            unit.puts = std::mem::take(&mut arrivals.puts);
            shared.add_amqp_mark(&mut unit);
            row.identity = row.identity.or_else(|| rights.identity.clone());
            unit.writes.extend(row.senders_loss(batch, shared.now()));
            (row.last, row.at) = (batch.position, shared.now());
            row.messages += unit.puts.len() as u64;
            row.last_dead_letters = arrivals.dead_letters.len() as u64;
            row.dead_letters += row.last_dead_letters;
            row.cleaning_cursor = arrivals.groups.clean(row.cleaning_cursor.as_deref())?;
            arrivals.groups.write_to(&mut unit);
            unit.writes.push(write_row(RECEIVED, from.as_str(), &row));
            unit.writes.extend(own_name::keep(shared));
        } else {
            // Force a write, because a host that has lost a shared store would report a stale
            // position and stop the channel.
            unit.writes.push(write_row(ASKED, "last", &shared.now()));
        }
        match commit_and_report(shared, unit, arrivals).await {
            Ok(()) => {}
            Err(
                CommitError::Conflict(_)
                | CommitError::QueueFull { .. }
                | CommitError::UnknownQueue(_),
            ) => return Ok(None),
            Err(error) => {
                shared.note_refusal(&error);
                return Err(error.into());
            }
        }
        let position = row.position(origin, shared.now());
        Ok(Some(TransferAnswer::Stands(position)))
    }

    /// Loads the state of the incoming channel from `sender`, or returns an empty state for a new
    /// sender.
    ///
    /// # Errors
    /// Fails if a new sender would exceed the limit on senders, either overall or for its access
    /// token.
    fn received_from(
        self,
        sender: &ManagerName,
        rights: &SenderRights,
    ) -> Result<(Received, Option<Revision>), ApiError> {
        let store = self.shared.store.as_ref();
        if let Some((row, revision)) = read_row(store, RECEIVED, sender)? {
            return Ok((row, Some(revision)));
        }
        let senders = self.senders()?;
        let own = senders.iter().filter(|it| it.identity == rights.identity);
        let bound = own.count();
        if rights.identity.is_some() && bound >= NAMES_OF_ONE {
            let text = format!(
                "too many queue managers share this token. The maximum is {bound} sending queue \
                 managers per token. Create another token for this sender"
            );
            return Err(ApiError::new(Code::TooManyDefinitions, text));
        }
        if senders.len() >= MAX_CHANNELS {
            let text = format!(
                "the destination cannot accept a new sender, because it has reached the limit of \
                 {MAX_CHANNELS} sending queue managers. The limit counts every name that has ever \
                 sent to it. Give the new queue manager the name of a sender that is no longer in \
                 use"
            );
            return Err(ApiError::new(Code::TooManyDefinitions, text));
        }
        Ok((Received::default(), None))
    }

    /// Unbinds the remote queue manager `name` from its access token, so that it can connect with a
    /// new token. A manager's name is bound to the first token that uses it.
    ///
    /// The record of the messages already received from that manager is kept.
    ///
    /// # Errors
    /// `unknown-channel`, or a failed write.
    pub async fn release_sender(self, name: &ManagerName) -> Result<SenderView, ApiError> {
        let store = self.shared.store.as_ref();
        let (mut row, revision) =
            read_row::<Received>(store, RECEIVED, name)?.ok_or_else(|| {
                let text = format!(
                    "queue manager \"{name}\" has never sent messages to this queue manager; see \
                     \"oncue channel list\""
                );
                ApiError::new(Code::UnknownChannel, text)
            })?;
        row.identity = None;
        let mut unit = unit_after(name, Some(revision));
        unit.writes.push(write_row(RECEIVED, name.as_str(), &row));
        store.commit(unit).await?;
        Ok(self.sender_view(name.clone(), row))
    }

    pub(super) fn senders(self) -> Result<Vec<SenderView>, ApiError> {
        let (store, mut views) = (self.shared.store.as_ref(), Vec::new());
        let names = store.state_keys(RECEIVED, None, MAX_CHANNELS)?;
        for name in names.iter().filter_map(|name| ManagerName::new(name).ok()) {
            let row = read_row(store, RECEIVED, &name)?;
            views.extend(row.map(|(row, _)| self.sender_view(name, row)));
        }
        Ok(views)
    }

    fn sender_view(self, name: ManagerName, row: Received) -> SenderView {
        SenderView {
            name,
            identity: row.identity,
            last_batch: row.last.number,
            last_received: self.shared.to_wall(row.at),
            messages: row.messages,
            dead_letters: row.dead_letters,
        }
    }
}
