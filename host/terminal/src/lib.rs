//! Terminal support shared by all commands: table and JSON output, escaping of untrusted text, exit
//! codes, and the flags that set message fields.

pub mod exit;
pub mod fields;
pub mod input;
pub mod properties;
pub mod render;
