//! The arguments of the authors' commands, with their help.

pub mod components;
pub mod handler_tests;
pub mod new;
pub mod replay;
