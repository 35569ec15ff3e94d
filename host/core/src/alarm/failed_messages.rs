//! The rules for a queue that holds failed messages: `parked-message` and `dead-letter`.

use super::AlarmInput;
use crate::quantity::number_of;
use crate::trigger::rule::unsigned;

pub(super) fn parked(seen: &AlarmInput<'_>) -> Option<String> {
    let parked = unsigned(seen.facts.counts.parked);
    (parked > 0).then(|| {
        let (subject, object) = match parked {
            1 => ("1 message is".to_owned(), "it"),
            _ => (format!("{parked} messages are"), "them"),
        };
        let cause = match seen.queue.is_dead_letter() {
            true => format!(
                "no backout queue can take {object}, or a move could make a later redrive late, \
                 early or out of order"
            ),
            false => format!("neither a backout queue nor the dead-letter queue can take {object}"),
        };
        format!(
            "queue \"{queue}\": {subject} parked, because {cause}. A parked message has failed, \
             and stays on its queue without being delivered",
            queue = seen.queue
        )
    })
}

pub(super) fn dead_letter(seen: &AlarmInput<'_>) -> Option<String> {
    let depth = unsigned(seen.facts.counts.depth());
    (depth > 0 && seen.queue.is_dead_letter()).then(|| {
        let letters = number_of(depth, "dead letter");
        format!("queue \"{}\" holds {letters}", seen.queue)
    })
}
