//! `dlq discard`: deletes dead letters permanently.

use oncue_api_types::client::Discarded;
use oncue_terminal::exit::Failure;

use super::holders;
use super::selection::require_selection;
use super::settle::{request_for, say_done, settle_all, stayed};
use crate::args::dead_letters::DiscardArgs;
use crate::client::decode;
use crate::commands::{Context, bulk, messages};

pub(super) fn discard(context: &Context, args: &DiscardArgs) -> Result<(), Failure> {
    let selection = &args.selection;
    require_selection(args.all, selection)?;
    let mut holders = holders::find(context, &selection.holder, selection.filter.from.as_ref())?;
    // A discard cannot be undone, so it reaches only backout queues that the user has implied.
    let is_specific = selection.filter.from.is_some() || !selection.id.is_empty();
    let spared = holders.split_off(if is_specific { holders.len() } else { 1 });
    let which = if args.all { "all" } else { "those" };
    let names = holders.join("\" and \"");
    let what = format!("discarding {which} dead letters of queue \"{names}\"");
    let first = holders.first().map_or("", String::as_str);
    context.screen.confirm(&what, first, args.yes)?;
    settle_all(
        context,
        &holders,
        selection,
        "discarded",
        |queue, filter| {
            let request = request_for(queue, "discard", &filter);
            let answer = bulk::ask(context, request, bulk::DISCARDING, queue)?;
            let result: Discarded = decode(&answer)?;
            let count = messages(result.discarded);
            say_done(context, &format!("queue \"{queue}\": {count} discarded"));
            stayed(
                context,
                result.stayed,
                "a dead letter cannot be discarded while a client or task is processing it",
            );
            Ok(answer)
        },
    )?;
    for queue in spared {
        let note = format!(
            "backout queue \"{queue}\" was skipped, because a discard covers \
            only the backout queues that you select; to discard its dead letters, select it \
            with --queue"
        );
        context.screen.warn_incomplete(&note);
    }
    Ok(())
}
