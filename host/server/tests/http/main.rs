//! The HTTP API over a queue manager with a memory store and a scripted task host. Every answer is
//! checked against the OpenAPI document.

mod audit;
mod auth;
mod bulk;
mod cases;
mod cloud_events;
mod console;
mod console_rights;
mod crowds;
mod dead_letters;
mod definition_sets;
mod definitions;
mod document;
mod events;
mod examples;
mod guarded;
mod harness;
mod host;
mod hostile;
mod intent;
mod large_bodies;
mod lease_races;
mod leases;
mod listener;
mod messages;
mod origins;
mod pages;
mod pressure;
mod schema;
mod sessions;
mod shares;
mod sight;
mod targets;
mod tasks;
