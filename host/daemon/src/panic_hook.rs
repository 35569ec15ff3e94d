//! Exits a host or worker when an essential thread or task panics, so that its supervisor restarts
//! it. Exiting loses no acknowledged data, whereas a process without that thread would only appear
//! healthy.

use std::io::{self, Write as _};
use std::panic::{self, PanicHookInfo};
use std::thread;

use oncue_core::code::Code;
use oncue_core::printable::escape_json;
use oncue_manager::panics;
use oncue_terminal::exit::Exit;
use serde_json::json;

use super::log::json_line;
use super::log_output::is_blocked;

/// Installs the panic hook. If `is_json` is set, panics are written as JSON log entries.
pub(super) fn install(is_json: bool) {
    let report_as_text = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        match is_json {
            true => write_error(true, &describe(info)),
            false if is_blocked() => {}
            false => report_as_text(info),
        }
        if panics::is_fatal() {
            exit(is_json);
        }
    }));
}

fn thread_name() -> String {
    thread::current().name().unwrap_or("unnamed").to_owned()
}

fn describe(info: &PanicHookInfo<'_>) -> String {
    format!("thread \"{}\" {info}", thread_name())
}

/// Writes an error directly to stderr, because the logger may filter it out or may itself have
/// panicked.
fn write_error(is_json: bool, message: &str) {
    if is_blocked() {
        return;
    }
    let line = match is_json {
        true => json_line("ERROR", &json!({ "message": message })),
        false => format!("oncue: {}", escape_json(message)),
    };
    // If this fails too, the exit code still reports the failure.
    let _ = writeln!(io::stderr(), "{line}");
}

#[expect(
    clippy::disallowed_methods,
    reason = "an orderly shutdown would wait for the thread that has panicked"
)]
fn exit(is_json: bool) -> ! {
    let message = format!(
        "exiting because a critical task panicked on thread \"{thread}\"; restart oncue \
         and report this bug [{code}]",
        thread = thread_name(),
        code = Code::Internal
    );
    write_error(is_json, &message);
    // Not an abort, which would count against the plugins that happen to be running.
    std::process::exit(Exit::Failed as i32)
}
