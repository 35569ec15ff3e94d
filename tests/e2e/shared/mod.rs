//! Several hosts on one store, in a real PostgreSQL.

mod backup;
mod connecting;
mod copies;
mod database;
mod forwarding;
mod handover;
mod hosts;
mod joining;
mod plugins;
mod tokens;
mod watching;
