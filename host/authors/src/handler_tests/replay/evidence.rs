//! Separates what a recording proves about a successful replay from what the replay assumed.
//!
//! A recorded result is evidence only after the same calls as in the original run. A recording has
//! no payloads and no queue definitions, so it never proves that the handler's output is accepted.
//! All output is therefore reported as unchecked. If the original run shows that such an assumption
//! may decide the outcome, the success is inconclusive.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::time::Millis;
use oncue_manager::contract::port::PortError;
use oncue_manager::contract::recording::{Answer, Call, Entry};
use oncue_manager::contract::replay::{
    Arguments, RefusedPut, Replayed, is_error, is_refusal_by_queue,
};

use super::sizes::Sizes;

/// The calls of a replay, and the recorded calls that supplied their results.
pub(super) struct Evidence<'a> {
    recorded: &'a [Entry],
    /// The indexes into `recorded` that the replay used, with `None` for unrecorded calls.
    order: Vec<Option<usize>>,
    /// The unrecorded arguments that have not been compared with those of the version that failed.
    arguments: BTreeMap<usize, Arguments>,
    pub(super) sizes: Sizes,
    pub(super) refused_puts: Vec<RefusedPut>,
    pub(super) empty_wait: Option<Call>,
}

impl<'a> Evidence<'a> {
    pub(super) fn new(recorded: &'a [Entry], replayed: &Replayed) -> Self {
        let mut order = replayed.order.clone();
        // The values from `--state` follow the recorded calls, and may be read at any point.
        order.retain(|step| step.is_none_or(|index| index < recorded.len()));
        Self {
            recorded,
            order,
            arguments: replayed.arguments.clone(),
            sizes: replayed.largest_puts.clone(),
            refused_puts: replayed.refused_puts.clone(),
            empty_wait: replayed.empty_wait.clone(),
        }
    }

    /// Checks that the replay used no recorded result after its calls differed from the recording.
    ///
    /// # Errors
    /// Returns a note for the report.
    pub(super) fn check_order(&self) -> Result<(), String> {
        let steps = self.order.iter().copied().enumerate();
        let misplaced = steps
            .skip_while(|(position, step)| *step == Some(*position))
            .find_map(|(_, step)| step);
        let Some(index) = misplaced else {
            return Ok(());
        };
        Err(format!(
            "this version reorders, skips or adds calls before recorded call {number} ({call}), so \
             a host may return another result for that call",
            number = index + 1,
            call = self.recorded[index].call
        ))
    }

    /// Checks that the replay received no error that could belong to another, equal call.
    ///
    /// # Errors
    /// Returns a note for the report.
    pub(super) fn check_equal_calls(&self) -> Result<(), String> {
        let has_succeeded = |call: &Call| {
            let mut entries = self.recorded.iter();
            entries.any(|entry| entry.call == *call && !is_error(&entry.answer))
        };
        let ambiguous = self.used().find(|entry| {
            payload(&entry.call).is_some() && is_error(&entry.answer) && has_succeeded(&entry.call)
        });
        let Some(Entry { call, .. }) = ambiguous else {
            return Ok(());
        };
        Err(format!(
            "the same call ({call}) both succeeded and failed in the original run; what the \
             handler sent is not recorded, so the replay cannot tell which of this version's calls \
             would fail"
        ))
    }

    /// Checks that the replay received no successful result that could belong to another, equal
    /// call. The ids of puts are not checked here, because further replays vary them.
    ///
    /// # Errors
    /// Returns a note for the report.
    pub(super) fn check_attribution(&self) -> Result<(), String> {
        let used: BTreeSet<usize> = self.order.iter().flatten().copied().collect();
        let is_ambiguous = |entry: &&Entry| {
            let mut equal =
                (self.recorded.iter().enumerate()).filter(|(_, it)| it.call == entry.call);
            match entry.answer {
                Answer::Queues(count) => equal
                    .any(|(_, it)| matches!(it.answer, Answer::Queues(other) if other != count)),
                _ if payload(&entry.call).is_none() || is_error(&entry.answer) => false,
                _ => equal.any(|(index, _)| !used.contains(&index)),
            }
        };
        let Some(Entry { call, .. }) = self.used().find(is_ambiguous) else {
            return Ok(());
        };
        Err(format!(
            "the original run made the same call ({call}) several times; what the handler sent is \
             not recorded, so this version may have received the result of another of those calls"
        ))
    }

