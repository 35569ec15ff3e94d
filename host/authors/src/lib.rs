//! The tools of plugin authors that need no host: `oncue new`, `run`, `test`, `wit`, and `plugin
//! componentize` and `pack`. `oncue dev` and `plugin check` assemble a host, so they are the CLI's.

pub mod args;
pub mod commands;
pub mod handler_tests;
pub mod project;
pub mod sources;
mod templates;
mod wit;
