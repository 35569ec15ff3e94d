//! Assembles the results of a test run from its commits, its remaining messages and its task
//! records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use oncue_core::message::{DeadLetter, DeadLetterReason, Header, MessageId};
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{Disposition, Put};
use oncue_manager::api::Browsed;
use oncue_manager::contract::reply::{REPLY_LIFETIME, REQUEST};
use oncue_manager::contract::state_value;
use oncue_manager::contract::status::QueueView;
use oncue_manager::contract::task_record::TaskRecord;

use super::body::ExpectedBody;
use super::case::{Expected, ExpectedMessage, ExpectedPut, FailedFollowUp, Fields};
use super::ids::{ID_LENGTH, ORIGIN};
use super::ledger::Committed;

/// A message that was queued for the handler in a test run, and its outcome.
#[derive(Clone, Debug)]
pub(super) struct InputMessage {
    pub(super) id: MessageId,
    /// The outcome of the message's last attempt, or `None` if no task handled the message.
    pub(super) outcome: Option<Outcome>,
    /// The failure reason that the handler gave, or the description of its trap.
    pub(super) detail: Option<String>,
    /// The number of failed attempts, or 0 if the message has left its queue.
    pub(super) backout_count: u32,
    /// The backout queue that the message was moved to, and its dead-letter record.
    pub(super) moved: Option<(QueueName, Option<Box<DeadLetter>>)>,
    /// Whether the message is still on its queue.
    pub(super) is_queued: bool,
}

/// A message of a test run, as the queue manager and the probe know it.
pub(super) struct Found {
    pub(super) id: MessageId,
    /// The message, if it is still on its queue.
    pub(super) left: Option<Browsed>,
    /// The outcome and the reason of the message's latest failed or deferred attempt.
    pub(super) failure: Option<(Outcome, String)>,
}

fn zero_expiry_warning(
    queue: &str,
    put_time: Timestamp,
    expires: Option<Timestamp>,
) -> Option<String> {
    (expires? <= put_time).then(|| {
        format!(
            "a put to queue \"{queue}\" has an expiry of 0, so the message expires as soon as it \
             is put; give a longer expiry, or omit it to use the queue's default-expiry"
        )
    })
}

/// The results of a test run: outcomes, puts, state and task records.
#[derive(Clone, Debug)]
pub(super) struct Observed {
    pub(super) messages: Vec<InputMessage>,
    /// The messages that the handler put to its own queue, with the outcome of processing each of
    /// them.
    pub(super) follow_ups: Vec<InputMessage>,
    /// The messages that the handler put and committed, in commit order.
    pub(super) puts: Vec<Put>,
    /// The request messages that the handler sent in order to get a reply. Unlike ordinary puts, a
    /// request is committed immediately, outside the handler's unit of work.
    pub(super) requests: Vec<Put>,
    /// The plugin's key-value state before the run.
    pub(super) before: BTreeMap<String, Bytes>,
    pub(super) state: BTreeMap<String, Bytes>,
    /// The remaining time to live of each expiring state key. It is 0 if the key has expired.
    pub(super) ttls: BTreeMap<String, Millis>,
    /// The records of the run's tasks, oldest first.
    pub(super) tasks: Vec<TaskRecord>,
    /// The queue manager's explanation of why no further task is started for the queue.
    pub(super) held: Option<String>,
    /// The code of the reason that `held` explains.
    hold_code: Option<&'static str>,
    /// The wall-clock duration of the run.
    pub(super) time: Duration,
    names: BTreeMap<MessageId, String>,
}

impl Observed {
    /// Assembles the results of a test run.
    ///
    /// `given` lists the input messages. `follow_ups` lists the messages that the handler put to
    /// its own queue.
    pub(super) fn new(
        given: Vec<Found>,
        follow_ups: Vec<Found>,
        committed: &[Committed],
        mut tasks: Vec<TaskRecord>,
        before: BTreeMap<String, Bytes>,
        queue: QueueView,
        time: Duration,
    ) -> Self {
        tasks.reverse();
        let [messages, follow_ups] = [given, follow_ups].map(|found| -> Vec<InputMessage> {
            let found = found.into_iter();
            found
                .map(|it| given_message(it, committed, &tasks))
                .collect()
        });
        let (mut puts, mut requests, mut replies) = (Vec::new(), Vec::new(), Vec::new());
        for put in committed.iter().flat_map(|unit| &unit.puts) {
            if is_by_handler(put) {
                if is_request(put) {
                    requests.push(put.clone());
                } else {
                    puts.push(put.clone());
                }
            } else if put.queue == QueueName::replies() {
                replies.push(put.clone());
            }
        }
        let mut state = before.clone();
        for write in committed.iter().flat_map(|unit| &unit.writes) {
            let Some(key) = write.key.strip_prefix(BUCKET) else {
                continue;
            };
            match &write.value {
                Some(value) => state.insert(key.to_owned(), state_value::content(value.clone())),
                None => state.remove(key),
            };
        }
        let mut observed = Self {
            messages,
            follow_ups,
            puts,
            requests,
            before,
            state,
            ttls: BTreeMap::new(),
            tasks,
            held: queue.reason_text,
            hold_code: queue.reason,
            time,
            names: BTreeMap::new(),
        };
        observed.name_ids(&replies);
        observed
    }

