//! Checks exported traces with a receiver that decodes real OTLP protobuf.

mod collector;
mod consumers;
mod export;
mod handlers;
mod spans;

use crate::host::{Dirs, Host};
use crate::work::sample;

const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// A host whose queue `echo` is served by a handler of message style, which puts to `echo.out`,
/// which is served by one of trigger style, which puts to `drained`.
fn two_handlers(home: &Dirs, flags: &[&str]) -> Host {
    home.drop_sample(sample("echo"));
    let serve = ("[queue.drain]", "[queue.\"echo.out\"]");
    home.drop_as("drain", sample("drain"), &[serve]);
    let host = home.start_with(flags, &[]);
    host.define_plain("drained");
    host.wait_for_plugin("echo", "ready");
    host.wait_for_plugin("drain", "ready");
    host
}
