//! Seeded mutation of the inputs of the project's own parsers. `README.md` says how to run it.

mod harness;
mod limits;
mod targets;