    /// Checks that the success does not just replace a refused call with an unchecked one. `old`
    /// has the puts of the version that failed, or is `None` if that version is not available.
    ///
    /// # Errors
    /// Returns a note for the report.
    pub(super) fn check_refusals(&self, old: Option<&Sizes>) -> Result<(), String> {
        let mut refusals = self
            .recorded
            .iter()
            .filter_map(|entry| match &entry.answer {
                Answer::Refused(error) if !matches!(error, PortError::NotGranted(_)) => {
                    Some((&entry.call, error))
                }
                _ => None,
            });
        let Some(old) = old else {
            return refusals.next().map_or(Ok(()), |(call, _)| {
                Err(format!(
                    "the host refused a call ({call}) in the original run; to check that a replay \
                     reproduces this, copy the plugin version that failed into this folder as \
                     failed.wasm"
                ))
            });
        };
        let refused = refusals.find(|(call, error)| {
            matches!(
                call,
                Call::Put { .. } | Call::Publish { .. } | Call::Request { .. }
            ) && is_refusal_by_queue(error)
        });
        let mut sizes = self.sizes.iter();
        let new = sizes.find(|&(queue, size)| old.get(queue).is_none_or(|known| size > known));
        match (refused, new) {
            (Some((call, _)), Some((queue, size))) => Err(format!(
                "a {call} was refused in the original run, and the recording does not show that \
                 \"{queue}\" accepts the {size} bytes that this version sends"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the recorded results also apply to this version's unrecorded arguments. `old`
    /// has the arguments of the version that failed. Calls that `old` lacks remain unchecked.
    ///
    /// # Errors
    /// Returns a note for the report.
    pub(super) fn check_arguments(
        &mut self,
        old: &BTreeMap<usize, Arguments>,
    ) -> Result<(), String> {
        for (index, Entry { call, answer }) in self.recorded.iter().enumerate() {
            let (Some(before), Some(after)) = (old.get(&index), self.arguments.get(&index)) else {
                continue;
            };
            // A shorter wait may miss a message, and a longer wait may find one.
            let wait_matters = match answer {
                Answer::Message(_) | Answer::Stop => after.wait < before.wait,
                _ => after.wait > before.wait,
            };
            if wait_matters || after.selection != before.selection {
                return Err(format!(
                    "this version changes {what} in recorded call {number} ({call}), so a host may \
                     return another result for that call",
                    what = unrecorded_arguments(call).unwrap_or("the arguments"),
                    number = index + 1
                ));
            }
            self.arguments.remove(&index);
        }
        Ok(())
    }

    /// Returns a description of all the output that the replay assumed to be accepted, and of the
    /// arguments that it assumed to be unchanged.
    pub(super) fn unchecked(&self) -> Vec<String> {
        let mut kinds: BTreeSet<_> = self.used().filter_map(|it| payload(&it.call)).collect();
        let uncompared = self
            .arguments
            .keys()
            .filter_map(|at| self.recorded.get(*at));
        kinds.extend(uncompared.filter_map(|it| unrecorded_arguments(&it.call)));
        let sizes = self.sizes.iter();
        sizes
            .map(|(queue, size)| format!("messages of up to {size} bytes to \"{queue}\""))
            .chain(kinds.into_iter().map(str::to_owned))
            .collect()
    }

    /// Returns the first call that received a recorded error, and that sends unrecorded data. Puts
    /// and publishes are not included.
    pub(super) fn failed_request(&self) -> Option<&Call> {
        self.used()
            .find(|entry| payload(&entry.call).is_some() && is_error(&entry.answer))
            .map(|entry| &entry.call)
    }

    /// Returns the last call that sends unrecorded data and received a recorded result.
    pub(super) fn last_request(&self) -> Option<&Call> {
        let calls = self.used().map(|entry| &entry.call);
        calls.filter(|call| payload(call).is_some()).last()
    }

    /// Returns the last call of the replay that had not returned when the original run ended.
    pub(super) fn pending_call(&self) -> Option<&Call> {
        let pending = self
            .used()
            .filter(|it| matches!(it.answer, Answer::Pending));
        pending.last().map(|entry| &entry.call)
    }

    /// Returns the recorded result and the requested wait of each call with [`Arguments`], in the
    /// order of the replay.
    pub(super) fn waits(&self) -> impl Iterator<Item = (&Answer, Millis)> {
        self.order.iter().flatten().filter_map(|index| {
            let wait = self.arguments.get(index)?.wait;
            Some((&self.recorded.get(*index)?.answer, wait))
        })
    }

    fn used(&self) -> impl Iterator<Item = &Entry> {
        let indexes = self.order.iter().flatten();
        indexes.filter_map(|index| self.recorded.get(*index))
    }
}

/// Describes the unrecorded data that `call` sends and on which its recorded result may depend.
///
/// Every call is listed, so that a new kind of call must be classified here.
fn payload(call: &Call) -> Option<&'static str> {
    match call {
        Call::Http { .. } => Some("the headers, bodies and timeouts of HTTP requests"),
        Call::Sql { .. } => Some("the parameters, the duration and the commit of SQL statements"),
        Call::Request { .. } => Some("the messages of request/reply calls"),
        // Puts and publishes are reported by destination, and the other calls send no data.
        Call::Put { .. }
        | Call::Publish { .. }
        | Call::Get { .. }
        | Call::Browse { .. }
        | Call::Depth { .. }
        | Call::State { .. }
        | Call::StateKeys { .. }
        | Call::Commit
        | Call::Backout => None,
    }
}

/// Describes the [`Arguments`] of `call`. Unlike a [`payload`], they can be compared between
/// versions.
fn unrecorded_arguments(call: &Call) -> Option<&'static str> {
    match call {
        Call::Get { .. } => Some("the wait or selector of a get"),
        Call::Request { .. } => Some("the wait of a request"),
        Call::Browse { .. } => Some("the page size or cursor of a browse"),
        Call::State { .. } | Call::StateKeys { .. } => Some("the bucket of a state read"),
        Call::Http { .. }
        | Call::Sql { .. }
        | Call::Put { .. }
        | Call::Publish { .. }
        | Call::Depth { .. }
        | Call::Commit
        | Call::Backout => None,
    }
}

#[cfg(test)]
mod tests {
    use oncue_core::names::QueueName;
    use oncue_core::outcome::Outcome;
    use serde_json::json;

    use super::super::recurrence::{Doubt, doubt};
    use super::super::waits::interrupted;
    use super::*;

    fn evidence<'a>(recorded: &'a [Entry], order: &[Option<usize>]) -> Evidence<'a> {
        Evidence {
            recorded,
            order: order.to_vec(),
            arguments: BTreeMap::new(),
            sizes: Sizes::new(),
            refused_puts: Vec::new(),
            empty_wait: None,
        }
    }

