//! Determines the verdict of a replay, and formats it as text or JSON.

use std::collections::BTreeSet;

use anyhow::Context as _;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;
use oncue_manager::contract::recording::{Answer, Call, Recording};
use oncue_manager::contract::replay::{AlteredInput, RefusedPut, ReplayEnd, Replayed};
use oncue_manager::contract::task::{TaskCost, TaskId};
use oncue_runtime::plugin::SinglePlugin;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::Screen;
use oncue_terminal::render::text::{cut_line, detail_text};
use serde::Serialize;

use super::recurrence::Doubt;
use crate::args::replay::Verdict;

/// The length in characters to which a message body is truncated in the replay report.
const SHOWN_BODY: usize = 80;

/// The maximum number of entries in each list (puts and message ids) of the replay's text report.
const SHOWN_ITEMS: usize = 10;

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Report {
    pub(super) verdict: Verdict,
    task: TaskId,
    queue: QueueName,
    failed_on: Vec<MessageId>,
    component: String,
    recorded: End,
    replayed: End,
    first_difference: Option<FirstDifference>,
    puts: Vec<Put>,
    /// The output that a host must still accept for the verdict `Cured` to hold.
    unchecked: Vec<String>,
    pub(super) notes: Vec<String>,
    /// Whether the replayed failure may depend on an assumption, which the first note states.
    #[serde(skip)]
    is_conditional: bool,
    backtrace: Option<String>,
    cost: TaskCost,
}

#[derive(Serialize)]
struct End {
    digest: String,
    /// The outcome of the call, or `None` if the replay diverged from the recording.
    outcome: Option<Outcome>,
    detail: String,
}

#[derive(Serialize)]
struct FirstDifference {
    call: usize,
    recorded: Option<String>,
    replayed: Option<String>,
}

#[derive(Serialize)]
struct Put {
    queue: QueueName,
    /// The beginning of the message's body.
    text: String,
}

impl Report {
    /// Compares a replay with its recording. `is_changed` is true if the replay used a different
    /// component or different process attributes.
    pub(super) fn new(
        recorded: &Recording,
        plugin: &SinglePlugin,
        replayed: Replayed,
        is_changed: bool,
    ) -> Self {
        let (outcome, detail, backtrace) = match replayed.end {
            ReplayEnd::Ended {
                outcome,
                detail,
                backtrace,
            } => (Some(outcome), detail, backtrace),
            ReplayEnd::Diverged(reason) => (None, reason, None),
        };
        let altered = replayed.altered_inputs;
        let verdict = match outcome {
            None => Verdict::Diverged,
            Some(same) if same == recorded.outcome && detail == recorded.detail => Verdict::SameEnd,
            Some(Outcome::Committed) if is_changed && altered.is_empty() => Verdict::Cured,
            Some(Outcome::Committed) if is_changed => Verdict::Inconclusive,
            Some(_) => Verdict::OtherEnd,
        };
        let mut notes = caveats(recorded, is_changed);
        if matches!(verdict, Verdict::Inconclusive | Verdict::OtherEnd) {
            notes.extend(altered.iter().map(ToString::to_string));
        }
        if outcome == Some(Outcome::Committed) {
            notes.extend(dropped_put_notes(&replayed.refused_puts));
        }
        // A change that relies on a key's expiry fails in a replay even if it works on a host.
        let expiry = AlteredInput::StateExpiry;
        let is_conditional = verdict == Verdict::SameEnd && is_changed && altered.contains(&expiry);
        if is_conditional {
            notes.insert(0, expiry.to_string());
        }
        let puts = replayed.puts.into_iter().map(|(queue, body)| Put {
            queue,
            text: String::from_utf8_lossy(&body).into_owned(),
        });
        Self {
            verdict,
            task: recorded.task,
            queue: recorded.trigger.queue.clone(),
            failed_on: recorded.failed_on.clone(),
            component: plugin.component.display().to_string(),
            recorded: End {
                digest: recorded.component.digest.clone(),
                outcome: Some(recorded.outcome),
                detail: recorded.detail.clone(),
            },
            replayed: End {
                digest: plugin.version.digest.clone(),
                outcome,
                detail,
            },
            first_difference: replayed.difference.map(|difference| FirstDifference {
                call: difference.number,
                recorded: difference.recorded.as_ref().map(Call::to_string),
                replayed: difference.replayed.as_ref().map(Call::to_string),
            }),
            puts: puts.collect(),
            unchecked: Vec::new(),
            notes,
            is_conditional,
            backtrace,
            cost: replayed.cost,
        }
    }

