//! Runs a redrive or a discard over several queues, and reports the outcome.

use std::collections::BTreeSet;

use oncue_api_types::FilterRequest;
use oncue_manager::api::MAX_REDRIVE;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::time::number_of;
use oncue_terminal::render::values::at;
use serde_json::{Value, json};

use super::holders;
use super::selection::body;
use crate::args::dead_letters::SelectionArgs;
use crate::client::Request;
use crate::commands::{Context, messages};

/// Redrives or discards the selected dead letters on each queue in `holders`, and stops once
/// `--max` messages have been affected.
///
/// `send` makes the request for one queue. `count` is the name of the response field that says how
/// many messages were affected. A queue is visited again if it held back dead letters behind older
/// ones on another queue, for as long as messages move.
pub(super) fn settle_all(
    context: &Context,
    holders: &[String],
    selection: &SelectionArgs,
    count: &str,
    mut send: impl FnMut(&str, FilterRequest) -> Result<Value, Failure>,
) -> Result<(), Failure> {
    let settled = |total: &Value| at(total, count).as_u64().unwrap_or_default();
    let (mut total, mut due) = (Value::Null, holders.to_vec());
    while !due.is_empty() {
        let (before, mut unfinished, mut remainder) = (settled(&total), Vec::new(), json!({}));
        holders::each(context, &due, |queue| {
            let mut filter = body(selection);
            // A redriven message may fail again and reach a queue that is visited later. An older
            // host reports no start time, and would refuse this filter.
            filter.failed_before = at(&total, "started").as_u64();
            if let Some(max) = selection.filter.max {
                match u64::from(max).saturating_sub(settled(&total)) {
                    0 => return Ok(()),
                    left => filter.max = u32::try_from(left).ok(),
                }
            }
            let mut answer = send(queue, filter)?;
            if answer.get("held-back").is_some() {
                unfinished.push(queue.to_owned());
                holders::add(&mut remainder, take_remainder(&mut answer));
            }
            holders::add(&mut total, answer);
            Ok(())
        })?;
        if settled(&total) == before && !unfinished.is_empty() {
            let why = "an older dead letter of the same message group is on another queue; \
                       redrive that one first, or omit --queue";
            stayed(
                context,
                at(&remainder, "held-back").as_u64().unwrap_or_default(),
                why,
            );
            holders::add(&mut total, remainder);
            break;
        }
        due = unfinished;
    }
    let matched = count_matched(&total, settled(&total));
    warn_of_unmatched_ids(context, selection, matched);
    if matched == 0 {
        warn_of_unknown_source(context, selection);
    }
    match context.screen.is_json() {
        true => context.screen.json(&total),
        false => Ok(()),
    }
}

/// Returns how many dead letters the selection matched. `total` is the sum of the host's responses,
/// and `settled` is the number of dead letters that were redriven or discarded.
fn count_matched(total: &Value, settled: u64) -> u64 {
    let left = ["stayed", "skipped-expired", "skipped-resent"];
    let left = left.map(|name| at(total, name).as_u64().unwrap_or_default());
    left.into_iter().fold(settled, u64::saturating_add)
}

/// Warns if the queue given with `--from` does not exist. This is not an error, because dead
/// letters outlive their queue.
fn warn_of_unknown_source(context: &Context, args: &SelectionArgs) {
    let Some(from) = &args.filter.from else {
        return;
    };
    let queue = context.client.ask(Request::get(&["queues", from.as_str()]));
    if queue.is_err_and(|failure| matches!(failure.exit, Exit::NotFound)) {
        context.screen.say(&format!(
            "warning: queue \"{from}\" does not exist, and no dead letter from it matched; check \
             the name with \"oncue dlq list\""
        ));
    }
}

/// Warns if fewer dead letters were found than the user gave ids.
fn warn_of_unmatched_ids(context: &Context, args: &SelectionArgs, matched: u64) {
    let ids: BTreeSet<String> = args.id.iter().map(ToString::to_string).collect();
    let limit = args.filter.max.map_or(MAX_REDRIVE as u64, u64::from);
    let given = ids.len() as u64;
    // At the limit, the host did not look for the remaining ids.
    if matched < given.min(limit) {
        context.screen.say(&format!(
            "warning: no dead letter matched {} of {}; check the ids and any filter with \
             \"oncue dlq list --messages\"",
            given - matched,
            number_of(given, "id")
        ));
    }
}

/// Removes and returns a response's counts of the messages that were left on the queue, which the
/// next visit to that queue would count again.
fn take_remainder(answer: &mut Value) -> Value {
    let mut remainder = json!({});
    for name in ["stayed", "held-back", "skipped-expired", "skipped-resent"] {
        if let Some(count) = answer.as_object_mut().and_then(|it| it.remove(name)) {
            remainder[name] = count;
        }
    }
    answer["stayed"] = 0.into();
    remainder
}

/// Prints `sentence` as a status message, unless the output format is JSON.
pub(super) fn say_done(context: &Context, sentence: &str) {
    if !context.screen.is_json() {
        context.screen.say(sentence);
    }
}

/// Returns a hint to run the command again if it selected as many dead letters as one request can
/// handle. Otherwise returns an empty string.
pub(super) fn limit_hint(matched: u64) -> String {
    if matched < MAX_REDRIVE as u64 {
        return String::new();
    }
    format!("one command handles at most {MAX_REDRIVE} dead letters; repeat it for the rest")
}

/// Prints how many dead letters were left in place, and why.
pub(super) fn stayed(context: &Context, count: u64, why: &str) {
    if count > 0 {
        let stay = if count == 1 { "stays" } else { "stay" };
        let sentence = format!("{} {stay}: {why}", messages(count));
        context.screen.say(&sentence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redrive_that_stops_at_its_limit_says_so() {
        let said = |stayed: u64| limit_hint(MAX_REDRIVE as u64 - 1 + stayed);
        assert_eq!(said(0), "");
        assert!(said(1).contains("repeat it"));
    }
}
