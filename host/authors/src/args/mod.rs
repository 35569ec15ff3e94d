//! The command-line arguments and help texts of the commands for handler authors.

pub mod components;
pub mod databases;
pub mod handler_tests;
pub mod new;
pub mod replay;
