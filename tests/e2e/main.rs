//! End-to-end tests with the real binary, real components and real files. Each module covers one
//! topic.

#![expect(clippy::unwrap_used, reason = "a test may")]
#![expect(
    unreachable_pub,
    reason = "one binary: nothing is reachable from outside"
)]

mod alarms;
mod amqp;
mod auth;
mod backup;
mod bulk;
mod chance;
mod channels;
mod client;
mod closed_port;
mod compound_attributes;
mod console;
mod damage;
mod databases;
mod dev;
mod disclosure;
mod disk;
mod document;
mod drain;
mod empty_replies;
mod export;
mod fairness;
mod first_build;
mod handler_tests;
mod host;
mod hostile;
mod http;
mod jobs;
mod kills;
mod languages;
mod ledger;
mod log_filter;
mod machines;
mod main_job;
mod manual;
mod message_commands;
mod metrics;
mod mount;
mod mqsc;
mod network;
mod operate;
mod packaging;
mod plugins;
mod power_cuts;
mod pressure;
mod released_data;
mod replay;
mod replay_evidence;
mod restart;
mod restored_tokens;
mod samples;
mod sandbox;
mod shared;
mod shell;
mod shutdown;
mod signals;
mod soak;
mod targets;
mod task_notes;
mod text_files;
mod tls_validity;
mod traces;
mod users;
mod wait;
mod web;
mod work;
mod workers;
