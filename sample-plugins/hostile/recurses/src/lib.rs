//! Recurses until the stack overflows.
//!
//! Rust keeps arrays on a stack in linear memory, which overflows long before the engine's native
//! stack does. Either overflow is a trap, so the outcome is `trapped`.

use message_handler::{Failure, Guest, Message};
use std::hint::black_box;

/// The size of each stack frame's array, chosen so that the stack runs out well before the fuel.
const FRAME_BYTES: usize = 256;

struct Recurses;

impl Guest for Recurses {
    fn handle(_: &Message) -> Result<(), Failure> {
        let depth = descend(0);
        Err(Failure::Reject(format!("came back from depth {depth}")))
    }
}

/// Recurses forever. `black_box` keeps the optimiser from removing the stack frame or turning the
/// recursion into a loop.
#[expect(
    unconditional_recursion,
    reason = "the sample is about recursion without end"
)]
#[inline(never)]
fn descend(depth: u64) -> u64 {
    let frame = black_box([depth as u8; FRAME_BYTES]);
    let below = descend(black_box(depth + 1));
    below + u64::from(black_box(frame)[0])
}

message_handler::export!(Recurses);