    /// Adds the time to live that remains at `now` for each state key that the run wrote.
    pub(super) fn with_ttls(mut self, committed: &[Committed], now: Timestamp) -> Self {
        for write in committed.iter().flat_map(|unit| &unit.writes) {
            let Some(key) = write.key.strip_prefix(BUCKET) else {
                continue;
            };
            match write.value.as_deref().and_then(state_value::deadline) {
                Some(deadline) => self.ttls.insert(key.to_owned(), deadline.since(now)),
                None => self.ttls.remove(key),
            };
        }
        self
    }

    fn name_ids(&mut self, replies: &[Put]) {
        let ids = |puts: &[Put]| puts.iter().map(|put| put.header.id).collect::<Vec<_>>();
        let named = [
            ("message", self.messages.iter().map(|it| it.id).collect()),
            ("put", ids(&self.puts)),
            ("request", ids(&self.requests)),
            ("reply", ids(replies)),
        ];
        for (what, ids) in named {
            let names = ids.into_iter().zip(1_u32..);
            self.names
                .extend(names.map(|(id, number)| (id, format!("{{{{{what} {number}}}}}"))));
        }
    }

    /// Replaces this run's message ids in `text` with stable placeholders such as `{{put 1}}`.
    pub(super) fn mask(&self, text: &str) -> String {
        let origin = format!("{ORIGIN:08x}");
        let (mut masked, mut rest) = (String::with_capacity(text.len()), text);
        while let Some(at) = rest.find(&origin) {
            masked.push_str(&rest[..at]);
            let found = rest.get(at..at + ID_LENGTH);
            let id = found.and_then(|text| text.parse().ok());
            let (shown, length) = match id.and_then(|id: MessageId| self.names.get(&id)) {
                Some(name) => (name.as_str(), ID_LENGTH),
                None => (origin.as_str(), origin.len()),
            };
            masked.push_str(shown);
            rest = &rest[at + length..];
        }
        masked.push_str(rest);
        masked
    }

    /// Converts the run's results to the form of `expected.json`.
    pub(super) fn expected(&self) -> Expected {
        let state = self.state.iter();
        Expected {
            refused: None,
            messages: self.messages.iter().map(|it| self.message(it)).collect(),
            puts: self.puts.iter().map(|put| self.put(put)).collect(),
            failed_follow_ups: (self.follow_up_failures())
                .map(|(put, message)| FailedFollowUp {
                    put,
                    end: self.message(message),
                })
                .collect(),
            requests: self.requests.iter().map(|put| self.put(put)).collect(),
            state: state
                .map(|(key, value)| (key.clone(), ExpectedBody::of(value, |text| self.mask(text))))
                .collect(),
        }
    }

    fn message(&self, given: &InputMessage) -> ExpectedMessage {
        // A reason that the handler gives is part of its behaviour, but a trap's text changes with
        // every build.
        let worded = matches!(given.outcome, Some(Outcome::Retry | Outcome::Rejected));
        let detail = given.detail.as_deref().filter(|_| worded);
        ExpectedMessage {
            outcome: given.word().to_owned(),
            reason: detail.map(|detail| self.mask(detail)),
        }
    }

