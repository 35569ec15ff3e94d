//! Allocates and fills memory in an endless loop.
//!
//! The host denies growth beyond the limit, so the allocator aborts. The outcome is `over-memory`.

use message_handler::{Failure, Guest, Message};

const BLOCK_BYTES: usize = 256 * 1024;

struct Hoards;

impl Guest for Hoards {
    fn handle(_: &Message) -> Result<(), Failure> {
        let mut hoard: Vec<Vec<u8>> = Vec::new();
        loop {
            // Fill with ones, because zeroed pages might never be touched.
            hoard.push(vec![1; BLOCK_BYTES]);
            std::hint::black_box(&hoard);
        }
    }
}

message_handler::export!(Hoards);
