//! A trigger-style handler with two deliberate bugs that can lose half of a message.
//!
//! The handler splits each message into two puts, but commits after the first and ignores errors
//! from the second. If nothing fails, the outcome is `committed` and both halves arrive. `oncue
//! test` finds the bugs by interrupting the handler and by refusing a put.

use trigger_handler::queues::{self, GetOptions, Got};
use trigger_handler::{Content, Failure, Guest, PutOptions, TriggerMessage, unit_of_work};

const OUTPUT: &str = "commits-half.out";

struct CommitsHalf;

impl Guest for CommitsHalf {
    fn handle(_: TriggerMessage) -> Result<(), Failure> {
        let plain = PutOptions::default();
        while let Got::Message(message) = queues::get(&GetOptions::default())? {
            let body = message.body();
            let (first, second) = body.split_at(body.len() / 2);
            queues::put(OUTPUT, &Content::Bytes(first.to_vec()), &plain)?;
            // Bug: this removes the message from its queue before the second half has been put.
            unit_of_work::commit()?;
            // Bug: the result is ignored, so a refused put goes unnoticed.
            let _ = queues::put(OUTPUT, &Content::Bytes(second.to_vec()), &plain);
        }
        Ok(())
    }
}

trigger_handler::export!(CommitsHalf);
