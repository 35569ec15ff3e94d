//! Queue managers that send to each other, over TLS and with tokens.

mod definitions;
mod homes;
mod operating;
mod reaching;
pub mod site;
