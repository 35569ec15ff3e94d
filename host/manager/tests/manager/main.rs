//! The manager over the memory store, a manual clock and scripted tasks: triggering, units of work,
//! steps. Each test is named for the acceptance number that it shows.

#![allow(
    clippy::disallowed_methods,
    reason = "tests of real threads bound their waits"
)]
#![expect(clippy::unwrap_used, reason = "a test may")]

mod about_to_poll;
mod alarm_queues;
mod alarms;
mod amqp_messages;
mod backups;
mod batch_visibility;
mod batches;
mod change;
mod channels;
mod circuits;
mod clearing;
mod clock_steps;
mod consumers;
mod counting;
mod database_definitions;
mod databases;
mod declared;
mod defined_again;
mod exchanges;
mod expired_dead_letters;
mod explain;
mod failures;
mod fairness;
mod found;
mod gated;
mod groups;
mod homes;
mod idle_waits;
mod logged;
mod lost_settings;
mod memory;
mod one_thread;
mod orders;
mod outages;
mod overridden_tables;
mod pipelines;
mod placement;
mod plugins;
mod properties;
mod recovery;
mod redaction;
mod remote;
mod repeats;
mod replay;
mod replies;
mod request_doubts;
mod request_versions;
mod requests;
mod resends;
mod retention;
mod rig;
mod rollouts;
mod scheduler;
mod schedules;
mod secrets;
mod shared;
mod shared_limits;
mod stale_failures;
mod state;
mod steps;
mod stored_data;
mod subscriptions;
mod targets;
mod task_records;
mod threads;
mod trigger_types;
mod uncommitted;
mod units;
mod unserved;
mod values;
