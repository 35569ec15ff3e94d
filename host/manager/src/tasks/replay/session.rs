//! Implements a handler's operations during a replay.
//!
//! Only results that came from outside the task are replayed. Permissions, limits and the unit of
//! work's own writes are evaluated again, so that a different handler version or manifest is
//! subject to the same rules as on a host.

use std::future::pending;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use oncue_core::definition::QueueAttributes;
use oncue_core::definition::limits::MAX_MESSAGE_LENGTH;
use oncue_core::message::{Body, MessageId};
use oncue_core::names::QueueName;
use oncue_core::outcome::{CallEnd, Failure};
use oncue_core::queue::Counts;
use oncue_core::sql::{SqlError, SqlRequest, SqlResult};
use oncue_core::time::Millis;
use oncue_store::{Browsed, MessageState, Page};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::player::Player;
use super::transactions::Transactions;
use crate::contract::idempotency::scope_to_content;
use crate::contract::port::{GetOptions, Got, PortError, PutRequest};
use crate::contract::recording::{Answer, Call, GuestClock, RecordedMessage, Recording};
use crate::contract::replay::{AbortRules, Arguments, ReplayEnd, Replayed, is_refusal_by_queue};
use crate::contract::routing::Publish;
use crate::contract::state_value::{Expiry, encode, has_expired};
use crate::contract::task::{CallReport, Delivered, TaskCost};
use crate::observe::masking::Secrets;
use crate::queues::route::Route;
use crate::queues::{Phase, QueueState};
use crate::tasks::handler::Handler;
use crate::tasks::mode::{Mode, get_call};
use crate::tasks::open_unit::OpenUnit;
use crate::tasks::progress::backed_out;
use crate::tasks::publish::stand_in_put;
use crate::tasks::state::KeyPage;
use crate::tasks::task::Task;

/// A task whose inputs come from a recording.
pub(crate) struct ReplaySession {
    task: Task,
    player: Mutex<Player>,
    transactions: Mutex<Transactions>,
    /// The first commit error that did not occur in the original run.
    ///
    /// It makes the replay fail even if the handler ignores the error, as would happen in
    /// production.
    failed_commit: OnceLock<PortError>,
}

impl ReplaySession {
    pub(crate) fn new(
        task: Task,
        recording: Recording,
        rules: AbortRules,
        done: oneshot::Sender<Replayed>,
    ) -> Self {
        Self {
            task,
            player: Mutex::new(Player::new(recording, done)),
            transactions: Mutex::new(Transactions::new(rules)),
            failed_commit: OnceLock::new(),
        }
    }

    /// Returns the result that the operation `call` had in the original run, if it was recorded.
    /// Each recorded result is returned only once, in order.
    pub(crate) fn recorded_answer(&self, call: &Call) -> Option<Answer> {
        let mut call = call.clone();
        // The recording has placeholders for secrets, so the call is masked in the same way.
        let secrets = || Secrets::with_placeholders(self.task.notes.secrets());
        match &mut call {
            Call::Http { url, .. } => secrets().mask_url(url),
            Call::Sql { statement, .. } => {
                secrets().mask_text(statement);
            }
            _ => {}
        }
        self.player.lock().take(&call)
    }

    /// Ends the replay because the handler attempted an operation that is not in the recording.
    pub(crate) fn unanswered(&self, call: &Call) -> PortError {
        let hint = if matches!(call, Call::State { .. }) {
            "; give one with --state KEY=VALUE"
        } else {
            ""
        };
        self.diverge(&format!("a response to this {call}{hint}"))
    }

    /// Ends the replay because the handler needs `what`, which the recording lacks.
    pub(crate) fn diverge(&self, what: &str) -> PortError {
        let reason = format!("the recording does not have {what}");
        let end = ReplayEnd::Diverged(reason.clone());
        self.player.lock().end.get_or_insert(end);
        self.task.shared.enter(Phase::Cancelling);
        PortError::Cut(reason)
    }

