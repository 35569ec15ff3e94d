//! Opens its state bucket a million times without closing it.
//!
//! Each open bucket is a handle, which uses host memory that the guest's memory limit does not
//! cover. The task ends with `handle-limit` at the manifest's `max-handles`.

use message_handler::{Failure, Guest, Message, store};

const HANDLES: u32 = 1_000_000;

struct LeaksHandles;

impl Guest for LeaksHandles {
    fn handle(_: &Message) -> Result<(), Failure> {
        for _ in 0..HANDLES {
            // Dropping the handle would close it.
            std::mem::forget(store::open("default")?);
        }
        Ok(())
    }
}

message_handler::export!(LeaksHandles);
