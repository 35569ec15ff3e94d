//! Finds the queues that hold dead letters, and runs a command on each of them.

use std::collections::{BTreeMap, BTreeSet};

use oncue_api_types::client::DeadLettersView;
use oncue_core::code::Code;
use oncue_core::names::QueueName;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::values::{at, items};
use serde_json::Value;

use crate::args::dead_letters::HolderArgs;
use crate::client::{Request, decode};
use crate::commands::{Context, dangling};

/// Returns the queues to search for dead letters. This is the queue given with `--queue`, or by
/// default the dead-letter queue followed by the backout queues.
pub(super) fn find(
    context: &Context,
    holder: &HolderArgs,
    from: Option<&QueueName>,
) -> Result<Vec<String>, Failure> {
    if let Some(queue) = &holder.queue {
        return Ok(vec![queue.to_string()]);
    }
    let ask = |path: &[&str]| null_if_refused(context.client.ask(Request::get(path)));
    let mut holders = vec![QueueName::dead_letter().to_string()];
    let summary = ask(&["dead-letters"])?;
    holders.extend(decode::<DeadLettersView>(&summary)?.backout_queues);
    // An older host has no such list, and a token with grants may not read it.
    if summary.get("backout-queues").is_some() {
        let has_dead_letters = holders.len() > 1 || !items(&summary["groups"]).is_empty();
        if let Some(from) = from.filter(|_| has_dead_letters) {
            warn_of_second_failures(context, from);
        }
        return Ok(holders);
    }
    context.screen.warn_incomplete(
        "some backout queues may be left out of this command, because your token cannot list all \
         queues. Use a token with the \"observe\" right, or name each backout queue (the dlq \
         commands take --queue)",
    );
    let source = from.map(|from| ask(&["queues", from.as_str()]));
    let found = match source.transpose()?.filter(|it| !it.is_null()) {
        Some(source) => BTreeSet::from_iter(backout_queue(&source).map(str::to_owned)),
        None => {
            let page = null_if_refused(context.client.list("queues", &[], None))?;
            occupied_backout_queues(items(&page["queues"]))
        }
    };
    let exists = |name: &String| !dangling::is_missing(context, &["queues", name.as_str()]);
    holders.extend(found.into_iter().filter(exists));
    Ok(holders)
}

/// Warns if messages have failed on the chain of backout queues that follows `from`. `--from`
/// matches only the latest failure, because a redrive undoes only that failure.
fn warn_of_second_failures(context: &Context, from: &QueueName) {
    let view = |name: &str| {
        let answer = context.client.ask(Request::get(&["queues", name]));
        answer.unwrap_or_default()
    };
    let fallback = QueueName::dead_letter();
    let (mut source, mut seen) = (view(from.as_str()), vec![from.to_string()]);
    loop {
        let backout = backout_queue(&source)
            .unwrap_or(fallback.as_str())
            .to_owned();
        if seen.contains(&backout) {
            return;
        }
        source = view(&backout);
        if at(&source, "failures.dead-letters").as_u64() > Some(0) {
            context.screen.warn_incomplete(&format!(
                "--from {from} omits any dead letter that failed again on the backout queue \
                 \"{backout}\"; select the messages that failed there with --from {backout}"
            ));
        }
        seen.push(backout);
    }
}

/// Returns the name of the backout queue, which receives the failed messages of the queue in
/// `view`. Returns `None` if it is unset, is on another queue manager, or is the dead-letter queue.
fn backout_queue(view: &Value) -> Option<&str> {
    let text = at(view, "attributes.backout-queue").as_str()?;
    let name: QueueName = text.parse().ok()?;
    (!name.is_remote() && !name.is_dead_letter()).then_some(text)
}

/// Returns the names of the local backout queues that may hold dead letters. A backout queue
/// receives another queue's failed messages.
///
/// `views` holds the queues to examine, as the API returned them.
fn occupied_backout_queues(views: &[Value]) -> BTreeSet<String> {
    // If a backout queue is not in `views`, its depth is unknown. The dead-letter count of its
    // source queue is then used as an estimate.
    let depths: BTreeMap<&str, u64> = views
        .iter()
        .filter_map(|view| view["name"].as_str().zip(view["depth"].as_u64()))
        .collect();
    let occupied = views.iter().filter_map(|view| {
        let name = backout_queue(view)?;
        let failed = at(view, "failures.dead-letters").as_u64();
        let count = depths.get(name).copied().or(failed)?;
        (count > 0).then(|| name.to_owned())
    });
    occupied.collect()
}

pub(super) fn null_if_refused(answer: Result<Value, Failure>) -> Result<Value, Failure> {
    match answer {
        Err(failure) if matches!(failure.exit, Exit::Refused | Exit::NotFound) => Ok(Value::Null),
        answer => answer,
    }
}

/// Calls `act` for each queue in `holders`. If the user lacks permission for a queue, prints a
/// warning and skips that queue. If permission is denied for every queue, returns the first such
/// error, with the others as its details.
pub(super) fn each(
    context: &Context,
    holders: &[String],
    mut act: impl FnMut(&str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut refusals = Vec::new();
    for holder in holders {
        match act(holder) {
            Err(failure) if is_forbidden(&failure) => refusals.push(failure),
            done => done?,
        }
    }
    if refusals.len() == holders.len() {
        let all = refusals.into_iter().reduce(|mut first, other| {
            if other.message != first.message {
                first.faults.push(other.message);
            }
            first
        });
        return all.map_or(Ok(()), Err);
    }
    for refusal in refusals {
        let text = format!("a queue was skipped: {}", refusal.message);
        context.screen.warn_incomplete(&text);
    }
    Ok(())
}

pub(super) fn is_forbidden(failure: &Failure) -> bool {
    failure.code == Some(Code::NotPermitted)
}

/// Merges the JSON response `answer` into `total` by adding counts and concatenating lists. This
/// combines the results of a dead-letter command that sends one request per queue.
pub(super) fn add(total: &mut Value, answer: Value) {
    match (total, answer) {
        (Value::Object(total), Value::Object(answer)) => {
            for (name, value) in answer {
                match name.as_str() {
                    "now" | "backout-queues" => drop(total.insert(name, value)),
                    "started" => drop(total.entry(name).or_insert(value)),
                    _ => add(total.entry(name).or_insert(Value::Null), value),
                }
            }
        }
        (Value::Array(total), Value::Array(answer)) => total.extend(answer),
        (Value::Bool(total), Value::Bool(answer)) => *total |= answer,
        (Value::Number(total), Value::Number(answer)) => {
            let (one, other) = (total.as_u64().unwrap_or(0), answer.as_u64().unwrap_or(0));
            *total = one.saturating_add(other).into();
        }
        (total @ Value::Null, answer) => *total = answer,
        _ => {}
    }
}