    /// Returns the result that the operation `call` had in the original run.
    ///
    /// `access` is the result of checking the operation against the handler's current permissions.
    /// A denial takes precedence over the recorded result.
    async fn replayed(
        &self,
        call: &Call,
        access: Result<(), PortError>,
    ) -> Result<Option<Answer>, PortError> {
        let answer = self.recorded_answer(call);
        // The store of a replay is empty, so every queue is assumed to exist.
        if !matches!(access, Err(PortError::UnknownQueue(_))) {
            access?;
        }
        match answer {
            Some(Answer::Refused(PortError::NotGranted(_))) => Ok(None),
            Some(Answer::Refused(error)) => Err(error),
            Some(Answer::Pending) => pending().await,
            answer => Ok(answer),
        }
    }

    /// Returns whether the state value `stored` expires before the handler's deadline.
    fn may_expire(&self, stored: &[u8]) -> bool {
        let deadline = self.task.spec.attributes.deadline;
        has_expired(stored, || self.task.shared.now().after(deadline))
    }

    /// Replaces the open unit of work with an empty one, and returns the old unit. A replay never
    /// commits it to the store.
    fn take_unit(&self) -> OpenUnit {
        let mut unit = self.task.unit.lock();
        let next = OpenUnit::new(unit.owner);
        std::mem::replace(&mut *unit, next)
    }

    /// Checks whether `unit` could be committed, without committing anything.
    ///
    /// Fails as a real commit would if a database transaction is aborted or the output is too
    /// large.
    fn check_commit(&self, unit: &OpenUnit) -> Result<(), PortError> {
        let mut transactions = self.transactions.lock();
        transactions.commit(&self.task, unit.output_bytes)
    }
}

impl Mode for ReplaySession {
    fn task(&self) -> &Task {
        &self.task
    }

    async fn drain(&self, handler: &mut impl Handler) {
        let Some(message) = self.player.lock().recording.message.clone() else {
            self.diverge("the handler's input message");
            return;
        };
        self.task.unit.lock().got(Arc::clone(&message.0), None);
        self.end_call(handler.call(&message.0).await).await;
    }

    async fn end_call(&self, mut report: CallReport) {
        if report.end == CallEnd::Ok {
            let last = self.check_commit(&self.take_unit()).err();
            if let Some(error) = self.failed_commit.get().or(last.as_ref()) {
                let (reason, after) = (error.to_string(), None);
                report.end = CallEnd::Failed(Failure::Retry { reason, after });
            }
        }
        self.player.lock().ended(&report.end);
    }

    async fn get(&self, options: GetOptions) -> Result<Got, PortError> {
        let (call, own) = (get_call(&self.task, &options), &self.task.spec.queue);
        let queue = options.queue.as_ref().unwrap_or(own);
        let is_next = matches!(call, Call::Get { select: None, .. }) && queue == own;
        let waits = options.wait.unwrap_or(0) > 0;
        self.player.lock().has_skipped_wait |= waits;
        // `Call::Get` has only one selector, and does not show which kind it is.
        let selectors = (options.id.is_some(), options.correlation_id.as_deref());
        let arguments = Arguments::new(options.wait.unwrap_or(0), selectors);
        self.player.lock().note_arguments(&call, arguments);
        let access = self.task.may_get(queue).map(drop);
        match self.replayed(&call, access).await? {
            Some(Answer::Message(RecordedMessage(message))) => {
                self.task.unit.lock().got(Arc::clone(&message), None);
                Ok(Got::Message(message))
            }
            Some(Answer::Empty) => {
                if waits {
                    self.player.lock().empty_wait.get_or_insert(call);
                }
                Ok(Got::Empty)
            }
            Some(Answer::Stop) => Ok(Got::Stop),
            // A fixed handler asks for more messages, and a host may always reply with stop.
            None if is_next => Ok(Got::Stop),
            _ => Err(self.unanswered(&call)),
        }
    }

