//! A channel's task. It sends batches until its queue is empty, an attempt fails, or the channel is
//! stopped.
//!
//! `batches` has its commits, `refusals` handles messages that cannot be sent, and `operator` has
//! stop, start and reset. `doubtful` selects the messages that a reset sets aside. The numbering
//! rules are in [`oncue_core::channel`].

mod batches;
mod doubtful;
mod forwarding;
mod operator;
mod refusals;

use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use oncue_core::backout::retry_delay;
use oncue_core::canary::canary;
use oncue_core::channel::{Finding, Origins, Progress, ReceiverPosition, Stop, StopCause};
use oncue_core::code::Code;
use oncue_core::definition::{ChannelAttributes, Retry};
use oncue_core::message::Message;
use oncue_core::names::ManagerName;
use oncue_core::quantity::format_millis;
use oncue_core::unit_of_work::Unit;

use self::refusals::LoneMessage;
use crate::contract::error::ApiError;
use crate::contract::home::HomeRequest;
use crate::contract::link::{LinkError, decode};
use crate::contract::transfer::{Batch, Transfer, TransferAnswer};
use crate::queues::channel::{Channel, Outage};
use crate::queues::{ManagerState, Phase};

/// The lowest bandwidth that is assumed when computing a request's timeout, in bytes per second.
const MIN_BYTES_PER_SECOND: u64 = 256 << 10;

/// The maximum length of a failure's description, in characters. The description may come from
/// another machine.
const MAX_REASON: usize = 500;

/// The reason why the channel could not send a batch. The failure does not count against any
/// message's retry limit.
enum Failed {
    Fault(String),
    Full(String),
}

impl From<ApiError> for Failed {
    fn from(error: ApiError) -> Self {
        Self::Fault(error.message)
    }
}

/// An error from a request that a channel made to the remote queue manager.
struct RequestError {
    cause: LinkError,
    /// Whether the error text of `cause` already starts with the receiver's address.
    names_address: bool,
}

impl RequestError {
    /// Wraps an error that did not come from the network transport.
    fn local(cause: LinkError) -> Self {
        Self {
            cause,
            names_address: false,
        }
    }

    /// Wraps an error of the transport.
    fn of_link(cause: LinkError) -> Self {
        let names_address = !matches!(cause, LinkError::Misconfigured(_));
        Self {
            cause,
            names_address,
        }
    }
}

/// Returns the text of a failed request, shortened to [`MAX_REASON`].
fn reason(error: &LinkError) -> String {
    format!("{:.MAX_REASON$}", error.to_string())
}

/// Returns whether an error message shows that the receiver runs an old release without AMQP
/// support.
///
/// Such a release fails to parse the batch and has no specific error code for that failure, so this
/// function matches the text of the JSON parse error.
fn released_text_means_no_amqp(message: &str) -> bool {
    message.contains("missing field")
}

/// Converts a transport error to a `RequestError`. If the receiver `to` refused the request because
/// its release lacks AMQP support, the message advises upgrading it.
fn with_upgrade_hint(error: LinkError, to: &ManagerName) -> RequestError {
    match error {
        LinkError::Refused { code, message }
            if code == Code::InvalidMessage.as_str() && released_text_means_no_amqp(&message) =>
        {
            let message = format!(
                "a message cannot be sent, because \"{to}\" runs an older version of oncue. That \
                 version would lose the message's routing key and AMQP properties. To send the \
                 message, upgrade \"{to}\""
            );
            RequestError::local(LinkError::Refused { code, message })
        }
        other => RequestError::of_link(other),
    }
}

/// The sending end of a channel.
pub(crate) struct Sender<'a> {
    shared: &'a ManagerState,
    channel: &'a Channel,
}

impl<'a> Sender<'a> {
    pub(crate) fn new(shared: &'a ManagerState, channel: &'a Channel) -> Self {
        Self { shared, channel }
    }

    /// Sends batches until no messages remain. At most one call runs per channel at a time.
    pub(crate) async fn run(&self) {
        loop {
            match self.round().await {
                Ok(Continue(())) => {}
                Ok(Break(())) => return,
                Err(failed) => return self.back_off(failed),
            }
        }
    }