    /// Adds the note and the conditions of a confirmed fix.
    pub(super) fn confirm(&mut self, note: Option<String>, unchecked: Vec<String>) {
        self.notes.extend(note);
        self.unchecked = unchecked;
    }

    /// Marks a success as inconclusive, for the reason in `note`.
    pub(super) fn doubt_fix(&mut self, note: String) {
        self.verdict = Verdict::Inconclusive;
        self.notes.push(note);
    }

    /// Qualifies a failure that followed a recorded error. Other outcomes are left unchanged.
    pub(super) fn doubt_failure(&mut self, doubt: Option<Doubt>) {
        if matches!(self.replayed.outcome, None | Some(Outcome::Committed)) {
            return;
        }
        match doubt {
            Some(Doubt::Unrecorded(reason)) => {
                self.verdict = Verdict::Diverged;
                self.replayed.outcome = None;
                self.notes.insert(0, reason);
            }
            Some(Doubt::Assumed(note)) => {
                self.is_conditional = true;
                self.notes.insert(0, note);
            }
            None => {}
        }
    }

    pub(super) fn show(&self, screen: &Screen) -> Result<(), Failure> {
        if screen.is_json() {
            return screen.json(&serde_json::to_value(self).context("cannot write the report")?);
        }
        let (task, queue) = (self.task, &self.queue);
        let (verdict, meaning) = match self.verdict {
            Verdict::SameEnd if self.is_conditional => (
                "conditionally reproduced",
                "fails again after a recorded result that this change may avoid",
            ),
            Verdict::SameEnd => ("reproduced", "fails again in the same way"),
            Verdict::Cured if self.unchecked.is_empty() => {
                ("fixed", "succeeds with this change and the recorded inputs")
            }
            Verdict::Cured => (
                "conditionally fixed",
                "succeeds with this change only if the unchecked output below is accepted",
            ),
            Verdict::Inconclusive => (
                "inconclusive",
                "succeeds, but that does not prove a fix; see the notes",
            ),
            Verdict::OtherEnd if self.is_conditional => (
                "different result",
                "ends differently after a recorded result that this change may avoid",
            ),
            Verdict::OtherEnd => ("different result", "ends differently"),
            Verdict::Diverged => (
                "diverged",
                "does not make the same calls as in the recording, so its outcome is unknown",
            ),
        };
        screen.headline(&format!("{verdict}: task {task} of \"{queue}\" {meaning}"))?;
        for (name, text) in self.facts() {
            screen.line(&format!("{name:<10} {text}"))?;
        }
        let backtrace = self.backtrace.as_deref().unwrap_or_default();
        for (title, text) in [
            ("log:", self.cost.log_tail.as_str()),
            ("backtrace:", backtrace),
        ] {
            if !text.is_empty() {
                screen.line("")?;
                screen.headline(title)?;
                screen.text(text.trim_start_matches('\n'))?;
            }
        }
        Ok(())
    }