    /// Converts a committed put to the form that it has in `expected.json`.
    pub(super) fn put(&self, put: &Put) -> ExpectedPut {
        let Header {
            correlation_id,
            reply_to,
            group,
            group_sequence,
            priority,
            content_type,
            put_time,
            expires,
            ..
        } = &put.header;
        let text = |text: &Option<String>| text.as_deref().map(|text| self.mask(text));
        let asks = |queue: &&QueueName| !queue.is_reserved();
        let properties = put.header.text_properties();
        let mut pairs = serde_json::Map::new();
        // The manager adds this property and a reply's expiry, so a case does not name them.
        for (name, value) in properties.iter().filter(|(name, _)| name != REQUEST) {
            let value = serde_json::Value::from(self.mask(value));
            match pairs.get_mut(name) {
                None => {
                    pairs.insert(name.clone(), value);
                }
                Some(serde_json::Value::Array(values)) => values.push(value),
                Some(first) => *first = serde_json::json!([first.take(), value]),
            }
        }
        ExpectedPut {
            queue: put.queue.to_string(),
            body: ExpectedBody::of(&put.body, |text| self.mask(text)),
            fields: Fields {
                correlation_id: text(correlation_id),
                reply_to: reply_to.as_ref().filter(asks).map(ToString::to_string),
                group: text(group),
                group_sequence: *group_sequence,
                priority: Some(*priority).filter(|priority| *priority > 0),
                content_type: content_type.clone(),
                properties: pairs,
                delay: put.due.map(|due| due.since(*put_time)),
                expiry: expires
                    .map(|end| end.since(*put_time))
                    .filter(|life| put.queue != QueueName::replies() || *life != REPLY_LIFETIME),
            },
        }
    }

    /// Returns the messages that the handler put to its own queue and then failed to process. Each
    /// is paired with the put that created it.
    pub(super) fn failed_follow_ups(&self) -> impl Iterator<Item = (&InputMessage, ExpectedPut)> {
        let has_failed =
            |it: &&InputMessage| it.outcome.is_some_and(|end| end != Outcome::Committed);
        self.follow_ups
            .iter()
            .filter(has_failed)
            .filter_map(|message| {
                let put = self.puts.iter().find(|put| put.header.id == message.id)?;
                Some((message, self.put(put)))
            })
    }

    /// Returns the follow-up messages whose last attempt failed, each with the number of its put.
    /// Unlike [`Self::failed_follow_ups`], it omits messages that were deferred, or that were still
    /// waiting when their task failed on another message.
    pub(super) fn follow_up_failures(&self) -> impl Iterator<Item = (usize, &InputMessage)> {
        (self.follow_ups.iter())
            .filter(|it| it.outcome.is_some_and(Outcome::is_failure))
            .filter(|it| it.backout_count > 0 || !it.is_queued)
            .filter_map(|it| {
                let index = self.puts.iter().position(|put| put.header.id == it.id)?;
                Some((index + 1, it))
            })
    }

    /// Returns a warning for each put that was dead-lettered because its chain of handlers exceeded
    /// the hop limit. Identical warnings are merged.
    pub(super) fn hop_limit_warnings(&self) -> BTreeSet<String> {
        let puts = self.puts.iter().chain(&self.requests);
        puts.filter_map(|put| put.dead_letter.as_deref())
            .filter(|record| record.reason == DeadLetterReason::HopLimit)
            .map(|record| {
                format!(
                    "a put to queue \"{queue}\" became a dead letter: {reason} [hop-limit]",
                    queue = record.queue,
                    reason = record.detail
                )
            })
            .collect()
    }

    /// Returns a warning for each queue that received a put with an expiry of 0.
    pub(super) fn zero_expiry_warnings(&self) -> BTreeSet<String> {
        let puts = self.puts.iter().chain(&self.requests);
        puts.filter_map(|put| {
            zero_expiry_warning(put.queue.as_str(), put.header.put_time, put.header.expires)
        })
        .collect()
    }

    /// Returns the reason if the handler could not be started, for example because a secret is not
    /// set. Such a run says nothing about the handler, so it must neither pass nor be saved.
    pub(super) fn start_failure(&self) -> Option<&str> {
        let has_failed = self.hold_code == Some("start-failed");
        self.held.as_deref().filter(|_| has_failed)
    }

    /// Returns whether every input message was committed and no task failed.
    pub(super) fn is_committed(&self) -> bool {
        let committed = |it: &InputMessage| it.outcome == Some(Outcome::Committed);
        self.messages.iter().all(committed)
            && self
                .tasks
                .iter()
                .all(|task| !task.outcome.is_some_and(Outcome::is_failure))
    }

    /// Returns the overall outcome of a test run as a word, such as `committed` or `rejected`. If
    /// an input message was not committed, the first such message decides the outcome. Otherwise
    /// the first failed task decides it, if there is one.
    pub(super) fn word(&self) -> &'static str {
        let bad = self
            .messages
            .iter()
            .find(|it| it.outcome != Some(Outcome::Committed));
        match bad {
            Some(given) => given.word(),
            None => {
                let mut failed = self.tasks.iter().filter_map(|task| task.outcome);
                let failed = failed.find(|outcome| outcome.is_failure());
                failed.unwrap_or(Outcome::Committed).as_str()
            }
        }
    }
}

