//! A guest's calls to queues and state: made and recorded on a host, looked up in a replay.
//!
//! Only the world's part of an answer is replayed. Grants, limits and the unit's own writes are
//! worked out anew, so that another version or manifest meets the rules that a host would apply.

use std::future::pending;
use std::sync::Arc;

use bytes::Bytes;
use oncue_core::code::Code;
use oncue_core::definition::QueueAttributes;
use oncue_core::definition::limits::MAX_MESSAGE_LENGTH;
use oncue_core::message::{Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::outcome::{CallEnd, Outcome};
use oncue_core::queue::Counts;
use oncue_core::time::{Millis, Skew};
use oncue_store::{Browsed, MessageState, Page};

use super::failure::left_out;
use crate::contract::port::{GetOptions, Got, PortError, PutRequest};
use crate::contract::recording::{Answer, Blob, Call, RecordedMessage};
use crate::contract::task::{CallReport, Delivered};
use crate::queues::{Phase, QueueState};
use crate::tasks::TaskSession;

impl TaskSession {
    /// Gets a message under syncpoint.
    ///
    /// # Errors
    /// See [`PortError`].
    pub async fn get(&self, options: GetOptions) -> Result<Got, PortError> {
        if let Some(shadow) = self.shadow.get() {
            return Box::pin(shadow.get(self, options)).await;
        }
        let queue = options.queue.as_ref().unwrap_or(&self.spec.queue).clone();
        let id = options.id.map(|id| id.to_string());
        let select = id.or_else(|| options.correlation_id.clone());
        let is_next = select.is_none() && queue == self.spec.queue;
        let call = Call::Get {
            queue: queue.clone(),
            select,
        };
        if !self.is_replay() {
            let answer = |got: &Got| match got {
                Got::Message(message) => Answer::Message(RecordedMessage(Arc::clone(message))),
                Got::Empty => Answer::Empty,
                Got::Stop => Answer::Stop,
            };
            return self.recorded(call, self.get_live(options), answer).await;
        }
        self.skip_wait(options.wait.unwrap_or(0));
        match self.replayed(&call, self.may_get(&queue)).await? {
            Some(Answer::Message(RecordedMessage(message))) => {
                self.unit.lock().got(Arc::clone(&message), None);
                Ok(Got::Message(message))
            }
            Some(Answer::Empty) => Ok(Got::Empty),
            Some(Answer::Stop) => Ok(Got::Stop),
            // A cured handler asks for more, and a host may always say stop.
            None if is_next => Ok(Got::Stop),
            _ => Err(self.unanswered(&call)),
        }
    }

    /// Looks at committed messages.
    ///
    /// # Errors
    /// See [`PortError`].
    pub async fn browse(
        &self,
        queue: &QueueName,
        cursor: Option<String>,
        max: u32,
    ) -> Result<Page, PortError> {
        if let Some(shadow) = self.shadow.get() {
            return Box::pin(shadow.browse(self, queue, cursor, max)).await;
        }
        let call = Call::Browse {
            queue: queue.clone(),
        };
        if !self.is_replay() {
            let answer = |page: &Page| Answer::Page {
                messages: page
                    .messages
                    .iter()
                    .map(|found| browsed(queue, &found.message))
                    .collect(),
                next: page.next.clone(),
            };
            return self
                .recorded(call, self.browse_live(queue, cursor, max), answer)
                .await;
        }
        let grant = self.granted("browse", self.may_browse(queue), queue);
        let Some(Answer::Page { messages, next }) = self.replayed(&call, grant).await? else {
            return Err(self.unanswered(&call));
        };
        let messages = messages.iter().map(|found| Browsed {
            message: found.0.message.clone(),
            state: MessageState::Ready,
        });
        Ok(Page {
            messages: messages.collect(),
            next,
        })
    }

    /// Committed messages on a queue.
    ///
    /// # Errors
    /// See [`PortError`].
    pub async fn depth(&self, queue: &QueueName) -> Result<u64, PortError> {
        if let Some(shadow) = self.shadow.get() {
            return Box::pin(shadow.depth(self, queue)).await;
        }
        let call = Call::Depth {
            queue: queue.clone(),
        };
        if !self.is_replay() {
            return self
                .recorded(call, self.depth_live(queue), |depth| Answer::Depth(*depth))
                .await;
        }
        match self.replayed(&call, self.may_count(queue)).await? {
            Some(Answer::Depth(depth)) => Ok(depth),
            _ => Err(self.unanswered(&call)),
        }
    }

    /// Puts a request at once and waits for its reply.
    ///
    /// # Errors
    /// See [`PortError`].
    pub async fn request(
        &self,
        request: PutRequest,
        wait: Millis,
    ) -> Result<Arc<Delivered>, PortError> {
        if let Some(shadow) = self.shadow.get() {
            return Box::pin(shadow.request(self, request, wait)).await;
        }
        let call = Call::Request {
            queue: request.queue.clone(),
        };
        if !self.is_replay() {
            let answer =
                |reply: &Arc<Delivered>| Answer::Message(RecordedMessage(Arc::clone(reply)));
            return self
                .recorded(call, self.request_live(request, wait), answer)
                .await;
        }
        self.skip_wait(wait);
        match self
            .replayed(&call, self.may_put(&request.queue).map(|route| route.queue))
            .await?
        {
            Some(Answer::Message(reply)) => Ok(reply.0),
            _ => Err(self.unanswered(&call)),
        }
    }

    /// Puts a message as part of the unit of work; answers its id. It becomes visible with the
    /// commit.
    ///
    /// # Errors
    /// See [`PortError`].
    pub fn put(&self, request: PutRequest) -> Result<MessageId, PortError> {
        let Some(recorded) = self.player().map(|mut player| player.take_put(&request)) else {
            let call = Call::Put {
                queue: request.queue.clone(),
            };
            let result = self.add_put(request);
            self.recorder
                .lock()
                .add(call, answer_of(&result, |id| Answer::Id(*id)));
            return result;
        };
        match recorded {
            Some(Answer::Refused(error)) if is_of_the_queue(&error) => Err(error),
            Some(Answer::Id(id)) => self.add_put(request).map(|_| id),
            _ => self.add_put(request),
        }
    }

    /// The handler commits its unit of work and begins another.
    ///
    /// # Errors
    /// [`PortError::Conflict`] when a state key changed meanwhile: the unit is undone, uncharged.
    /// Another error when the store does not write; then too the unit is undone.
    pub async fn commit(&self) -> Result<(), PortError> {
        if let Some(shadow) = self.shadow.get() {
            return Box::pin(shadow.commit(self)).await;
        }
        if let Some(mut player) = self.player() {
            let unit = self.take_unit();
            if let Some(Answer::Refused(error)) = player.take(&Call::Commit) {
                return Err(error);
            }
            player.state.extend(unit.writes);
            return Ok(());
        }
        let result = self
            .recorded(Call::Commit, self.commit_live(), |()| Answer::Done)
            .await;
        self.recorder.lock().unit_ended();
        result
    }

    /// The handler undoes its unit of work and begins another: a failed unit, with blame.
    pub async fn backout(&self) {
        if let Some(shadow) = self.shadow.get() {
            return Box::pin(shadow.backout(self)).await;
        }
        let end = CallEnd::Stopped {
            outcome: Outcome::BackedOut,
            detail: "the handler backed its unit of work out".to_owned(),
            backtrace: None,
        };
        if !self.is_replay() {
            self.undo_unit(&CallReport {
                end,
                fuel: 0,
                log_tail: String::new(),
            })
            .await;
            let mut recorder = self.recorder.lock();
            recorder.add(Call::Backout, Answer::Done);
            recorder.unit_ended();
            return;
        }
        self.take_unit();
        if let Some(mut player) = self.player() {
            // A recorded one came before the failure; any other is the failure.
            if player.find(&Call::Backout).is_some() {
                player.take(&Call::Backout);
                return;
            }
            player.ended(&end);
        }
        self.shared.enter(Phase::Cancelling);
        pending().await
    }

    /// Notes a state value that the running call has not written itself.
    pub(crate) fn record_state(&self, key: &str, value: Option<&Bytes>) {
        let call = Call::State {
            key: key.to_owned(),
        };
        self.recorder
            .lock()
            .add(call, Answer::Value(value.cloned().map(Blob)));
    }

    /// Such a value in a replay. A key that is read more often than it was has not changed.
    pub(crate) fn replay_state(
        &self,
        key: &str,
        stored: String,
    ) -> Result<Option<Bytes>, PortError> {
        let call = Call::State {
            key: key.to_owned(),
        };
        if let Some(mut player) = self.player() {
            if let (None, Some(known)) = (player.find(&call), player.state.get(&stored)) {
                return Ok(known.clone());
            }
            if let Some(Answer::Value(value)) = player.take(&call) {
                let value = value.map(|value| value.0);
                player.state.insert(stored, value.clone());
                return Ok(value);
            }
        }
        Err(self.unanswered(&call))
    }

    /// A page of stored state keys, which `read` takes from the store.
    pub(crate) fn stored_keys(
        &self,
        after: Option<&str>,
        read: impl FnOnce() -> Result<Vec<String>, PortError>,
    ) -> Result<Vec<String>, PortError> {
        let call = Call::StateKeys {
            after: after.map(str::to_owned),
        };
        if !self.is_replay() {
            let keys = read()?;
            self.recorder.lock().add(call, Answer::Keys(keys.clone()));
            return Ok(keys);
        }
        match self.recorded_answer(&call) {
            Some(Answer::Keys(keys)) => Ok(keys),
            _ => Err(self.unanswered(&call)),
        }
    }

    /// In a replay every queue is there and has room, unless the recording says otherwise.
    pub(crate) fn replay_queue(&self, queue: &QueueName) -> Option<Arc<QueueState>> {
        self.is_replay().then(|| {
            let attributes = QueueAttributes {
                max_message_length: MAX_MESSAGE_LENGTH,
                ..QueueAttributes::default()
            };
            QueueState::new(queue.clone(), Arc::new(attributes), &Counts::default())
        })
    }

    /// Notes a call before it is made, since the deadline may end the guest while it waits.
    async fn recorded<T>(
        &self,
        call: Call,
        live: impl Future<Output = Result<T, PortError>>,
        answer: impl FnOnce(&T) -> Answer,
    ) -> Result<T, PortError> {
        let slot = self.record_call(call);
        let result = live.await;
        if let Some(slot) = slot {
            self.record_answer(slot, answer_of(&result, answer));
        }
        result
    }

    async fn replayed(
        &self,
        call: &Call,
        grant: Result<Arc<QueueState>, PortError>,
    ) -> Result<Option<Answer>, PortError> {
        let answer = self.recorded_answer(call);
        grant?;
        match answer {
            Some(Answer::Refused(PortError::NotGranted(_))) => Ok(None),
            Some(Answer::Refused(error)) => Err(error),
            Some(Answer::Pending) => pending().await,
            answer => Ok(answer),
        }
    }
}

fn answer_of<T>(result: &Result<T, PortError>, answer: impl FnOnce(&T) -> Answer) -> Answer {
    result
        .as_ref()
        .map_or_else(|error| Answer::Refused(error.clone()), answer)
}

/// Whether a put was refused for the state or the attributes of its queue.
fn is_of_the_queue(error: &PortError) -> bool {
    match error {
        PortError::Full(_) | PortError::UnknownQueue(_) | PortError::TooLarge(_) => true,
        PortError::Other(text) => {
            matches!(
                Code::split(text).1,
                Some(Code::PutDisabled | Code::DuplicateKey)
            )
        }
        _ => false,
    }
}

/// What a guest learns of a message by browsing: not its body.
fn browsed(queue: &QueueName, message: &Message) -> RecordedMessage {
    RecordedMessage(Arc::new(Delivered {
        queue: queue.clone(),
        message: Message {
            header: message.header.clone(),
            attempts: message.attempts,
            body: left_out(message),
            dead_letter: None,
        },
        skew: Skew::default(),
        attempts_left: 0,
        fresh: false,
    }))
}
