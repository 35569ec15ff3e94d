//! What all commands share at the terminal: tables and JSON, untrusted text, exit codes, and the
//! flags that describe a message.

pub mod exit;
pub mod fields;
pub mod input;
pub mod render;