    fn may_send(&self) -> bool {
        let status = self.channel.status.lock();
        status.may_send && status.progress.stop.is_none() && self.shared.phase() == Phase::Running
    }

    /// Returns whether a batch can be sent without first asking for the receiver's state.
    fn is_in_step(&self) -> bool {
        let (now, status) = (self.shared.now(), self.channel.status.lock());
        status.is_in_step && !status.receiver_clock.is_stale(now)
    }

    /// Performs one step of the channel: builds the next batch, or sends one request and handles
    /// the response.
    async fn round(&self) -> Result<ControlFlow<()>, Failed> {
        let mut held = self.channel.held.lock().await;
        if !self.may_send() {
            return Ok(Break(()));
        }
        let is_in_step = self.is_in_step();
        let batch = if is_in_step { self.batch(&held)? } else { None };
        if is_in_step && batch.is_none() {
            if self.advance(&mut held, None).await? {
                return Ok(Continue(()));
            }
            self.recovered();
            return Ok(Break(()));
        }
        drop(held);
        let sent = batch.as_ref().map(|batch| ReceiverPosition {
            origin: batch.receiver,
            last: batch.position,
            cut_at: None,
            dead_letters: 0,
            time: None,
        });
        let count = batch.as_ref().map_or(0, |batch| batch.messages.len());
        let lone = batch.as_ref().and_then(LoneMessage::of);
        let attributes = self.channel.attributes();
        let deadline = self.shared.now().after(attributes.timeout);
        let mut answer = tokio::select! {
            biased;
            answer = self.request_by(attributes, batch, None) => answer.map_err(|it| it.cause),
            () = self.shared.reached(Phase::Draining) => return Ok(Break(())),
        };
        if let (Err(error), Some(sent)) = (&answer, sent) {
            self.channel.status.lock().size.failed(sent.last, count);
            if let Some(lone) = &lone {
                self.note_refusal(lone, error, self.shared.now() >= deadline);
            }
            if canary("channel-unanswered-is-delivered") {
                answer = Ok(TransferAnswer::Stands(sent));
            }
        } else if answer.as_ref().is_err_and(|it| self.only_forwards(it)) {
            self.channel.status.lock().wants_check = false;
            self.recovered();
            return Ok(Break(()));
        } else if answer.is_err() {
            self.note_outage();
        }
        let answer = answer.map_err(|error| Failed::Fault(reason(&error)))?;
        self.handle_answer(answer, sent.is_some()).await?;
        Ok(Continue(()))
    }

    /// Sends one request and waits for its answer, within the channel's timeout.
    pub(crate) async fn exchange(&self, batch: Option<Batch>) -> Result<TransferAnswer, String> {
        self.request(batch, None).await
    }

    pub(crate) async fn request(
        &self,
        batch: Option<Batch>,
        home: Option<HomeRequest>,
    ) -> Result<TransferAnswer, String> {
        self.request_by(self.channel.attributes(), batch, home)
            .await
            .map_err(|error| reason(&error.cause))
    }

    /// Tries each address of a channel that has several, and returns the errors of those that fail.
    pub(crate) async fn failing_addresses(&self) -> Vec<String> {
        let (attributes, mut failures) = (self.channel.attributes(), Vec::new());
        for url in attributes.url.iter().filter(|_| attributes.url.len() > 1) {
            let only = ChannelAttributes {
                url: vec![url.clone()],
                ..attributes.clone()
            };
            let why = match self.request_by(only, None, None).await {
                Ok(TransferAnswer::Stands(_)) => continue,
                Ok(refusal) => format!("{url}: {}", self.describe(&refusal)),
                Err(error) if error.names_address => reason(&error.cause),
                Err(error) => format!("{url}: {}", reason(&error.cause)),
            };
            failures.push(why);
        }
        failures
    }

