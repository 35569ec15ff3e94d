//! The queueing rules as pure values and functions, without I/O, async code, clocks or locks.
//!
//! `oncue-manager` carries out the decisions made here, and always passes the time as an argument.
//! Start with [`trigger`] for when tasks start, [`unit_of_work`] for what a commit contains, and
//! [`definition`] for the attributes that operators set.

#![forbid(unsafe_code)]

pub mod admission;
pub mod alarm;
pub mod amqp;
pub mod backout;
pub mod canary;
pub mod cause;
pub mod channel;
mod checksum;
pub mod code;
pub mod cursor;
pub mod declared;
pub mod definition;
pub mod escape;
pub mod exchange;
pub mod failing;
pub mod fairness;
pub mod home;
mod labels;
pub mod lineage;
pub mod message;
pub mod message_limits;
pub mod names;
pub mod outcome;
pub mod placement;
pub mod printable;
pub mod process_table;
pub mod quantity;
pub mod queue;
pub mod queue_table;
pub mod quick_hash;
pub mod redact;
pub mod rollout;
pub mod schedule;
pub mod search;
pub mod sql;
pub mod target;
pub mod text;
pub mod time;
pub mod trace;
pub mod trigger;
pub mod unit_of_work;
pub mod x509;
