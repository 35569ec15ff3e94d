//! The flags that describe a message, for every command that makes one.

use clap::Args;
use oncue_core::names::QueueName;

/// Reads a queue's name.
pub fn queue_name(text: &str) -> Result<QueueName, String> {
    QueueName::new(text).map_err(|error| error.to_string())
}

/// Reads `NAME=VALUE`.
pub fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => {
            Ok((name.trim().to_owned(), value.to_owned()))
        }
        _ => Err("write NAME=VALUE".to_owned()),
    }
}

/// What can be said of a message that is put.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Message fields")]
pub struct FieldArgs {
    /// Any field by its HTTP header, such as oncue-priority=5; may be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = header)]
    pub header: Vec<(String, String)>,
    /// Ties a reply to its request
    #[arg(long, value_name = "ID")]
    pub correlation_id: Option<String>,
    /// The queue where a reply is wanted
    #[arg(long, value_name = "QUEUE", value_parser = queue_name)]
    pub reply_to: Option<QueueName>,
    /// Messages of one group are handled one after the other
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// A number of yours within the group
    #[arg(long, value_name = "NUMBER")]
    pub group_sequence: Option<u32>,
    /// 0 to 9; higher ones are got first [default: the queue's]
    #[arg(long, value_name = "NUMBER")]
    pub priority: Option<u8>,
    /// persistent, or non-persistent: lost at a restart [default: the queue's]
    #[arg(long, value_name = "WORD")]
    pub persistence: Option<String>,
    /// How long the message lives, such as 10m, or never [default: the queue's]
    #[arg(long, value_name = "TIME")]
    pub expiry: Option<String>,
    /// How long it stays out of sight first, such as 5s
    #[arg(long, value_name = "TIME")]
    pub delay: Option<String>,
    /// Makes a repeated put harmless: it answers with the first one's id. With several messages,
    /// each has the key with -1, -2, ... behind it
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,
    /// A property of the message; may be repeated
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = pair)]
    pub property: Vec<(String, String)>,
    /// The media type of the body, such as application/json
    #[arg(long, value_name = "TYPE")]
    pub content_type: Option<String>,
}

/// Reads a header: `NAME=VALUE`, or `NAME: VALUE` as other tools have it.
fn header(text: &str) -> Result<(String, String), String> {
    let split = text.find(['=', ':']).map(|at| text.split_at(at));
    match split {
        Some((name, value)) if !name.trim().is_empty() => {
            let name = name.trim().to_ascii_lowercase();
            let known = ["content-type", "idempotency-key"].contains(&name.as_str());
            // A host passes over any other header, and the field would be lost without a word.
            if !known && !name.starts_with("oncue-") && !name.starts_with("ce-") {
                return Err(format!(
                    "\"{name}\" is no field of a message; use content-type, idempotency-key, \
                     oncue-... or ce-..."
                ));
            }
            Ok((name, value[1..].trim_start().to_owned()))
        }
        _ => Err("write NAME=VALUE".to_owned()),
    }
}
