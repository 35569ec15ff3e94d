//! Encodes and decodes frames and methods, in both directions.
//!
//! Field tables and message properties stay encoded here. `oncue_core` parses them, because routing
//! and dead-lettering need them too.
//!
//! The `amq-protocol` crates are not used. Their frames own a `Vec` or `String` for every field,
//! their tables lose the order of entries, and their short strings must be UTF-8, although clients
//! send binary correlation ids. The crate with the frames also requires its TCP and TLS connectors.

mod fields;
mod frame;
pub mod methods;

pub use fields::{DecodeError, LongStr, RawTable, ShortStr, truncated};
pub use frame::{
    ContentHeader, FRAME_END, FRAME_OVERHEAD, Frame, FrameKind, PROTOCOL_HEADER, write_body_start,
    write_content, write_header, write_heartbeat, write_method,
};
pub use methods::{Method, MethodId};
