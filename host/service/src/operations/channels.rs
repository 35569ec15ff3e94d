//! Channels to other queue managers, and the batches that theirs deliver.

use std::sync::Arc;

use bytes::Bytes;
use oncue_access::audit::Entry;
use oncue_access::identity::{ExchangeRight, Right};
use oncue_api_types::ResetView;
use oncue_core::definition::ChannelPatch;
use oncue_core::exchange::ExchangeName;
use oncue_core::names::ManagerName;
use oncue_manager::contract::channel::{
    ChannelView, ChannelsView, PingView, ResetChoice, SenderRights, SenderView,
};
use oncue_manager::contract::status::VisibleQueues;

use super::facet::facet;
use crate::error::Result;
use crate::operation::Operation::*;
use crate::redaction;
use crate::session::Subject::*;

facet!(Channels, channels, "channels");

impl Channels<'_> {
    /// Returns the channels, and the managers that send to this one.
    pub async fn list(self) -> Result<ChannelsView> {
        let work = self.blocking(|handle| handle.channels().list());
        self.perform(ListChannels, OnHost, work).await
    }

    /// Returns one channel.
    pub async fn show(self, name: ManagerName) -> Result<ChannelView> {
        let work = self.blocking(move |handle| handle.channels().get(&name));
        self.perform(ShowChannel, OnHost, work).await
    }

    /// Creates a channel or patches an existing one. Also returns whether it was created.
    pub async fn define(
        self,
        name: &ManagerName,
        patch: ChannelPatch,
    ) -> Result<(ChannelView, bool)> {
        let work = self.handle().channels().define(name.clone(), patch);
        self.perform(DefineChannel, OnObject(name.as_str()), work)
            .await
    }

    /// Patches an existing channel.
    pub async fn alter(self, name: &ManagerName, patch: ChannelPatch) -> Result<ChannelView> {
        let work = self.handle().channels().alter(name.clone(), patch);
        self.perform(AlterChannel, OnObject(name.as_str()), work)
            .await
    }

    /// Deletes a channel and its transmission queue.
    pub async fn delete(self, name: &ManagerName) -> Result<()> {
        let work = self.handle().channels().delete(name.clone());
        self.perform(DeleteChannel, OnObject(name.as_str()), work)
            .await
    }

    /// Stops a channel.
    pub async fn stop(self, name: &ManagerName) -> Result<ChannelView> {
        let work = async {
            let queue = self.handle().channels().get(name)?.transmission_queue;
            self.check_queue_stop(&queue)?;
            self.handle().channels().stop(name.clone()).await
        };
        let view = self
            .perform(StopChannel, OnObject(name.as_str()), work)
            .await?;
        Ok(redaction::channel(self.identity(), view))
    }

    /// Starts a channel.
    pub async fn start(self, name: &ManagerName) -> Result<ChannelView> {
        let work = self.handle().channels().start(name.clone());
        let view = self
            .perform(StartChannel, OnObject(name.as_str()), work)
            .await?;
        Ok(redaction::channel(self.identity(), view))
    }

    /// Resynchronises a stopped channel by adopting the sequence number of the receiving queue
    /// manager. `choice` decides whether messages whose delivery is in doubt are sent again or
    /// moved to the dead-letter queue.
    pub async fn reset(self, name: &ManagerName, choice: ResetChoice) -> Result<ResetView> {
        let work = async {
            if matches!(choice, ResetChoice::SetAside) {
                self.check_set_aside(&self.handle().channels().get(name)?.transmission_queue)?;
            }
            self.handle().channels().reset(name.clone(), choice).await
        };
        let count = |view: &ResetView, entry: &mut Entry| {
            entry.messages = matches!(choice, ResetChoice::SetAside).then_some(view.set_aside);
        };
        let subject = OnObject(name.as_str());
        let mut view = self
            .perform_with(ResetChannel, subject, work, count)
            .await?;
        view.channel = redaction::channel(self.identity(), view.channel);
        Ok(view)
    }

    /// Tests a channel without sending a message.
    pub async fn ping(self, name: &ManagerName) -> Result<PingView> {
        let work = self.unless_stopping(self.handle().channels().ping(name.clone()));
        let view = self
            .perform(PingChannel, OnObject(name.as_str()), work)
            .await?;
        Ok(redaction::ping(self.identity(), view))
    }

    /// Forgets which access token the sending queue manager `name` uses, so that another token can
    /// send under that name.
    pub async fn release_sender(self, name: &ManagerName) -> Result<SenderView> {
        let work = self.handle().channels().release_sender(name);
        self.perform(ReleaseSender, OnObject(name.as_str()), work)
            .await
    }

    /// Accepts an encoded batch from another queue manager's channel, and returns the encoded
    /// response.
    pub async fn receive(self, batch: Bytes) -> Result<Bytes> {
        let sender = Arc::clone(&self.principal.identity);
        let publisher = Arc::clone(&sender);
        let may_publish = move |name: &str| {
            ExchangeName::new(name)
                .is_ok_and(|it| publisher.may_on_exchange(ExchangeRight::Publish, &it))
        };
        let of_clients = [Right::Put, Right::Get, Right::Browse];
        let rights = SenderRights {
            identity: self.putter(),
            is_restricted: !sender.may(Right::Transfer),
            manager: sender.grants.sends_as.clone(),
            forwards: VisibleQueues::by(move |queue| {
                of_clients.iter().all(|right| sender.may_on(*right, queue))
            }),
            queues: self.queues_with(Right::Transfer),
            exchanges: Some(Arc::new(may_publish)),
            reply_addresses: self.reply_addresses_of_sender(),
        };
        let work = self.handle().channels().receive(rights, batch);
        self.perform(ReceiveBatch, OnHost, work).await
    }
}
