//! Warns when the resent copy of a dead letter changes the order of its message group.

use oncue_api_types::client::MessageJson;
use oncue_core::message::{MessageId, Sequence};
use serde_json::Value;

use super::Context;
use crate::client::Request;

/// The maximum number of messages that are checked on each queue.
const MAX_CHECKED: usize = 1_000;

fn parse_sequence(id: &str) -> Option<Sequence> {
    id.parse::<MessageId>().ok().map(|id| id.sequence)
}

/// Returns whether `queue` has a message of `group` that satisfies `is_affected`. Returns `None` if
/// no such message was found, but the queue could not be read in full.
fn has_member(
    context: &Context,
    queue: &str,
    group: &str,
    is_affected: impl Fn(&Value) -> bool,
) -> Option<bool> {
    let request = Request::get(&["queues", queue, "messages"]).query("max", Some(MAX_CHECKED));
    let page = context.client.ask(request).ok()?;
    let mut messages = page["messages"].as_array()?.iter();
    let is_found = messages.any(|it| it["group"] == group && is_affected(it));
    (is_found || page["next"].is_null()).then_some(is_found)
}

/// Prints the warnings for the copy of `original`. `answer` is the response to the resend request.
pub(super) fn warn(context: &Context, original: &MessageJson, answer: &Value) {
    let (Some(group), Some(record)) = (&original.group, &original.dead_letter) else {
        return;
    };
    let source = record.queue.as_str();
    if answer["queue"] != source || answer["repeated"] == true {
        return;
    }
    let is_other_letter = |it: &Value| {
        it["id"] != original.id.as_str()
            && it["dead-letter"]["queue"] == source
            && it["dead-letter"]["resent"] != true
    };
    let sequence_of = |id: &Value| id.as_str().and_then(parse_sequence);
    let is_later = |it: &Value| {
        let own = sequence_of(&it["id"]);
        let position = sequence_of(&it["properties"]["oncue-resent-from"]).or(own);
        own < sequence_of(&answer["id"]) && position > parse_sequence(&original.id)
    };
    let verb = |found: Option<bool>| match found {
        Some(true) => Some("has"),
        Some(false) => None,
        None => Some("may have"),
    };
    if let Some(has) = verb(has_member(context, &original.queue, group, is_other_letter)) {
        context.screen.say(&format!(
            "warning: group \"{group}\" {has} other dead letters. The copy can be handled before \
             earlier ones. To keep later ones in order, redrive them when the copy has been handled"
        ));
    }
    if let Some(has) = verb(has_member(context, source, group, is_later)) {
        context.screen.say(&format!(
            "warning: group \"{group}\" {has} later messages waiting on \"{source}\". The copy is \
             delivered after them, out of its original order"
        ));
    }
}
