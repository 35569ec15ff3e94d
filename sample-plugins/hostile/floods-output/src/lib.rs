//! Writes 64 MiB to standard error in 64 KiB chunks, and then succeeds.
//!
//! The host keeps only the end of the output, marks it as truncated and counts the bytes. The task
//! continues, and its outcome is `committed`.

use std::io::Write;

use message_handler::{Failure, Guest, Message};

const PIECE_BYTES: usize = 64 * 1024;
const TOTAL_BYTES: usize = 64 * 1024 * 1024;

struct FloodsOutput;

impl Guest for FloodsOutput {
    fn handle(_: &Message) -> Result<(), Failure> {
        let piece = [b'x'; PIECE_BYTES];
        let mut errors = std::io::stderr().lock();
        for _ in 0..TOTAL_BYTES / PIECE_BYTES {
            // A host may refuse further output, and a logging error should not fail the message.
            let _ = errors.write_all(&piece);
        }
        let _ = errors.write_all(b"\nthe end of the flood\n");
        Ok(())
    }
}

message_handler::export!(FloodsOutput);