    fn post(url: &str, answer: Answer) -> Entry {
        let (method, url) = ("POST".to_owned(), url.to_owned());
        let call = Call::Http { method, url };
        Entry { call, answer }
    }

    #[test]
    fn a_recorded_result_is_evidence_only_after_the_recorded_calls() {
        let recorded = [post("/a", Answer::Done), post("/b", Answer::Done)];
        let is_evidence =
            |order: &[Option<usize>]| evidence(&recorded, order).check_order().is_ok();
        assert!(is_evidence(&[]));
        assert!(is_evidence(&[Some(0), None]));
        assert!(is_evidence(&[Some(0), Some(1), None]));
        assert!(!is_evidence(&[Some(1), Some(0)]));
        assert!(!is_evidence(&[Some(1)]));
        assert!(!is_evidence(&[None, Some(1)]));
        assert!(!is_evidence(&[Some(0), None, Some(1)]));
    }

    #[test]
    fn equal_calls_with_different_results_may_have_been_swapped() {
        for (url, is_evidence) in [("/a", false), ("/b", true)] {
            let recorded = [post("/a", Answer::Done), post(url, Answer::Pending)];
            let both = evidence(&recorded, &[Some(0), Some(1)]);
            assert_eq!(both.check_equal_calls().is_ok(), is_evidence);
            assert_eq!(both.unchecked().len(), 1);
        }
    }

