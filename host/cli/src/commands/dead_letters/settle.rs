//! Runs a redrive or a discard over several queues, and reports the outcome.

use std::collections::BTreeSet;

use oncue_api_types::FilterRequest;
use oncue_manager::api::MAX_REDRIVE;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::time::{format_number, number_of};
use oncue_terminal::render::values::at;
use serde_json::{Value, json};

use super::holders;
use super::selection::{body, explain_unmatched_detail, name_reason_option, suggest_from};
use crate::args::dead_letters::SelectionArgs;
use crate::client::Request;
use crate::commands::{Context, dangling, messages};

/// Redrives or discards the selected dead letters on each queue in `holders`, up to a total of
/// `--max`.
///
/// `send` makes the request for one queue, and may be called repeatedly for the same queue. `count`
/// names the response field that counts the affected messages, such as "redriven".
///
/// # Errors
/// Fails if a request fails. Also fails, after printing the result, in these cases:
///
/// - A selected dead letter remains on its queue.
/// - A queue was skipped for lack of permission, and may hold selected dead letters.
pub(super) fn settle_all(
    context: &Context,
    holders: &[String],
    selection: &SelectionArgs,
    count: &str,
    mut send: impl FnMut(&str, FilterRequest) -> Result<Value, Failure>,
) -> Result<(), Failure> {
    // To preserve order, the host skips a dead letter while another queue holds an older one from
    // the same message group. Queues with skipped dead letters are therefore retried until a pass
    // makes no progress.
    let settled = |total: &Value| count_of(total, count);
    let (mut total, mut due) = (Value::Null, holders.to_vec());
    let (mut reached_limit, mut skipped_queue) = (false, false);
    while !due.is_empty() {
        let (before, mut unfinished, mut remainder) = (settled(&total), Vec::new(), json!({}));
        let visited = holders::each(context, &due, |queue| {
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
            let max = filter.max;
            let mut answer =
                send(queue, filter).inspect_err(|it| skipped_queue |= holders::is_forbidden(it))?;
            let selected = settled(&answer).saturating_add(count_of(&answer, "stayed"));
            reached_limit |= stopped_at_limit(selected, max);
            if answer.get("held-back").is_some() {
                unfinished.push(queue.to_owned());
                holders::add(&mut remainder, take_remainder(&mut answer));
            }
            holders::add(&mut total, answer);
            Ok(())
        });
        visited
            .map_err(|failure| name_reason_option(failure, &selection.filter))
            .map_err(|failure| after_progress(failure, settled(&total), count))?;
        if settled(&total) == before && !unfinished.is_empty() {
            let why = "an older dead letter of the same message group is on another queue, was \
                       skipped, or has failed again. Redrive or discard it first, then repeat \
                       the command. To find it, run \"oncue dlq list --messages\"";
            stayed(context, count_of(&remainder, "held-back"), why);
            holders::add(&mut total, remainder);
            break;
        }
        due = unfinished;
    }
    if context.screen.is_json() {
        context.screen.json(&total)?;
    }
    if reached_limit {
        let message = format!(
            "one command handles at most {MAX_REDRIVE} dead letters of a queue; repeat it for \
             the rest"
        );
        return Err(Failure::new(Exit::Refused, message));
    }
    require_complete(context, selection, &total, count)?;
    match skipped_queue {
        true => require_exhausted(selection, settled(&total), count),
        false => Ok(()),
    }
}

/// Fails unless a redrive or discard has handled all requested ids or reached `--max`. `settled` is
/// the number of dead letters handled.
///
/// Call this after skipping a queue for lack of permission, because that queue may hold more
/// matches.
fn require_exhausted(selection: &SelectionArgs, settled: u64, verb: &str) -> Result<(), Failure> {
    let ids: BTreeSet<String> = selection.id.iter().map(ToString::to_string).collect();
    let has_all_ids = !ids.is_empty() && settled >= ids.len() as u64;
    if has_all_ids || selection.filter.max.map(u64::from) == Some(settled) {
        return Ok(());
    }
    let message = format!(
        "the command is incomplete: a queue was skipped because your token lacks permission \
         ({done} {verb} so far). The skipped queue may hold more dead letters. Use a token with \
         the required permission, or name one queue with --queue",
        done = messages(settled)
    );
    Err(Failure::new(Exit::Refused, message))
}

/// Fails if a redrive or discard left some of the selected dead letters on their queue.
///
/// `total` is a JSON object with the operation's message counts. `verb` is the key under which it
/// counts the successes, such as "redriven".
fn require_complete(
    context: &Context,
    selection: &SelectionArgs,
    total: &Value,
    verb: &str,
) -> Result<(), Failure> {
    // A queue name or message id that matched nothing causes only a warning, so that the command
    // can be repeated without failing.
    let settled = count_of(total, verb);
    let matched = count_matched(total, settled);
    warn_of_unmatched_ids(context, selection, matched);
    if matched == 0 {
        explain_unmatched_detail(context, &selection.filter);
        suggest_from(context, &selection.holder, &selection.filter);
    }
    if let Some(from) = selection.filter.from.as_ref().filter(|_| matched == 0) {
        // The queue is looked up only now, because dead letters outlive their queue.
        if dangling::is_missing(context, &["queues", from.as_str()]) {
            context.screen.say(&format!(
                "warning: queue \"{from}\" does not exist, and no dead letter from it matched; \
                 check the name with \"oncue dlq list\""
            ));
        } else {
            context.screen.say(&format!(
                "hint: no dead letter from \"{from}\" matched; see the FROM column of \
                 \"oncue dlq list\""
            ));
        }
    }
    // A filter is meant to leave out expired and resent dead letters, but an id is not.
    let left = count_matched(total, 0);
    let is_complete = match selection.id.is_empty() {
        true => count_of(total, "stayed") == 0,
        false => left == 0,
    };
    if is_complete {
        return Ok(());
    }
    let (done, left) = (messages(settled), format_number(left));
    let message = format!(
        "some selected dead letters remain on their queue: {done} {verb}, {left} \
        skipped"
    );
    Err(Failure::new(Exit::Refused, message))
}

