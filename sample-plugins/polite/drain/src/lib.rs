//! A trigger-style handler. The host starts it once when the queue has work. The handler then gets
//! the messages itself, and decides how many of them form a unit of work.
//!
//! This suits bulk processing, because ten messages and their ten puts share one durable write. The
//! drawback is that the manager cannot tell which message made a unit fail. It therefore counts no
//! failed attempt, and shrinks the following units until the failing message is alone.

use trigger_handler::queues::{self, GetOptions, Got};
use trigger_handler::{Content, Failure, Guest, PutOptions, TriggerMessage, unit_of_work};

/// The number of messages in each unit of work.
const UNIT: u32 = 10;

struct Drain;

impl Guest for Drain {
    fn handle(trigger: TriggerMessage) -> Result<(), Failure> {
        eprintln!("{} messages counted on {:?}", trigger.depth, trigger.queue);
        let any = GetOptions::default();
        let mut in_unit = 0;
        // The loop ends when the queue is empty or the manager asks the task to stop. The manager
        // does that between units, if other queues need the task's slot or the host is shutting
        // down.
        while let Got::Message(message) = queues::get(&any)? {
            queues::put(
                "drained",
                &Content::Bytes(message.body()),
                &PutOptions::default(),
            )?;
            in_unit += 1;
            if in_unit == UNIT {
                unit_of_work::commit()?;
                in_unit = 0;
            }
        }
        // Returning `Ok` commits the last, partial unit.
        Ok(())
    }
}

trigger_handler::export!(Drain);
