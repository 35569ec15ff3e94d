//! The state of a new plugin version's gradual rollout, which the scheduler and the plugin's tasks
//! share.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::message::MessageId;
use oncue_core::outcome::Outcome;
use oncue_core::rollout::{Policy, Regression, Tally, Ticket, Verdict};
use parking_lot::Mutex;

use crate::contract::task::ComponentVersion;

/// The maximum number of messages in [`RolloutState::refused`]. They are normally retried at once,
/// so an entry lasts only if its message is deleted meanwhile.
const MAX_REFUSED: usize = 1024;

/// A handler call that succeeded during a rollout. It counts only if its work commits.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Success {
    /// The new version handled `message`.
    Next {
        message: MessageId,
        fuel: u64,
        micros: u64,
    },
    /// The current version handled a message that the new version was not given.
    Current { fuel: u64, micros: u64 },
    /// The current version handled a message on which the new version had failed.
    Fallback(MessageId, Ticket, Regression),
}

/// The calls for one message that a rollout counts once their unit of work is durable.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingCalls {
    /// The fuel and the microseconds of the new version's failed call.
    pub(crate) next_failure: Option<(u64, u64)>,
    pub(crate) success: Option<Success>,
}

/// The gradual rollout of a new plugin version. The scheduler and the plugin's tasks share it.
#[derive(Debug)]
pub(crate) struct Rollout {
    pub(crate) next: ComponentVersion,
    pub(crate) status: Mutex<RolloutState>,
}

/// The mutable state of a rollout.
#[derive(Debug, Default)]
pub(crate) struct RolloutState {
    pub(crate) policy: Policy,
    pub(crate) tally: Tally,
    /// The reason why the new version is being rolled back, if it is. Once this is set, the new
    /// version gets no more messages.
    pub(crate) taken_back: Option<String>,
    /// The messages on which the new version has failed, and that the current version has yet to
    /// commit, each with the kind of failure. Their next delivery goes to the current version.
    pub(crate) refused: BTreeMap<MessageId, Outcome>,
    /// Each running call of the current version after a failure of the new one holds a clone.
    pub(crate) fallbacks: Arc<()>,
}

impl RolloutState {
    /// Returns the percentage of messages that currently go to the new plugin version.
    pub(crate) fn share(&self) -> u8 {
        if self.taken_back.is_some() {
            0
        } else {
            self.policy.share
        }
    }

    /// Counts the calls for a message whose unit of work has committed.
    pub(crate) fn count_pending(&mut self, calls: &PendingCalls) {
        if let Some((fuel, micros)) = calls.next_failure {
            self.tally.next.add(false, fuel, micros);
        }
        calls.success.into_iter().for_each(|it| self.count(it));
    }

    /// Counts a successful call whose work commits.
    pub(crate) fn count(&mut self, success: Success) {
        match success {
            Success::Next { fuel, micros, .. } => self.tally.next.add(true, fuel, micros),
            Success::Current { fuel, micros } => self.tally.current.add(true, fuel, micros),
            Success::Fallback(message, ticket, regression) => {
                self.refused.remove(&message);
                self.tally.regressed(ticket, regression);
                self.judge();
            }
        }
    }

    /// Counts a successful call whose work a database refused to commit. Returns whether the
    /// current version gets the message next, in which case no failed attempt is due.
    pub(crate) fn count_refused(&mut self, success: Success) -> bool {
        match success {
            Success::Next {
                message,
                fuel,
                micros,
            } => {
                self.tally.next.add(false, fuel, micros);
                self.pass_to_current(message, Outcome::Retry);
                return true;
            }
            Success::Current { fuel, micros } => self.tally.current.add(false, fuel, micros),
            Success::Fallback(message, ..) => {
                self.refused.remove(&message);
            }
        }
        false
    }

    /// Counts the new version's successful call for `message` as a failure, because its work was
    /// too large for the store. The current version gets the message next.
    pub(crate) fn count_oversized(&mut self, message: MessageId) {
        self.tally.next.failed += 1;
        self.pass_to_current(message, Outcome::Retry);
    }

    /// Gives the next delivery of `message` to the current version, after the new one's `failure`.
    pub(crate) fn pass_to_current(&mut self, message: MessageId, failure: Outcome) {
        if self.refused.len() >= MAX_REFUSED {
            self.refused.pop_first();
        }
        self.refused.insert(message, failure);
    }

    /// Evaluates the rollout and returns the verdict. A verdict to roll back is final.
    pub(crate) fn judge(&mut self) -> Verdict {
        if let Some(reason) = &self.taken_back {
            return Verdict::TakeBack(reason.clone());
        }
        let verdict = self.tally.verdict(&self.policy);
        if matches!(verdict, Verdict::Promote) && Arc::strong_count(&self.fallbacks) > 1 {
            let what = "the current version to finish a message on which the new version failed";
            return Verdict::Wait(what.to_owned());
        }
        if let Verdict::TakeBack(reason) = &verdict {
            self.taken_back = Some(reason.clone());
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promotion_waits_for_a_fallback_call() {
        let mut state = RolloutState::default();
        (state.policy.share, state.policy.messages) = (100, 0);
        state.policy.time = Some(0);
        let call = Arc::clone(&state.fallbacks);
        assert!(matches!(state.judge(), Verdict::Wait(_)));
        drop(call);
        assert!(matches!(state.judge(), Verdict::Promote));
    }
}