    async fn request_by(
        &self,
        attributes: ChannelAttributes,
        batch: Option<Batch>,
        home: Option<HomeRequest>,
    ) -> Result<TransferAnswer, RequestError> {
        let not_sent = |why: String| RequestError::local(LinkError::NotSent(why));
        let unanswered = |why: String| RequestError::local(LinkError::Unanswered(why));
        let (shared, to) = (self.shared, &self.channel.name);
        let link = shared.channels.link.as_ref();
        let link = link.ok_or_else(|| {
            not_sent(
                "this host was started without network support for channels; use a host \
                started by \"oncue serve\""
                    .to_owned(),
            )
        })?;
        let transfer = Transfer {
            from: ManagerName::new(&shared.name).map_err(|error| not_sent(error.to_string()))?,
            to: to.clone(),
            batch,
            home,
        };
        let request = transfer.to_wire().map_err(|error| not_sent(error.0))?;
        let uses_amqp = transfer.uses_amqp();
        drop(transfer);
        let limit = attributes.timeout + request.len() as u64 / MIN_BYTES_PER_SECOND * 1_000;
        let asked = shared.now();
        let reply = link.send(to, &attributes, request);
        let timed_out = || unanswered(format!("no answer within {}", format_millis(limit)));
        let answer = shared.clock.timeout(Duration::from_millis(limit), reply);
        let answer = answer.await.ok_or_else(timed_out)?;
        let answer = answer.map_err(|error| match uses_amqp {
            true => with_upgrade_hint(error, to),
            false => RequestError::of_link(error),
        })?;
        let mut answer: TransferAnswer = decode(&answer)
            .map_err(|error| unanswered(format!("the response cannot be decoded: {error}")))?;
        if let TransferAnswer::Stands(theirs) = &mut answer {
            let (time, now) = (theirs.time.take(), shared.now());
            let mut status = self.channel.status.lock();
            status.receiver_clock.record(time, asked, now);
        }
        Ok(answer)
    }

    /// Describes the receiver's response for an operator.
    pub(crate) fn describe(&self, answer: &TransferAnswer) -> String {
        let (own, peer) = (&self.shared.name, &self.channel.name);
        match answer {
            TransferAnswer::Stands(_) | TransferAnswer::Home(_) => {
                format!(
                    "queue manager \"{peer}\" did not accept the last batch of messages, and \
                    gave no reason"
                )
            }
            TransferAnswer::Full(queue) => format!("queue \"{queue}\" is full"),
            TransferAnswer::WrongManager(name) => format!(
                "the channel reached a queue manager named \"{actual:.128}\" instead of \
                 \"{peer}\". Nothing was delivered, because a channel must have the name of the \
                 queue manager that it sends to. Correct the channel's URL or that queue manager's \
                 name, then start the channel",
                actual = name.escape_debug().to_string()
            ),
            TransferAnswer::NameTaken => format!(
                "queue manager \"{peer}\" already knows this queue manager's name, \"{own}\", \
                 under a different token or as its own name. If two queue managers share the name, \
                 rename one, then start the channel. If only this channel's token has changed, run \
                 \"oncue channel release {own}\" on \"{peer}\", then start the channel"
            ),
        }
    }

    async fn handle_answer(&self, answer: TransferAnswer, had_batch: bool) -> Result<(), Failed> {
        let mut held = self.channel.held.lock().await;
        let why = self.describe(&answer);
        let cause = match answer {
            TransferAnswer::Home(_) => return Err(Failed::Fault(why)),
            TransferAnswer::Stands(theirs) => {
                return match self.compare(&mut held, &theirs).await? {
                    Finding::InStep if had_batch => Err(Failed::Fault(why)),
                    _ => Ok(()),
                };
            }
            TransferAnswer::Full(_) => {
                self.found_full(&held);
                return Err(Failed::Full(why));
            }
            TransferAnswer::WrongManager(_) => StopCause::WrongManager,
            TransferAnswer::NameTaken => StopCause::NameTaken,
        };
        let stop = Stop::new(cause, format!("because {why}"), self.shared.now());
        Ok(self.stop(&held, stop).await?)
    }

