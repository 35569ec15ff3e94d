//! Tests of channels between queue managers, with TLS and tokens.

mod definitions;
mod homes;
mod operating;
mod reaching;
pub mod site;
