//! What becomes of a message whose outside consumer failed on it.

use oncue_core::backout::{self, Case, Culprit, Decision, Trouble};
use oncue_core::message::Message;
use oncue_core::names::QueueName;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::Disposition;

use super::ManagerState;

/// What becomes of a message that an outside consumer did not settle well; `None` gives it back as
/// it was.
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
    let decision = backout::after_failure(&case, trouble);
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
