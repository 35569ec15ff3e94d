//! Tracks what a restart of this host may have cost the queue moves that were under way.

use std::collections::BTreeMap;

use oncue_core::home::Move;
use oncue_core::names::QueueName;

use crate::contract::home::MoveStep;

/// How far the source has got with sending a queue's idempotency keys again.
#[derive(Clone, Copy)]
enum Keys {
    NotRequested,
    Requested,
    Resent,
}

struct Restart {
    /// Whether messages had arrived. The restart has dropped any that were non-persistent.
    had_messages: bool,
    keys: Keys,
}

/// The moves that were under way when this host started. The store may then have gone back to a
/// state without a queue's keys, unnoticed by the source.
#[derive(Default)]
pub(super) struct RestartedMoves(BTreeMap<QueueName, Restart>);

impl RestartedMoves {
    pub(super) fn insert(&mut self, queue: QueueName, record: &Move) {
        let restart = Restart {
            had_messages: record.messages > 0 && record.phase.is_arriving(),
            keys: Keys::NotRequested,
        };
        self.0.insert(queue, restart);
    }

    pub(super) fn remove(&mut self, queue: &QueueName) {
        self.0.remove(queue);
    }

    /// Returns whether the restart may have dropped non-persistent messages of `queue`.
    pub(super) fn may_have_dropped_messages(&self, queue: &QueueName) -> bool {
        self.0.get(queue).is_some_and(|it| it.had_messages)
    }

    /// Notes that `step` has arrived, and returns why the queue cannot open yet, if it cannot.
    ///
    /// `has_keys` says whether the store is known to have received the keys.
    pub(super) fn wait_for_keys<C>(
        &mut self,
        queue: &QueueName,
        step: &MoveStep<C>,
        has_keys: bool,
    ) -> Option<String> {
        let keys = &mut self.0.get_mut(queue)?.keys;
        match (step, *keys) {
            (MoveStep::Keys(_), Keys::Requested) => *keys = Keys::Resent,
            // A source of an earlier release only retries, which is safe if the keys are stored.
            (MoveStep::Open, Keys::Requested) if has_keys => {}
            (MoveStep::Open, Keys::NotRequested | Keys::Requested) => {
                *keys = Keys::Requested;
                return Some(format!(
                    "the destination has restarted or was restored, and needs the idempotency keys \
                     again. If the source runs an earlier release, upgrade it, or force the move \
                     of queue \"{queue}\" at both queue managers"
                ));
            }
            _ => {}
        }
        None
    }
}