    fn facts(&self) -> Vec<(&'static str, String)> {
        let (old, new) = (&self.recorded.digest, &self.replayed.digest);
        let version = match old == new {
            true => format!("{new:.12}, the version that failed"),
            false => format!("{new:.12} ({}) in place of {old:.12}", self.component),
        };
        let mut notes = self.notes.iter().chain(&self.cost.notes);
        let mut facts = Vec::new();
        if self.is_conditional {
            facts.extend(notes.next().map(|note| ("note", note.clone())));
        }
        facts.extend([
            ("recorded", self.recorded.sentence()),
            ("replayed", self.replayed.sentence()),
            ("version", version),
        ]);
        facts.extend(first_few(
            "message",
            self.failed_on.iter().map(ToString::to_string),
        ));
        if let Some(FirstDifference {
            call,
            recorded,
            replayed,
        }) = &self.first_difference
        {
            let [was, is] =
                [recorded, replayed].map(|call| call.as_deref().unwrap_or("no more calls"));
            facts.push(("differs", format!("at call {call}: {is}; recorded: {was}")));
        }
        let put = |put: &Put| format!("{}: {}", put.queue, cut_line(&put.text, SHOWN_BODY));
        facts.extend(first_few("tried put", self.puts.iter().map(put)));
        facts.extend(first_few("unchecked", self.unchecked.iter().cloned()));
        facts.extend(
            self.cost
                .refused
                .iter()
                .map(|refusal| ("no grant", refusal.what.clone())),
        );
        facts.extend(notes.map(|note| ("note", note.clone())));
        facts
    }
}

fn first_few(
    name: &'static str,
    all: impl ExactSizeIterator<Item = String>,
) -> impl Iterator<Item = (&'static str, String)> {
    let more =
        (all.len() > SHOWN_ITEMS).then(|| "more are not shown; -o json lists all".to_owned());
    all.take(SHOWN_ITEMS)
        .chain(more)
        .map(move |text| (name, text))
}

impl End {
    fn sentence(&self) -> String {
        let outcome = self.outcome.map_or("stopped", Outcome::as_str);
        match self.detail.as_str() {
            "" => outcome.to_owned(),
            detail => format!("{outcome}: {}", detail_text(detail)),
        }
    }
}

/// Returns a note for each destination that refused a message of a handler that then succeeded.
///
/// The notes are conditional, because a replay cannot tell whether a later put replaces the
/// refused message.
fn dropped_put_notes(refused: &[RefusedPut]) -> BTreeSet<String> {
    let note = |RefusedPut { call, .. }: &RefusedPut| {
        format!(
            "a call ({call}) is still refused, but the handler succeeds anyway; the message of \
             that call is dropped unless the handler sends it again or elsewhere. If the message \
             is needed, return the error from the handler and correct the cause of the refusal"
        )
    };
    refused.iter().map(note).collect()
}

/// Returns warnings about ways in which a real run on a host could differ from this replay.
fn caveats(recorded: &Recording, is_changed: bool) -> Vec<String> {
    let mut notes = recorded.notes.clone();
    if recorded.outcome == Outcome::PastDeadline {
        notes.push(
            "whether a handler misses its deadline depends on the machine and its load; if the \
             handler was waiting for a host call when the deadline expired, the replay waits at \
             the same call until the deadline"
                .to_owned(),
        );
    }
    let sent_something = recorded.calls.iter().any(|entry| match entry.call {
        Call::Http { .. } | Call::Request { .. } | Call::Sql { .. } => true,
        Call::Put { .. } | Call::Publish { .. } => matches!(entry.answer, Answer::Refused(_)),
        _ => false,
    });
    if is_changed && sent_something {
        notes.push(
            "the replay returns the recorded HTTP, SQL and queue responses, even if this plugin \
             version sends different headers, parameters or bodies"
                .to_owned(),
        );
    }
    notes
}

#[cfg(test)]
mod tests {
    use oncue_manager::contract::port::PortError;

    use super::*;

    #[test]
    fn a_destination_that_still_refuses_messages_gets_one_note() {
        assert!(dropped_put_notes(&[]).is_empty());
        let queue = QueueName::replies();
        let put = RefusedPut {
            call: Call::Put { queue },
            size: 1,
            error: PortError::Full("full".to_owned()),
        };
        let call = put.call.to_string();
        let notes = Vec::from_iter(dropped_put_notes(&[put.clone(), put]));
        assert_eq!(notes.len(), 1);
        assert!(notes[0].contains(&call) && notes[0].contains("dropped"));
    }

    #[test]
    fn standard_error_is_labelled_as_in_task_show() {
        let end = End {
            digest: String::new(),
            outcome: None,
            detail: format!("exited{}oh", oncue_core::cause::LAST_WORDS),
        };
        assert_eq!(end.sentence(), "stopped: exited; stderr: oh");
    }
}
