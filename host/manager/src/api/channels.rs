//! Lets operators define, control and inspect channels. The receiving end is in [`super::receive`].

use oncue_core::channel::Finding;
use oncue_core::code::Code;
use oncue_core::definition::ChannelPatch;
use oncue_core::names::ManagerName;

use super::handle::Channels;
use crate::contract::channel::{
    ChannelAction, ChannelOrder, ChannelView, ChannelsView, PingView, ResetChoice, ResetView,
};
use crate::contract::command::Command;
use crate::contract::error::ApiError;
use crate::contract::transfer::TransferAnswer;
use crate::queues::departed_keys::doubt_keys_sent_to;
use crate::tasks::channel::Sender;

impl Channels<'_> {
    /// Lists all outgoing channels, and the remote managers that have sent messages to this
    /// manager.
    ///
    /// # Errors
    /// The store could not be read.
    pub fn list(self) -> Result<ChannelsView, ApiError> {
        let all = self.shared.channels.all();
        Ok(ChannelsView {
            channels: all.iter().map(|it| it.view(self.shared)).collect(),
            senders: self.senders()?,
        })
    }

    /// Returns one channel.
    ///
    /// # Errors
    /// `unknown-channel`.
    pub fn get(self, name: &ManagerName) -> Result<ChannelView, ApiError> {
        Ok(self.shared.channels.named(name)?.view(self.shared))
    }

    /// Creates a channel with its transmission queue, or alters an existing channel. The returned
    /// flag is true if the channel was created.
    ///
    /// # Errors
    /// `invalid-definition` with all validation errors, or a failed write.
    pub async fn define(
        self,
        name: ManagerName,
        patch: ChannelPatch,
    ) -> Result<(ChannelView, bool), ApiError> {
        let order = |answer| ChannelOrder::Define(Box::new(patch), answer);
        let is_new = self
            .try_ask(|answer| Command::Channel(name.clone(), order(answer)))
            .await?;
        Ok((self.get(&name)?, is_new))
    }

    /// Alters a channel.
    ///
    /// # Errors
    /// Same as [`Channels::define`], or `unknown-channel`.
    pub async fn alter(
        self,
        name: ManagerName,
        patch: ChannelPatch,
    ) -> Result<ChannelView, ApiError> {
        self.shared.channels.named(&name)?;
        Ok(self.define(name, patch).await?.0)
    }

    /// Deletes a channel and its empty transmission queue. The sequence number of the last sent
    /// batch is kept, because the receiver will expect it if the channel is defined again.
    ///
    /// # Errors
    /// `unknown-channel`, `queue-not-empty`, `queue-in-use`.
    pub async fn delete(self, name: ManagerName) -> Result<(), ApiError> {
        self.try_ask(|answer| Command::Channel(name, ChannelOrder::Delete(answer)))
            .await
    }

    /// Stops a channel. It stays stopped across restarts. A batch that was already sent may still
    /// arrive.
    ///
    /// # Errors
    /// `unknown-channel`, or a failed write.
    pub async fn stop(self, name: ManagerName) -> Result<ChannelView, ApiError> {
        self.operate(&name, ChannelAction::Stop).await?;
        self.get(&name)
    }

    /// Starts a stopped channel. If the channel is waiting to retry, it retries immediately.
    ///
    /// A channel stops itself when its two ends disagree about the last delivered batch of
    /// messages. Starting it does not fix such a mismatch, so it would stop again.
    ///
    /// # Errors
    /// Same as [`Channels::stop`].
    pub async fn start(self, name: ManagerName) -> Result<ChannelView, ApiError> {
        self.operate(&name, ChannelAction::Start).await?;
        self.get(&name)
    }

    /// Resets and restarts a stopped channel. The remote queue manager does not have to be
    /// reachable.
    ///
    /// If the two ends disagreed about what was delivered, sending continues after the last batch
    /// that the remote manager reported. `choice` decides what happens to messages that may already
    /// have been delivered.
    ///
    /// # Errors
    /// Same as [`Channels::stop`], or `channel-not-stopped`.
    pub async fn reset(
        self,
        name: ManagerName,
        choice: ResetChoice,
    ) -> Result<ResetView, ApiError> {
        let set_aside = self.operate(&name, ChannelAction::Reset(choice)).await?;
        Ok(ResetView {
            set_aside,
            channel: self.get(&name)?,
        })
    }

    async fn operate(self, name: &ManagerName, action: ChannelAction) -> Result<u64, ApiError> {
        let order = |answer| ChannelOrder::Operate(action, answer);
        self.try_ask(|answer| Command::Channel(name.clone(), order(answer)))
            .await
    }

    /// Tests a channel's connection, access token and remote manager name.
    ///
    /// Also checks that both ends agree on the last delivered batch of messages. A mismatch makes
    /// the channel stop, so that an operator can reset it.
    ///
    /// # Errors
    /// `unknown-channel`, or `channel-failed` with the reason.
    pub async fn ping(self, name: ManagerName) -> Result<PingView, ApiError> {
        let channel = self.shared.channels.named(&name)?;
        let sender = Sender::new(self.shared, &channel);
        let failed = |why| ApiError::new(Code::ChannelFailed, format!("channel \"{name}\": {why}"));
        let (began, before) = (self.shared.now(), channel.progress());
        let theirs = match sender.exchange(None).await.map_err(failed)? {
            TransferAnswer::Stands(theirs) => theirs,
            refusal => return Err(failed(sender.describe(&refusal))),
        };
        let mut mismatch = match sender.judge(&before, &theirs)? {
            // If a batch was sent in the meantime, the response cannot be compared.
            Finding::Mismatch(cause) if before == channel.progress() => {
                doubt_keys_sent_to(self.shared, &name, cause).await?;
                let detail = before.describe(cause, &name, &theirs);
                Some(format!("it cannot send {detail}"))
            }
            _ => None,
        };
        if let Some(text) = &mut mismatch {
            // Make the channel detect the mismatch and stop, because only a stopped channel can be
            // reset.
            let mut status = channel.status.lock();
            (status.is_in_step, status.wants_check) = (false, true);
            if !status.may_send && status.progress.stop.is_none() {
                let hint = format!(
                    ". Only a stopped channel can be reset. If sending is paused, resume it first \
                     (see \"oncue explain {queue}\"), so that the channel stops without sending \
                     anything",
                    queue = channel.queue
                );
                text.push_str(&hint);
            }
            drop(status);
            if let Some(queue) = self.shared.queue_state(&channel.queue) {
                self.shared.mark(&queue);
            }
        }
        let round_trip = self.shared.now().since(began);
        Ok(PingView {
            name,
            round_trip,
            last_batch: theirs.last.number,
            mismatch,
            failing: sender.failing_addresses().await,
        })
    }
}
