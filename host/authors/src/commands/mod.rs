//! The commands that write files: a project, a component, the WIT packages.

pub mod component;
pub mod new;
pub mod wit;
