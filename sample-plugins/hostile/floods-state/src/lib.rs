//! A guest of a few MiB that makes the host hold gigabytes.
//!
//! It writes one buffer under ever new state keys, and ends as `output-limit`. With the body
//! `handles` it keeps open a hundred swaps that have each seen the buffer, and ends as
//! `over-memory`.

use message_handler::{Failure, Guest, Message, atomics, store};

const VALUE_BYTES: usize = 4 << 20;

struct FloodsState;

impl Guest for FloodsState {
    fn handle(message: &Message) -> Result<(), Failure> {
        let state = store::open("default")?;
        let value = vec![b'x'; VALUE_BYTES];
        if message.body() == b"handles" {
            state.set("one", &value)?;
            for _ in 0..100 {
                std::mem::forget(atomics::Cas::new(&state, "one")?);
            }
            loop {
                std::hint::spin_loop();
            }
        }
        for key in 0..1000 {
            state.set(&key.to_string(), &value)?;
        }
        Ok(())
    }
}

message_handler::export!(FloodsState);
