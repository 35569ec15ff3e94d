//! Uses only a few MiB itself, but tries to make the host hold gigabytes.
//!
//! The handler writes the same buffer under many state keys, and ends with `output-limit`. If the
//! body is `handles`, it instead keeps a hundred compare-and-swap handles to the buffer open, and
//! ends with `over-memory`.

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