    /// Checks the receiver's report, `theirs`, against `progress`, as [`Progress::judge`] does.
    ///
    /// A first contact is also a mismatch if a waiting message predates a restore or repair. Both
    /// ends may have lost their records, so their agreement does not prove that nothing was sent.
    pub(crate) fn judge(
        &self,
        progress: &Progress,
        theirs: &ReceiverPosition,
    ) -> Result<Finding, ApiError> {
        let origin = self.channel.origin();
        let finding = progress.judge(origin, theirs);
        if finding == Finding::InStep && progress.origins.is_none() {
            // A restore or repair changes the store's origin, and the older messages sort first.
            let oldest = self.shared.store.earliest(&self.channel.queue, 1, 0)?;
            if oldest
                .iter()
                .any(|it| it.message.header.id.origin != origin)
            {
                return Ok(Finding::Mismatch(StopCause::SenderRestored));
            }
        }
        Ok(finding)
    }

    /// Compares the sender's last batch with the last batch that the receiver reports in `theirs`,
    /// and returns the result.
    ///
    /// If the receiver already has the unconfirmed batch `held`, the channel advances to the next
    /// batch. If the two ends are out of sync, the channel stops.
    async fn compare(
        &self,
        held: &mut Vec<Message>,
        theirs: &ReceiverPosition,
    ) -> Result<Finding, ApiError> {
        let (channel, mut progress) = (self.channel, self.channel.progress());
        let finding = self.judge(&progress, theirs)?;
        match finding {
            Finding::InStep => {
                progress.origins = Some(Origins {
                    sender: channel.origin(),
                    receiver: theirs.origin,
                });
                // The first batch saves the ids, but a channel that forwards may never send one.
                let has_forwarded = channel.status.lock().forwarding.has_forwarded();
                if progress.confirmed.number == 0 && has_forwarded {
                    self.save(progress, Unit::default(), held).await?;
                } else {
                    channel.status.lock().set_progress(progress, held);
                }
            }
            Finding::Delivered => {
                self.advance(held, Some(theirs)).await?;
                self.recovered();
            }
            Finding::Mismatch(cause) => {
                if canary("channel-ignores-mismatch") {
                    progress.accept(channel.origin(), theirs);
                    self.resume(held, progress).await?;
                    channel.status.lock().wants_check = false;
                    return Ok(finding);
                }
                let detail = progress.describe(cause, &channel.name, theirs);
                let mut stop = Stop::new(cause, detail, self.shared.now());
                stop.seen = Some(*theirs);
                if progress.doubts_backlog(cause, theirs) {
                    stop.doubtful_below = channel.first_id.sequence;
                }
                self.stop(held, stop).await?;
            }
        }
        let mut status = channel.status.lock();
        status.is_in_step = !matches!(finding, Finding::Mismatch(_));
        status.wants_check = false;
        Ok(finding)
    }

    fn recovered(&self) {
        let mut status = self.channel.status.lock();
        if status.outage.take().is_some() {
            tracing::info!(channel = %self.channel.name, "the channel works again");
        }
    }

    fn back_off(&self, failed: Failed) {
        let (attributes, now) = (self.channel.attributes(), self.shared.now());
        let mut status = self.channel.status.lock();
        let before = status.outage.take();
        let (why, tries) = match failed {
            Failed::Fault(why) => {
                status.is_in_step = false;
                (
                    why,
                    before.as_ref().map_or(1, |it| it.tries.saturating_add(1)),
                )
            }
            Failed::Full(why) => (why, 1),
        };
        if before.is_none() {
            tracing::warn!(channel = %self.channel.name, why, "the channel is retrying");
        }
        let retry = Retry {
            initial: attributes.retry_delay,
            max: attributes.max_retry_delay.max(attributes.retry_delay),
            jitter: 0,
        };
        status.failed_tries += 1;
        status.outage = Some(Outage {
            why,
            since: before.map_or(now, |it| it.since),
            tries,
            next_try: now.after(retry_delay(retry, tries, 0)),
        });
    }
}
