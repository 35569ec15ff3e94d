//! Recognises the messages that a dead-letter exchange has republished, on this queue manager or
//! another. The evidence is in the `put-by` field, because no client can set it.

use oncue_core::amqp::{FieldValue, Publication};
use oncue_core::message::Header;
use oncue_core::names::QueueName;

/// The prefix of a local dead letter's `put-by`, which names the queue that it left.
pub(crate) const PUT_BY_QUEUE: &str = "queue/";

/// The marker that precedes the branch count in a dead letter's `put-by`. A dead letter that
/// arrived over a channel always has it.
pub(crate) const BRANCHES: &str = " branches=";

/// Returns whether a queue manager, rather than a client, wrote a message's `x-death` header.
pub(crate) fn has_history(header: &Header) -> bool {
    header.put_by.as_ref().is_some_and(|by| {
        by.starts_with(PUT_BY_QUEUE) || (by.starts_with("channel/") && by.contains(BRANCHES))
    })
}

/// Returns the factor by which repeated dead-lettering has multiplied a message.
pub(crate) fn branch_count(header: &Header) -> usize {
    let by = header.put_by.as_deref();
    let count = by.and_then(|it| it.rsplit_once(BRANCHES)?.1.parse().ok());
    count.unwrap_or(1)
}

/// Marks the history of a dead letter that arrived over a channel as genuine.
///
/// `rename` converts the sender's queue names to the receiver's. Otherwise, two queues with the
/// same name on different managers would be mistaken for a cycle.
#[cold]
pub(crate) fn adopt(
    header: &mut Header,
    branches: usize,
    rename: impl Fn(&QueueName) -> QueueName,
) {
    if let Some(letter) = &mut header.amqp
        && let Some(renamed) = rename_queues(letter, rename)
    {
        *letter = renamed;
        header.put_by = (header.put_by.take()).map(|by| format!("{by}{BRANCHES}{branches}"));
    }
}

fn rename_queues(
    letter: &Publication,
    rename: impl Fn(&QueueName) -> QueueName,
) -> Option<Publication> {
    let FieldValue::Array(mut history) = letter.header("x-death")? else {
        return None;
    };
    let convert = |name: Option<&FieldValue>| {
        let queue = rename(&QueueName::from_amqp_address(name?.as_str()?)?);
        Some(FieldValue::Text(queue.to_amqp().into_owned()))
    };
    for entry in &mut history {
        if let FieldValue::Table(entry) = entry
            && let Some(queue) = convert(entry.get("queue"))
        {
            entry.insert("queue", queue);
        }
    }
    let [first, last] = ["x-first-death-queue", "x-last-death-queue"]
        .map(|name| (name, convert(letter.header(name).as_ref())));
    Some(letter.with_headers(&[("x-death", Some(FieldValue::Array(history))), first, last]))
}
