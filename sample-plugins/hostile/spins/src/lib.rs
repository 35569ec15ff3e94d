//! Loops forever without calling the host, so only the fuel limit or the deadline can stop it.
//!
//! The outcome is `out-of-fuel`.

use message_handler::{Failure, Guest, Message};

struct Spins;

impl Guest for Spins {
    fn handle(_: &Message) -> Result<(), Failure> {
        let mut turns = 0_u64;
        loop {
            // `black_box` keeps the optimiser from removing the loop's work.
            turns = std::hint::black_box(turns.wrapping_add(1));
        }
    }
}

message_handler::export!(Spins);