/// Returns whether a request stopped at the host's limit on dead letters per request, so that more
/// may remain.
///
/// `selected` is the number of dead letters that the request processed. Stopping at `max`, the
/// user's own limit, does not count.
fn stopped_at_limit(selected: u64, max: Option<u32>) -> bool {
    selected >= MAX_REDRIVE as u64 && max.is_none_or(|max| max as usize > MAX_REDRIVE)
}

fn count_of(answer: &Value, name: &str) -> u64 {
    at(answer, name).as_u64().unwrap_or_default()
}

/// Adds a note to `failure` that the command had already redriven or discarded `settled` dead
/// letters before it failed.
fn after_progress(mut failure: Failure, settled: u64, verb: &str) -> Failure {
    if settled > 0 {
        let count = messages(settled);
        failure.faults.push(format!(
            "before the error, this command had already {verb} {count}"
        ));
    }
    failure
}

/// Returns the number of dead letters that a redrive or discard matched.
///
/// This is the number that were moved or deleted (`settled`), plus the number that the JSON result
/// `total` reports as skipped.
fn count_matched(total: &Value, settled: u64) -> u64 {
    let left = ["stayed", "skipped-expired", "skipped-resent"];
    let left = left.map(|name| count_of(total, name));
    left.into_iter().fold(settled, u64::saturating_add)
}

/// Warns if fewer dead letters were found than the user gave ids.
fn warn_of_unmatched_ids(context: &Context, args: &SelectionArgs, matched: u64) {
    let ids: BTreeSet<String> = args.id.iter().map(ToString::to_string).collect();
    let limit = args.filter.max.map_or(MAX_REDRIVE as u64, u64::from);
    let given = ids.len() as u64;
    // At the limit, the host did not look for the remaining ids.
    if matched < given.min(limit) {
        context.screen.say(&format!(
            "warning: {unmatched_count} of {given_ids} matched no dead letter; check the ids and \
             any filter with \"oncue dlq list --messages\"",
            unmatched_count = given - matched,
            given_ids = number_of(given, "id")
        ));
    }
}

/// Removes and returns the counts of skipped dead letters from a redrive or discard response.
///
/// Call this before retrying the request, so that messages skipped by both attempts are not counted
/// twice.
fn take_remainder(answer: &mut Value) -> Value {
    let mut remainder = json!({});
    for name in [
        "stayed",
        "stayed-reasons",
        "held-back",
        "skipped-expired",
        "skipped-resent",
    ] {
        if let Some(count) = answer.as_object_mut().and_then(|it| it.remove(name)) {
            remainder[name] = count;
        }
    }
    answer["stayed"] = 0.into();
    remainder
}

/// Builds the request that applies `action`, which is `redrive` or `discard`, to one queue.
pub(super) fn request_for(queue: &str, action: &str, filter: &FilterRequest) -> Request {
    let request = Request::post(&["queues", queue, action]).json(filter);
    if filter.max.is_none() || filter.ids.is_some() {
        return request;
    }
    request.when_unknown(format!(
        "dead letters may already have been moved or removed. Check \"oncue queue show {queue}\" \
         before you retry. A retry would move or remove additional dead letters, up to --max more"
    ))
}

/// Prints `sentence` as a status message, unless the output format is JSON.
pub(super) fn say_done(context: &Context, sentence: &str) {
    if !context.screen.is_json() {
        context.screen.say(sentence);
    }
}

/// Prints how many dead letters a redrive or discard left on their queue, and why. Prints nothing
/// if `count` is 0.
pub(super) fn stayed(context: &Context, count: u64, why: &str) {
    if count > 0 {
        let verb = if count == 1 { "was" } else { "were" };
        let sentence = format!("{} {verb} left in place: {why}", messages(count));
        context.screen.say(&sentence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_selection_by_count_is_unsafe_to_repeat() {
        let is_repeatable = |ids: Option<Vec<String>>, max: Option<u32>| {
            let filter = FilterRequest {
                ids,
                max,
                ..FilterRequest::default()
            };
            request_for("q", "discard", &filter).is_repeatable()
        };
        assert!(is_repeatable(None, None));
        assert!(is_repeatable(Some(vec!["id".to_owned()]), Some(5)));
        assert!(!is_repeatable(None, Some(5)));
    }

    #[test]
    fn a_redrive_that_stops_at_its_limit_says_so() {
        let limit = MAX_REDRIVE as u64;
        assert!(!stopped_at_limit(limit - 1, None));
        assert!(stopped_at_limit(limit, None));
        assert!(stopped_at_limit(limit, Some(u32::MAX)));
        assert!(!stopped_at_limit(limit, u32::try_from(limit).ok()));
    }
}
