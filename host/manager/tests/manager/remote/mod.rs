//! The workers' protocol: both ends in one thread, with scripted handlers.

mod calls;
mod faults;
mod refusals;
mod world;
