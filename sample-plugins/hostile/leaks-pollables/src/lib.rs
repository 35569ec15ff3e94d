//! Creates a million timers and never waits for them.
//!
//! This is like `leaks-handles`, but with WASI handles, which need no grant. The outcome is also
//! `handle-limit`.

use message_handler::{Failure, Guest, Message};

// The handler worlds do not list the WASI clock, but the host provides it to every guest.
wit_bindgen::generate!({
    path: ["../../../wit/deps/io", "../../../wit/deps/clocks"],
    inline: "
        package sample:timers;
        world timers { import wasi:clocks/monotonic-clock@0.2.12; }
    ",
    generate_all,
});

const TIMERS: u32 = 1_000_000;
const FAR_AWAY_NANOSECONDS: u64 = 3_600_000_000_000;

struct LeaksPollables;

impl Guest for LeaksPollables {
    fn handle(_: &Message) -> Result<(), Failure> {
        for _ in 0..TIMERS {
            let timer = wasi::clocks::monotonic_clock::subscribe_duration(FAR_AWAY_NANOSECONDS);
            // Dropping the handle would close it.
            std::mem::forget(timer);
        }
        Ok(())
    }
}

message_handler::export!(LeaksPollables);
