//! Queue managers that send to each other, over TLS and with tokens.

mod definitions;
mod operating;
mod reaching;
pub mod site;
