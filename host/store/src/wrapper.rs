//! A store in front of another. Every call is forwarded here and nowhere else, so a wrapper cannot
//! leave one out; it overrides the hooks that it needs.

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

/// Whatever implements this is a [`Store`]. With no hook overridden it behaves as the inner one.
pub trait Wrapper: Send + Sync + 'static {
    /// The store that does the work.
    fn inner(&self) -> &dyn Store;

    /// The sink that the inner store gets in place of `sink`.
    fn on_attach(&self, sink: Arc<dyn ChangeSink>) -> Arc<dyn ChangeSink> {
        sink
    }

    /// Called before each read or take that can fail.
    ///
    /// # Errors
    /// What that call is to fail with.
    fn before_read(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Sees what [`Store::take`] or [`Store::take_uncommitted`] has found, before its caller does.
    fn after_take(&self, _taken: &[Message]) {}

    /// Stands in for [`Store::commit`].
    fn on_commit(&self, unit: Unit) -> Commit {
        self.inner().commit(unit)
    }

    /// False turns [`Store::pipelines`] off.
    fn allows_pipelining(&self) -> bool {
        true
    }

    /// May change what [`Store::status`] answers.
    fn on_status(&self, status: StoreStatus) -> StoreStatus {
        status
    }

    /// Stands in for [`Store::damage`].
    fn on_damage(&self) -> Option<String> {
        self.inner().damage()
    }

    /// Called before the inner store is closed.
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

    fn status(&self) -> StoreStatus {
        self.on_status(self.inner().status())
    }

    fn close(&self) {
        self.before_close();
        self.inner().close();
    }
}
