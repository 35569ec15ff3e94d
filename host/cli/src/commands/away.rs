//! Warns when a command covers only this queue manager, although a queue's home is another one.
//!
//! Such commands are not refused, because a former home keeps its dead letters and task records.
//! A failed lookup of the home is ignored, so that it cannot change a command's exit code.

use oncue_api_types::client::HomeView;
use oncue_core::names::QueueName;
use oncue_terminal::render::values::{items, plain};
use serde_json::Value;

use super::Context;
use crate::args::Command;
use crate::args::dead_letters::DeadLetterCommand;
use crate::args::definitions::QueueCommand;
use crate::args::messages::MessageCommand;
use crate::client::Request;

/// The maximum number of queue names to list in a warning. The rest are summarised as "and N more".
const NAMED: usize = 3;

/// The term for dead letters in warnings about incomplete results. Pass it to [`warn()`].
const DEAD_LETTERS: &str = "dead letters";

/// Warns the user if the result of `command` is incomplete because another queue manager stores one
/// of the queues involved. Call this after the command succeeds.
pub(super) fn warn_after(context: &Context, command: &Command) {
    match command {
        Command::Message(MessageCommand::Search(_)) => warn_of_all(context, "messages"),
        Command::Tasks(args) => warn(context, args.queue.as_ref(), "tasks"),
        Command::Queue(QueueCommand::Show(args)) => {
            warn(context, Some(&args.queue), "counts and attributes");
        }
        Command::Queue(QueueCommand::Alter(args)) => {
            // Each manager records the home for itself, so that change need not be repeated.
            let sets_others = args.attributes.pairs.iter().any(|(name, _)| name != "home");
            if sets_others || !args.reset.is_empty() {
                warn(context, Some(&args.queue), "attributes");
            }
        }
        Command::Redrive(args) => {
            warn_of_dead_letters(context, args.queue.as_ref(), args.filter.from.as_ref());
        }
        Command::Dlq(command) => {
            let (holder, filter) = match command {
                DeadLetterCommand::List(it) => (&it.holder, &it.filter),
                DeadLetterCommand::Redrive(it) => (&it.selection.holder, &it.selection.filter),
                DeadLetterCommand::Export(it) => (&it.selection.holder, &it.selection.filter),
                DeadLetterCommand::Discard(it) => (&it.selection.holder, &it.selection.filter),
                DeadLetterCommand::Show(_) | DeadLetterCommand::Import(_) => return,
            };
            warn_of_dead_letters(context, holder.queue.as_ref(), filter.from.as_ref());
        }
        _ => {}
    }
}

fn warn_of_dead_letters(context: &Context, holder: Option<&QueueName>, from: Option<&QueueName>) {
    match (holder, from) {
        (None, None) => warn_of_all(context, DEAD_LETTERS),
        // The host forwarded the request, so the result is the home's.
        (Some(holder), Some(_)) if remote_home(context, holder).is_some() => {}
        (None, Some(from)) if remote_home(context, from).is_none() => {
            warn_of_backout_queue(context, from);
        }
        _ => warn(context, from, DEAD_LETTERS),
    }
}

/// Warns if the failed messages of `queue` go to a backout queue at another queue manager.
fn warn_of_backout_queue(context: &Context, queue: &QueueName) {
    if let Some((backout, home)) = remote_backout_queue(context, queue) {
        let place = format!("the backout {}", stored_at(backout.as_str(), &home));
        print(context, DEAD_LETTERS, &place);
    }
}

/// Looks up the backout queue of the local queue `queue`. If another queue manager stores the
/// backout queue, returns the names of the backout queue and of that manager.
fn remote_backout_queue(context: &Context, queue: &QueueName) -> Option<(QueueName, String)> {
    let request = Request::get(&["queues", queue.as_str()]);
    let view = context.client.ask(request).ok()?;
    let backout: QueueName = view["attributes"]["backout-queue"].as_str()?.parse().ok()?;
    let home = remote_home(context, &backout)?;
    Some((backout, home))
}

fn remote_home(context: &Context, queue: &QueueName) -> Option<String> {
    let request = Request::get(&["queues", queue.as_str(), "home"]);
    let view: HomeView = context.client.read(request).ok()?;
    (!view.is_here).then_some(view.home)
}

/// Prints a warning if `queue` is stored on another queue manager, because the command then shows
/// only part of the queue's data.
///
/// `subject` names the data that may be missing, such as "tasks".
pub(super) fn warn(context: &Context, queue: Option<&QueueName>, subject: &str) {
    if let Some(queue) = queue
        && let Some(home) = remote_home(context, queue)
    {
        print(context, subject, &stored_at(queue.as_str(), &home));
    }
}

/// Warns that a pause misses the queues that are moving, whose destination may already run them. If
/// `process` is given, only its queues count.
pub(super) fn warn_of_moves(context: &Context, process: Option<&str>) {
    if let Ok(page) = context.client.list("queues", &[], None) {
        let views = items(&page["queues"]).iter().filter(|view| {
            view["reason"] == "queue-moving"
                && process.is_none_or(|it| view["attributes"]["process"] == it)
        });
        warn_of_views(context, views, "tasks");
    }
}

fn warn_of_all(context: &Context, subject: &str) {
    if let Ok(page) = context.client.list("queues", &[], None) {
        warn_of_views(context, items(&page["queues"]).iter(), subject);
    }
}

/// Warns that a command's result is incomplete if any queue in `views` is stored on another queue
/// manager or is being moved.
///
/// `views` holds the queues as the API returned them. `subject` names the affected data in the
/// warning, for example "messages".
pub(super) fn warn_of_views<'a>(
    context: &Context,
    views: impl Iterator<Item = &'a Value>,
    subject: &str,
) {
    let mut places = views.filter_map(|view| {
        let name = view["name"].as_str()?;
        match view["reason"].as_str()? {
            "home-elsewhere" => Some(stored_at(name, &plain(&view["attributes"]["home"]))),
            "queue-moving" => Some(format!("queue \"{name}\" is held by a queue move")),
            _ => None,
        }
    });
    let mut named: Vec<String> = places.by_ref().take(NAMED).collect();
    let more = places.count();
    named.extend((more > 0).then(|| format!("and {more} more")));
    if !named.is_empty() {
        print(context, subject, &named.join(", "));
    }
}

fn stored_at(queue: &str, home: &str) -> String {
    format!("queue \"{queue}\" is stored at \"{home}\"")
}

fn print(context: &Context, subject: &str, places: &str) {
    // A queue's dead letters need not be at its home, so the local result may be the right one.
    let advice = match subject {
        DEAD_LETTERS => "the queue manager that stores the queue may hold other dead letters",
        _ => "repeat the command on the queue manager that stores the queue",
    };
    context.screen.warn_incomplete(&format!(
        "this command covers only the {subject} at this queue manager, but {places}; {advice}"
    ));
}
