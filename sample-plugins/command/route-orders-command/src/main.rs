//! Validates the order on standard input and copies it to standard output. This is an ordinary
//! program that uses no queue API. The manifest names the queue that receives its output.
//!
//! An invalid order can never succeed, so the program prints `oncue-reject: REASON` as the last
//! line of standard error and exits with a failure. The message then goes straight to the backout
//! queue.

use std::io::{Read, Write, stdin, stdout};
use std::process::ExitCode;

use serde_json::{Map, Value};

fn main() -> ExitCode {
    let mut body = Vec::new();
    let done = match stdin().read_to_end(&mut body) {
        Err(error) => Err(format!("standard input cannot be read: {error}")),
        // Validate before writing, because the output becomes a message.
        Ok(_) => check(&body).map_err(|reason| format!("oncue-reject: {reason}")),
    };
    let done = done.and_then(|()| {
        let written = stdout().write_all(&body).and_then(|()| stdout().flush());
        written.map_err(|error| format!("standard output cannot be written: {error}"))
    });
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

/// Checks that `body` is a valid order, such as `{"order":"o-1","kind":"invoice","amount":12.5}`.
fn check(body: &[u8]) -> Result<(), String> {
    let fields: Map<String, Value> = serde_json::from_slice(body)
        .map_err(|_| "not an order: the body is no JSON object".to_owned())?;
    let text = |name: &str| {
        let text = fields.get(name).and_then(Value::as_str);
        text.ok_or_else(|| format!("not an order: \"{name}\" is missing or no text"))
    };
    let order = text("order")?;
    if order.is_empty() {
        return Err("not an order: \"order\" is empty".to_owned());
    }
    let kind = text("kind")?;
    let amount = fields.get("amount").and_then(Value::as_f64);
    let amount = amount.ok_or("not an order: \"amount\" is missing or no number")?;
    if amount < 0.0 {
        return Err(format!("order {order:?}: \"amount\" is below 0"));
    }
    if !is_queue_name(kind) {
        return Err(format!("order {order:?}: kind {kind:?} is no queue name"));
    }
    Ok(())
}

fn is_queue_name(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    !text.is_empty() && text.len() <= 64 && text.chars().all(allowed)
}
