//! Fuzzes the project's own parsers with seeded mutations. See `README.md` for how to run it.

mod harness;
mod limits;
mod targets;
