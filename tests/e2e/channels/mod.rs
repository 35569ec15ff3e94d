//! Tests of channels between queue managers, with TLS and tokens.

mod away;
mod definitions;
mod forwarding_alarm;
mod homes;
mod operating;
mod own_name;
mod reaching;
pub mod site;
mod volatile;
