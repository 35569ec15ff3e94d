//! `queue home` and `queue move`.

use std::time::Duration;

use oncue_api_types::MoveRequest;
use oncue_api_types::client::HomeView;
use oncue_core::code::Code;
use oncue_terminal::exit::Failure;
use serde_json::Value;

use super::{Context, done};
use crate::args::home::MoveQueueArgs;
use crate::client::{Request, decode};

/// The initial and maximum interval for polling the progress of a queue move. The interval doubles
/// after each poll.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// Extra milliseconds added to the timeout of a move request, because the host first contacts the
/// destination queue manager.
const CHECK_TIME: u64 = 60_000;

fn sentence(view: &HomeView) -> String {
    format!("queue \"{}\": {}", view.queue, view.sentence)
}

fn fetch(context: &Context, queue: &str) -> Result<Value, Failure> {
    context.client.ask(Request::get(&["queues", queue, "home"]))
}

pub(super) fn show(context: &Context, queue: &str) -> Result<(), Failure> {
    let json = fetch(context, queue)?;
    context.present(&json, |view| context.screen.text(&sentence(&view)))
}

pub(super) fn move_queue(context: &Context, args: &MoveQueueArgs) -> Result<(), Failure> {
    let (name, to) = (args.queue.as_str(), args.to.as_str());
    if args.force {
        let what = format!("forcing the move of queue \"{name}\"");
        context.screen.say(&format!(
            "with --force, only this queue manager will record the queue's new location. You must \
             run this command with --force on every queue manager, and on the destination \"{to}\" \
             before any other. A forced move does not keep message order, leases or idempotency \
             keys"
        ));
        // Only an ordinary move refuses to transfer such messages.
        context.screen.warn_incomplete(&format!(
            "a forced move can repeat a handler's request. Messages of queue \"{name}\" get new \
             ids at queue manager \"{to}\", so a retry looks like a new message. This affects \
             messages that are being handled or are waiting for a retry. To prevent duplicates, \
             finish or remove those messages first. If the queue has a schedule, a scheduled run \
             may be dropped or repeated"
        ));
        context.screen.confirm(&what, name, args.yes)?;
    }
    let order = MoveRequest {
        to: to.to_owned(),
        leave_state: Some(args.leave_state),
        reuse_state: args.reuse_state.then_some(true),
        allow_reorder: args.allow_reorder.then_some(true),
        force: Some(args.force),
    };
    let request = Request::post(&["queues", name, "move"])
        .json(&order)
        .wait(CHECK_TIME);
    let mut json = context.client.ask(request)?;
    let mut view: HomeView = decode(&json)?;
    let stays_here = view.is_here && view.home == to;
    if !args.force && !stays_here {
        super::dangling::warn_of_local_outputs(context, name, to);
        super::dangling::warn_of_split_state(context, name, to);
    }
    if args.no_wait {
        return done(context, &json, &sentence(&view));
    }
    let (mut said, mut pause) = (String::new(), POLL_INTERVALS.0);
    while view.moving.is_some() {
        if said != sentence(&view) {
            said = sentence(&view);
            context.screen.say(&said);
        }
        std::thread::sleep(pause);
        pause = (pause * 2).min(POLL_INTERVALS.1);
        let goes_on = format!(
            "this command cannot read the progress of the move, but the move \
            continues on the host; see \"oncue queue home {name}\""
        );
        json = fetch(context, name).inspect_err(|_| context.screen.say(&goes_on))?;
        view = decode(&json)?;
    }
    if view.home != to {
        let message = format!("the move was cancelled; {}", sentence(&view));
        return Err(Failure::coded(Code::MoveRefused, message));
    }
    if stays_here && !args.force {
        let text = format!("queue \"{name}\" stays at queue manager \"{to}\"");
        return done(context, &json, &text);
    }
    let text = format!(
        "queue \"{name}\" is now stored at queue manager \"{to}\". Update the queue's home \
         attribute in your definitions files. Its task records were not moved, nor were its failed \
         messages on backout or dead-letter queues"
    );
    done(context, &json, &text)
}