    #[test]
    fn a_successful_result_may_belong_to_an_equal_call() {
        let is_evidence = |recorded: &[Entry], order: &[Option<usize>]| {
            evidence(recorded, order).check_attribution().is_ok()
        };
        let posts = [post("/a", Answer::Done), post("/a", Answer::Done)];
        assert!(is_evidence(&posts, &[]));
        assert!(!is_evidence(&posts, &[Some(0)]));
        assert!(is_evidence(&posts, &[Some(0), Some(1)]));
        let publish = |queues: u32| {
            let entry = json!({"call": "publish", "exchange": "e", "answer": {"queues": queues}});
            serde_json::from_value(entry).expect("a recorded call")
        };
        assert!(is_evidence(&[publish(1), publish(1)], &[Some(0)]));
        assert!(!is_evidence(&[publish(1), publish(0)], &[Some(0), Some(1)]));
    }

    #[test]
    fn an_empty_get_makes_a_failure_conditional_only_if_the_get_waits() {
        let (queue, select) = (QueueName::replies(), None);
        let (call, answer) = (Call::Get { queue, select }, Answer::Empty);
        let recorded = [Entry { call, answer }];
        let mut get = evidence(&recorded, &[Some(0)]);
        assert!(doubt(&get).is_none());
        get.empty_wait = Some(recorded[0].call.clone());
        assert!(matches!(doubt(&get), Some(Doubt::Assumed(_))));
    }

    #[test]
    fn a_failure_at_a_wait_that_the_deadline_interrupted_is_conditional() {
        let (queue, select) = (QueueName::replies(), None);
        let request = Call::Request {
            queue: queue.clone(),
        };
        for call in [request, Call::Get { queue, select }] {
            let answer = Answer::Pending;
            let recorded = [Entry { call, answer }];
            assert!(interrupted(Outcome::PastDeadline, &evidence(&recorded, &[])).is_none());
            let used = evidence(&recorded, &[Some(0)]);
            assert!(interrupted(Outcome::Rejected, &used).is_none());
            assert!(matches!(
                interrupted(Outcome::PastDeadline, &used),
                Some(Doubt::Assumed(note)) if note.contains("ignores a shorter wait")
            ));
        }
    }

    #[test]
    fn a_failure_after_a_successful_reply_is_conditional() {
        let recorded = [post("/a", Answer::Done)];
        assert!(doubt(&evidence(&recorded, &[])).is_none());
        let used = evidence(&recorded, &[Some(0)]);
        assert!(matches!(doubt(&used), Some(Doubt::Assumed(_))));
    }

    #[test]
    fn arguments_that_can_change_a_result_do_not_confirm_a_fix() {
        let only = |wait, selection| BTreeMap::from([(0, Arguments { wait, selection })]);
        for (answer, wait, selection, is_evidence) in [
            (Answer::Stop, 5, 0, true),
            (Answer::Stop, 9, 0, true),
            (Answer::Stop, 1, 0, false),
            (Answer::Stop, 5, 1, false),
            (Answer::Empty, 1, 0, true),
            (Answer::Empty, 9, 0, false),
        ] {
            let (queue, select) = (QueueName::replies(), None);
            let call = Call::Get { queue, select };
            let recorded = [Entry { call, answer }];
            let mut get = evidence(&recorded, &[Some(0)]);
            get.arguments = only(wait, selection);
            assert_eq!(get.unchecked(), ["the wait or selector of a get"]);
            assert_eq!(get.check_arguments(&only(5, 0)).is_ok(), is_evidence);
            assert_eq!(get.unchecked().is_empty(), is_evidence);
        }
    }

    #[test]
    fn an_unchecked_put_does_not_fix_a_refused_put() {
        let queue = QueueName::replies();
        let recorded = [Entry {
            call: Call::Put { queue },
            answer: Answer::Refused(PortError::Full("full".to_owned())),
        }];
        let sizes = |size| Sizes::from([(QueueName::dead_letter(), size)]);
        let mut detour = evidence(&recorded, &[Some(0), None]);
        detour.sizes = sizes(9);
        assert!(detour.check_refusals(Some(&sizes(9))).is_ok());
        assert!(detour.check_refusals(Some(&sizes(8))).is_err());
        assert!(detour.check_refusals(Some(&Sizes::new())).is_err());
        assert!(detour.check_refusals(None).is_err());
    }
}
