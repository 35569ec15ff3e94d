//! Several hosts on one store, in a real PostgreSQL.

mod backup;
mod broken_lines;
mod channels;
mod connecting;
mod console_forms;
mod copies;
mod cycles;
pub mod database;
mod forwarding;
mod full_database;
mod handover;
pub mod hosts;
mod joining;
mod mistakes;
pub mod orders;
mod packaging;
mod plugins;
pub mod proxy;
mod refusals;
mod repeats;
mod standbys;
mod stepped;
mod tokens;
mod unfit;
mod watching;
mod workers;
mod wrong_clock;