impl InputMessage {
    /// Returns the name of the message's outcome, or `not-handled` if no task handled it.
    pub(super) fn word(&self) -> &'static str {
        self.outcome.map_or("not-handled", Outcome::as_str)
    }
}

pub(super) fn is_by_handler(put: &Put) -> bool {
    let putter = put.header.put_by.as_deref();
    putter.is_some_and(|by| by.starts_with("process/"))
}

fn is_request(put: &Put) -> bool {
    put.header.reply_to == Some(QueueName::replies())
        && put
            .key
            .as_ref()
            .is_some_and(|key| key.key.contains("request/"))
}

fn given_message(found: Found, committed: &[Committed], tasks: &[TaskRecord]) -> InputMessage {
    let (id, left) = (found.id, found.left.as_ref());
    let mut notes = tasks.iter().flat_map(|task| &task.messages);
    let noted = notes.rfind(|note| note.id == id);
    let mut settles = committed
        .iter()
        .flat_map(|unit| unit.settles.iter().map(|settle| (settle, unit.by_handler)));
    let last = settles.rfind(|(it, _)| it.sequence == id.sequence);
    // A removal that was not the handler's means that the message expired.
    let has_expired = left.is_none()
        && last.is_some_and(|(settle, by_handler)| {
            settle.disposition == Disposition::Remove && !by_handler
        });
    let moved = last.and_then(|(settle, _)| match &settle.disposition {
        Disposition::Move { to, record, .. } => Some((to.clone(), record.clone())),
        _ => None,
    });
    // No attempt at the message is known if its task failed as a whole. The task's own outcome is
    // used then.
    let of_task = || {
        let failed = tasks.iter().rev().find(|task| {
            task.outcome
                .is_some_and(|outcome| outcome != Outcome::NoProgress)
        });
        match (left, failed) {
            (None, _) if has_expired => None,
            (None, _) => Some((Outcome::Committed, None)),
            (Some(_), Some(task)) => task
                .outcome
                .filter(|outcome| *outcome != Outcome::Committed)
                .filter(|_| !was_held_back(id, committed, task))
                .map(|outcome| (outcome, task.detail.clone())),
            (Some(_), None) => None,
        }
    };
    let noted = noted.map(|note| (note.outcome, note.detail.clone()));
    let is_removed = last.is_some_and(|(it, _)| it.disposition == Disposition::Remove);
    // A task record lists only the first messages of its task, so its entry may be missing or may
    // describe an earlier attempt. The commits and the probe cover every message.
    let ended = if is_removed && !has_expired {
        let noted = noted.filter(|(outcome, _)| *outcome == Outcome::Committed);
        noted.or(Some((Outcome::Committed, None)))
    } else {
        let failure = found.failure.map(|(outcome, why)| (outcome, Some(why)));
        failure.or(noted).or_else(of_task)
    };
    let (outcome, detail) = match ended {
        Some((outcome, detail)) => (Some(outcome), detail),
        None if has_expired => (
            None,
            Some("the message expired before it was delivered".to_owned()),
        ),
        None => (None, None),
    };
    InputMessage {
        id,
        outcome,
        detail,
        backout_count: left.map_or(0, |found| found.message.attempts.backout_count),
        moved,
        is_queued: left.is_some(),
    }
}

/// Returns whether a message without a known attempt had no part in the failure of `task`, because
/// it was delayed or because it waited in its group behind a message that failed.
fn was_held_back(id: MessageId, committed: &[Committed], task: &TaskRecord) -> bool {
    let mut puts = committed.iter().flat_map(|unit| &unit.puts);
    let put = puts.find(|put| put.header.id == id);
    put.is_some_and(|put| put.due.is_some() || (put.header.group.is_some() && task.failed > 0))
}

/// The prefix of every stored state key: the bucket name `default` and a separator.
pub(crate) const BUCKET: &str = "default\u{1f}";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_expiry_of_zero_gets_a_warning() {
        let warns = |expires| zero_expiry_warning("q", Timestamp(5), expires).is_some();
        assert!(warns(Some(Timestamp(5))));
        assert!(!warns(Some(Timestamp(6))));
        assert!(!warns(None));
    }
}
