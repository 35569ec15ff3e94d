//! Drives one client's connection on the host that serves it.
//!
//! | File | Purpose |
//! |---|---|
//! | `opening` | runs the handshake, logs the client in and applies the connection limit |
//! | `open` | reads frames, writes frames, and stops reading when a limit is reached |
//! | `channels` | starts and ends the channels' tasks |
//! | `memory` | bounds the memory of what has been read |
//! | `input_delay` | estimates how long frames have waited while reading was stopped |
//! | `liveness` | decides when a silent client is dead |
//! | `closing` | ends a connection in the right order |

mod channels;
mod closing;
mod input_delay;
mod liveness;
mod memory;
mod open;
mod opening;
mod suspension;

pub(crate) use self::liveness::{Liveness, Verdict};
pub(crate) use self::opening::{HANDSHAKE_TIME, refuse, serve};
pub(crate) use self::suspension::Suspension;
