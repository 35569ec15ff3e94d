//! Checks that a success does not come from a put that a host would refuse as too large.
//!
//! A replay has no access to the real queues, and a recorded success says nothing about a larger
//! body. The sizes of the original puts come from replaying the version that failed.

use std::collections::BTreeMap;

use oncue_core::definition::QueueAttributes;
use oncue_core::names::QueueName;
use oncue_manager::contract::port::PortError;
use oncue_manager::contract::recording::{Answer, Call, Recording};

/// The size in bytes of the largest accepted body for each destination.
pub(super) type Sizes = BTreeMap<QueueName, u64>;

/// Checks the puts of the `new` version that are larger than any that the `old` version made.
///
/// # Errors
/// Returns a note for the report.
pub(super) fn check(recorded: &Recording, old: &Sizes, new: &Sizes) -> Result<(), String> {
    for (queue, size) in new {
        if old.get(queue).is_some_and(|accepted| size <= accepted) {
            continue;
        }
        let is_output = recorded.process.output.as_ref() == Some(queue);
        let reason = match recorded.max_output.filter(|_| is_output) {
            Some(limit) if *size > limit => format!("its limit was {limit} bytes"),
            None if has_refused_size(recorded, queue) => {
                "it refused a message as too large in the original run".to_owned()
            }
            None if *size > QueueAttributes::default().max_message_length => {
                "that exceeds the default max-message-length".to_owned()
            }
            _ => continue,
        };
        return Err(format!(
            "this version sends {size} bytes to \"{queue}\", which may refuse them because {reason}"
        ));
    }
    Ok(())
}

fn has_refused_size(recorded: &Recording, destination: &QueueName) -> bool {
    recorded.calls.iter().any(|entry| {
        matches!(entry.answer, Answer::Refused(PortError::TooLarge(_)))
            && match &entry.call {
                Call::Put { queue } => queue == destination,
                Call::Publish { exchange } => exchange.stand_in() == *destination,
                _ => false,
            }
    })
}
