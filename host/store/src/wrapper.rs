//! Support for stores that wrap another store. All calls are forwarded in this one place, so a
//! wrapper cannot forget any, and only overrides the hooks that it needs.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::message::{Body, Message, MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Chain, LeaseToken, OwnerId, Revision, Unit, UsedKey};

use crate::backup::Snapshot;
use crate::{
    Browse, Browsed, ChangeSink, Commit, Due, KnownKey, Page, Recovered, Store, StoreError,
    StoreStatus, Take,
};

/// Hooks for a store that wraps another store. Every implementor is a [`Store`], and behaves like
/// the inner store unless it overrides a hook.
pub trait Wrapper: Send + Sync + 'static {
    /// Returns the wrapped store.
    fn inner(&self) -> &dyn Store;

    /// Lets the wrapper intercept the inner store's notifications. When a caller attaches the
    /// listener `sink`, the returned listener is attached to the inner store instead.
    fn on_attach(&self, sink: Arc<dyn ChangeSink>) -> Arc<dyn ChangeSink> {
        sink
    }

    /// Runs before each fallible read operation is forwarded to the inner store. Taking messages
    /// counts as a read.
    ///
    /// # Errors
    /// An error returned here becomes the result of that operation.
    fn before_read(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Observes the messages that [`Store::take`] or [`Store::take_uncommitted`] is about to
    /// return.
    fn after_take(&self, _taken: &[Message]) {}

    /// Handles [`Store::commit`]. By default, it forwards the unit to the inner store.
    fn on_commit(&self, unit: Unit) -> Commit {
        self.inner().commit(unit)
    }

    /// Returns whether pipelined commits are allowed. `false` overrides the inner store's
    /// [`Store::pipelines`].
    fn allows_pipelining(&self) -> bool {
        true
    }

    /// Lets the wrapper change the inner store's result for [`Store::status`], for example to
    /// simulate a full disk. By default, the status is unchanged.
    fn on_status(&self, status: StoreStatus) -> StoreStatus {
        status
    }

    /// Describes the first corruption that the store has found, if any. Override this to intercept
    /// [`Store::damage`].
    fn on_damage(&self) -> Option<String> {
        self.inner().damage()
    }

    /// Runs before the inner store is closed.
    fn before_close(&self) {}
}

fn readable(wrapper: &impl Wrapper) -> Result<&dyn Store, StoreError> {
    wrapper.before_read().map(|()| wrapper.inner())
}

impl<W: Wrapper> Store for W {
    fn attach(&self, sink: Arc<dyn ChangeSink>) {
        self.inner().attach(self.on_attach(sink));
    }

    fn recovered(&self) -> Recovered {
        self.inner().recovered()
    }

    fn take_recovered(&self) -> Recovered {
        self.inner().take_recovered()
    }

    fn next_id(&self) -> MessageId {
        self.inner().next_id()
    }

    fn take(&self, take: &Take) -> Result<Vec<Message>, StoreError> {
        let taken = readable(self)?.take(take)?;
        self.after_take(&taken);
        Ok(taken)
    }

    fn take_uncommitted(&self, take: &Take, chain: &Chain) -> Result<Vec<Message>, StoreError> {
        let taken = readable(self)?.take_uncommitted(take, chain)?;
        self.after_take(&taken);
        Ok(taken)
    }

    fn has_uncommitted(&self, owner: OwnerId) -> bool {
        self.inner().has_uncommitted(owner)
    }

    fn release(&self, owner: OwnerId, messages: &[(QueueName, Sequence)]) {
        self.inner().release(owner, messages);
    }

    fn commit(&self, unit: Unit) -> Commit {
        self.on_commit(unit)
    }

    fn pipelines(&self) -> bool {
        self.allows_pipelining() && self.inner().pipelines()
    }

    fn claim_due(
        &self,
        owner: OwnerId,
        now: Timestamp,
        max: usize,
    ) -> Result<Vec<Due>, StoreError> {
        readable(self)?.claim_due(owner, now, max)
    }

    fn mark_suspects_overdue(&self) {
        self.inner().mark_suspects_overdue();
    }

    fn has_suspect_in_flight(&self) -> bool {
        self.inner().has_suspect_in_flight()
    }

    fn next_due(&self) -> Option<Timestamp> {
        self.inner().next_due()
    }

    fn take_leased(
        &self,
        owner: OwnerId,
        token: LeaseToken,
    ) -> Result<(QueueName, Message), StoreError> {
        readable(self)?.take_leased(owner, token)
    }

    fn take_any(
        &self,
        owner: OwnerId,
        queue: &QueueName,
        id: MessageId,
    ) -> Result<Option<Message>, StoreError> {
        readable(self)?.take_any(owner, queue, id)
    }

    fn browse(&self, browse: &Browse) -> Result<Page, StoreError> {
        readable(self)?.browse(browse)
    }

    fn find(&self, queue: &QueueName, id: MessageId) -> Result<Option<Browsed>, StoreError> {
        readable(self)?.find(queue, id)
    }

    fn has_message(&self, sequence: Sequence) -> Result<bool, StoreError> {
        readable(self)?.has_message(sequence)
    }

    fn read_body(&self, body: &Body, offset: u64, length: u64) -> Result<Bytes, StoreError> {
        readable(self)?.read_body(body, offset, length)
    }

    fn oldest(&self, queue: &QueueName, priority: u8) -> Option<Timestamp> {
        self.inner().oldest(queue, priority)
    }

    fn key(
        &self,
        queue: &QueueName,
        key: &str,
        now: Timestamp,
    ) -> Result<Option<KnownKey>, StoreError> {
        readable(self)?.key(queue, key, now)
    }

    fn oldest_in_backlog(&self, queue: &QueueName) -> Result<Option<Timestamp>, StoreError> {
        readable(self)?.oldest_in_backlog(queue)
    }

    fn earliest(
        &self,
        queue: &QueueName,
        max: usize,
        max_bytes: u64,
    ) -> Result<Vec<Browsed>, StoreError> {
        readable(self)?.earliest(queue, max, max_bytes)
    }

    fn keys(&self, queue: &QueueName, after: &str, max: usize) -> Result<Vec<UsedKey>, StoreError> {
        readable(self)?.keys(queue, after, max)
    }

    fn state(&self, namespace: &str, key: &str) -> Result<Option<(Bytes, Revision)>, StoreError> {
        readable(self)?.state(namespace, key)
    }

    fn state_keys(
        &self,
        namespace: &str,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<String>, StoreError> {
        readable(self)?.state_keys(namespace, after, max)
    }

    fn tasks(&self, before: Option<u64>, max: usize) -> Result<Vec<(u64, Bytes)>, StoreError> {
        readable(self)?.tasks(before, max)
    }

    fn snapshot(&self) -> Result<Option<Box<dyn Snapshot>>, StoreError> {
        readable(self)?.snapshot()
    }

    fn damage(&self) -> Option<String> {
        self.on_damage()
    }

    fn damaged_messages(&self, queue: &QueueName) -> u64 {
        self.inner().damaged_messages(queue)
    }

    fn is_stalled(&self) -> bool {
        self.inner().is_stalled()
    }

    fn commit_wait(&self) -> u64 {
        self.inner().commit_wait()
    }

    fn failing_reads(&self) -> Option<String> {
        self.inner().failing_reads()
    }

    fn status(&self) -> StoreStatus {
        self.on_status(self.inner().status())
    }

    fn close(&self) {
        self.before_close();
        self.inner().close();
    }
}