    async fn browse(
        &self,
        queue: &QueueName,
        cursor: Option<String>,
        limit: u32,
    ) -> Result<Page, PortError> {
        let call = Call::Browse {
            queue: queue.clone(),
        };
        let arguments = Arguments::new(0, (cursor, limit));
        self.player.lock().note_arguments(&call, arguments);
        let access = self.task.may_browse(queue).map(drop);
        let Some(Answer::Page { messages, next }) = self.replayed(&call, access).await? else {
            return Err(self.unanswered(&call));
        };
        let messages = Vec::from_iter(messages.iter().map(|found| Browsed {
            message: found.0.message.clone(),
            state: MessageState::Ready,
        }));
        Ok(Page {
            messages,
            damaged: 0,
            next,
        })
    }

    async fn depth(&self, queue: &QueueName) -> Result<u64, PortError> {
        let access = self.task.may_count(queue).map(drop);
        let call = Call::Depth {
            queue: queue.clone(),
        };
        match self.replayed(&call, access).await? {
            Some(Answer::Depth(depth)) => Ok(depth),
            _ => Err(self.unanswered(&call)),
        }
    }

    async fn request(
        &self,
        request: PutRequest,
        wait: Millis,
    ) -> Result<Arc<Delivered>, PortError> {
        self.player.lock().has_skipped_wait |= wait > 0;
        let queue = request.queue;
        let (access, call) = (self.task.may_put(&queue).map(drop), Call::Request { queue });
        let arguments = Arguments::new(wait, ());
        self.player.lock().note_arguments(&call, arguments);
        match self.replayed(&call, access).await? {
            Some(Answer::Message(reply)) => Ok(reply.0),
            _ => Err(self.unanswered(&call)),
        }
    }

    async fn sql(&self, request: SqlRequest) -> Result<SqlResult, PortError> {
        let call = Call::from(&request);
        let answer = self.replayed(&call, Ok(())).await?;
        let database = match self.task.may_query(request.database.as_deref()) {
            Ok(database) => database,
            Err(error) => return Ok(Err(error)),
        };
        match answer {
            Some(Answer::Sql(result)) if !matches!(*result, Err(SqlError::NotGranted(_))) => {
                let mut transactions = self.transactions.lock();
                transactions.ran(&self.task, database, &request.action, &result);
                Ok(*result)
            }
            _ => Err(self.unanswered(&call)),
        }
    }

    async fn commit(&self) -> Result<(), PortError> {
        let unit = self.take_unit();
        let checked = self.check_commit(&unit);
        let mut player = self.player.lock();
        if let Some(Answer::Refused(error)) = player.take(&Call::Commit) {
            return Err(error);
        }
        if let Err(error) = checked {
            self.failed_commit.get_or_init(|| error.clone());
            return Err(error);
        }
        player.state.extend(unit.writes);
        Ok(())
    }

    async fn backout(&self) {
        self.take_unit();
        self.transactions.lock().roll_back();
        // A recorded backout came before the failure. Any other backout is the failure.
        if self.player.lock().find(&Call::Backout).is_some() {
            self.player.lock().take(&Call::Backout);
            return;
        }
        self.player.lock().ended(&backed_out());
        self.task.shared.enter(Phase::Cancelling);
        pending().await
    }

    fn put(&self, request: PutRequest) -> Result<MessageId, PortError> {
        let recorded_id = match self.player.lock().take_put(&request) {
            Some(Answer::Refused(error)) if is_refusal_by_queue(&error) => return Err(error),
            Some(Answer::Id(id)) => Some(id),
            _ => None,
        };
        let route = match self.task.may_put(&request.queue) {
            Err(PortError::UnknownQueue(_)) => Route::onto(assumed_queue(&request.queue)),
            route => route?,
        };
        let next_id = || self.task.shared.store.next_id();
        let (queue, size) = (request.queue.clone(), request.body.len());
        let id = self.task.add_put(&route, request, next_id)?;
        let mut player = self.player.lock();
        player.accepted(queue, size);
        Ok(recorded_id.unwrap_or_else(|| player.id_shift.apply(id)))
    }

