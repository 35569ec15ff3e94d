//! Decides what happens to a message after an external consumer fails to process it.

use oncue_core::backout::{self, Case, Culprit, Decision, Trouble};
use oncue_core::message::Message;
use oncue_core::names::QueueName;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::Disposition;

use super::ManagerState;

/// Records an external consumer's failure and returns how to settle the message. `None` means that
/// the message returns to its queue unchanged.
pub(crate) fn consumer_failed(
    shared: &ManagerState,
    queue: &QueueName,
    message: &Message,
    trouble: &Trouble,
    delay: Option<Millis>,
) -> Option<Disposition> {
    let queue_state = shared.queue_state(queue)?;
    let attributes = queue_state.attributes.load();
    let now = shared.now();
    let case = Case {
        queue,
        attributes: &attributes,
        attempts: message.attempts,
        culprit: &Culprit::default(),
        room: super::dead_letters::room(shared, &attributes),
        now,
        random: shared.random.fork().u64(..),
    };
    let decision = backout::after_failure(&case, trouble).inheriting(message);
    shared.attempt_failed(
        &queue_state,
        trouble,
        std::iter::once(message.header.id),
        None,
    );
    if decision.is_parked() {
        shared.alarm_parked(queue, message.header.id);
    }
    match (decision, delay) {
        (Decision::Release, _) => None,
        (Decision::Settle(Disposition::Later { wait, attempts, .. }), Some(delay)) => {
            Some(Disposition::Later {
                until: now.after(delay),
                wait,
                attempts,
            })
        }
        (Decision::Settle(disposition), _) => Some(disposition),
    }
}
