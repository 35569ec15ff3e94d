//! The commands that write files: a new project, a component, or the WIT packages.

pub mod component;
pub mod new;
pub mod wit;
