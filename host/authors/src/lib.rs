//! The commands for plugin authors that need no host: `oncue new`, `run`, `test`, `replay` and
//! `wit`, and `oncue plugin componentize` and `pack`. The commands `oncue dev` and `oncue plugin
//! check` set up a host, so they are in the CLI crate.

pub mod args;
pub mod commands;
pub mod handler_tests;
pub mod project;
pub mod sources;
mod templates;
mod wit;
