//! Demonstrates state. Keeps a total for each kind of order, across messages and restarts.
//!
//! State changes belong to the same unit of work as the message. If the attempt fails or the host
//! is killed, the total stays unchanged until the message is delivered again. Every order is
//! therefore counted exactly once.

use message_handler::{Content, Failure, Guest, Message, PutOptions, queues, store};
use serde::Deserialize;

#[derive(Deserialize)]
struct Order {
    kind: String,
    amount: u64,
}

struct RunningTotal;

impl Guest for RunningTotal {
    fn handle(message: &Message) -> Result<(), Failure> {
        let order: Order = serde_json::from_slice(&message.body())
            .map_err(|fault| Failure::Reject(format!("not an order: {fault}")))?;

        // A plugin has one bucket, `default`. Each kind has its own key, so tasks that handle
        // different kinds do not conflict. If two tasks use the same key, the manager runs the
        // later one again.
        let bucket = store::open("default")?;
        let key = format!("total.{}", order.kind);
        let before = match bucket.get(&key)? {
            Some(bytes) => number(&key, &bytes)?,
            None => 0,
        };
        let total = before
            .checked_add(order.amount)
            .ok_or_else(|| Failure::Reject(format!("{key} would pass 2^64")))?;
        bucket.set(&key, total.to_string().as_bytes())?;

        let answer = serde_json::json!({ "kind": order.kind, "total": total }).to_string();
        let options = PutOptions {
            content_type: Some("application/json".into()),
            ..PutOptions::default()
        };
        queues::put("totals", &Content::Text(answer), &options)?;
        Ok(())
    }
}

/// Parses a stored total. Totals are stored as decimal text, so that an operator can read them.
fn number(key: &str, bytes: &[u8]) -> Result<u64, Failure> {
    let text = std::str::from_utf8(bytes).ok();
    text.and_then(|text| text.parse().ok())
        .ok_or_else(|| message_handler::retry(format!("state {key} is not a number")))
}

message_handler::export!(RunningTotal);