    async fn publish(&self, publish: Publish) -> Result<u32, PortError> {
        let recorded = self.player.lock().take_publish(&publish);
        self.task.may_publish(&publish.exchange)?;
        let recorded_queues = match recorded {
            Some(Answer::Refused(error)) if is_refusal_by_queue(&error) => return Err(error),
            Some(Answer::Queues(queues)) => Some(queues),
            _ => None,
        };
        let mut put = stand_in_put(publish)?;
        if recorded_queues.is_some() {
            // The host accepted this publish, so another use of its key reached other queues.
            scope_to_content(&mut put);
        }
        let route = Route::onto(assumed_queue(&put.queue));
        let (queue, size) = (put.queue.clone(), put.body.len());
        let queues = self.task.add_stand_in(put, Ok(route))?;
        let mut player = self.player.lock();
        player.accepted(queue, size);
        if recorded_queues.is_none() {
            player.assumed_queues = Some(queues);
        }
        Ok(recorded_queues.unwrap_or(queues))
    }

    fn state_get(&self, bucket: &str, key: &str) -> Result<Option<Bytes>, PortError> {
        let value = self.task.read_state(bucket, key, |stored| {
            self.task.unit.lock().reads.insert(stored.clone(), None);
            let call = Call::State {
                key: key.to_owned(),
            };
            let mut player = self.player.lock();
            // A key that is read more often than in the recording keeps its last value.
            if let (None, Some(known)) = (player.find(&call), player.state.get(&stored)) {
                return Ok(known.clone());
            }
            player.note_arguments(&call, Arguments::new(0, bucket));
            let Some(Answer::Value(value)) = player.take(&call) else {
                drop(player);
                return Err(self.unanswered(&call));
            };
            let value = value.map(|value| encode(value.0, Expiry::Never));
            player.state.insert(stored, value.clone());
            Ok(value)
        })?;
        // A recorded value has no expiry, so only the handler's own writes can match.
        if value.as_deref().is_some_and(|it| self.may_expire(it)) {
            self.player.lock().has_read_expiring = true;
        }
        Ok(value)
    }

    fn state_keys(&self, bucket: &str, cursor: Option<&str>) -> Result<KeyPage, PortError> {
        let after = cursor.map(str::to_owned);
        let call = Call::StateKeys { after };
        let unit = self.task.unit.lock();
        let lists_expiring = unit.writes.values().flatten().any(|it| self.may_expire(it));
        drop(unit);
        self.player.lock().has_read_expiring |= lists_expiring;
        let arguments = Arguments::new(0, bucket);
        self.player.lock().note_arguments(&call, arguments);
        self.task
            .list_state(bucket, cursor, |_| match self.recorded_answer(&call) {
                Some(Answer::Keys(keys)) => Ok(keys),
                _ => Err(self.unanswered(&call)),
            })
    }

    fn finish(&self, mut cost: TaskCost) {
        let (Task { notes, spec, .. }, mut player) = (&self.task, self.player.lock());
        cost.refused = notes.refusals();
        if let Some(ReplayEnd::Ended { detail, .. }) = &player.end {
            cost.notes = notes.hints(spec, Some(detail), &cost.log_tail);
        }
        player.finish(cost);
    }

    fn read_body(&self, message: &Delivered, offset: u64, length: u64) -> Result<Bytes, PortError> {
        if matches!(message.message.body, Body::Stored { .. }) {
            let id = message.message.header.id;
            return Err(self.diverge(&format!("the body of message {id}")));
        }
        self.task.read_stored_body(message, offset, length)
    }

    fn max_output(&self) -> Option<u64> {
        self.player.lock().recording.max_output
    }

    fn read_clock(&self, clock: GuestClock, real: u64) -> u64 {
        self.player.lock().read(clock, real)
    }

    fn pass_random(&self, bytes: &mut [u8]) {
        self.player.lock().draw(bytes);
    }
}

/// Creates an empty placeholder queue that accepts messages of any size. A replay puts to such
/// queues, because it has no access to the real ones.
fn assumed_queue(queue: &QueueName) -> Arc<QueueState> {
    let attributes = QueueAttributes {
        max_message_length: MAX_MESSAGE_LENGTH,
        ..QueueAttributes::default()
    };
    QueueState::new(queue.clone(), Arc::new(attributes), &Counts::default())
}
