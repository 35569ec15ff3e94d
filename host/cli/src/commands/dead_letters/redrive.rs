//! `dlq redrive`: moves dead letters back to the queues where they failed.

use oncue_api_types::FilterRequest;
use oncue_api_types::client::Redriven;
use oncue_manager::api::SkipReason;
use oncue_terminal::exit::{Exit, Failure};
use serde_json::Value;

use super::holders;
use super::selection::require_selection;
use super::settle::{request_for, say_done, settle_all, stayed};
use crate::args::dead_letters::{HolderArgs, RedriveArgs, SelectionArgs};
use crate::args::messages::RedriveArgs as PlainRedriveArgs;
use crate::client::decode;
use crate::commands::{Context, bulk, messages};

pub(super) fn redrive(context: &Context, args: &RedriveArgs) -> Result<(), Failure> {
    let selection = &args.selection;
    require_selection(args.all, selection)?;
    let holders = holders::find(context, &selection.holder, selection.filter.from.as_ref())?;
    settle_all(
        context,
        &holders,
        selection,
        "redriven",
        |queue, mut filter| {
            filter.include_expired = args.include.include_expired.then_some(true);
            filter.include_resent = args.include.include_resent.then_some(true);
            filter.include_unchecked = args.include.include_unchecked.then_some(true);
            redrive_by(context, queue, &filter)
        },
    )
}

/// Runs the top-level `redrive` command, which is `dlq redrive` with a positional queue argument.
pub(in crate::commands) fn redrive_top_level(
    context: &Context,
    args: &PlainRedriveArgs,
) -> Result<(), Failure> {
    let has_selection = args.all || !args.id.is_empty() || args.filter.is_some();
    if let Some(queue) = args
        .queue
        .as_ref()
        .filter(|it| !has_selection && !it.is_reserved())
    {
        let message = format!(
            "no dead letters are selected. To redrive the messages that failed on queue \
             \"{queue}\", write --from {queue} instead of the queue name alone. If \"{queue}\" is \
             a backout queue, add --all to redrive every dead letter stored on it"
        );
        return Err(Failure::new(Exit::Usage, message));
    }
    let selection = SelectionArgs {
        id: args.id.clone(),
        holder: HolderArgs {
            queue: args.queue.clone(),
        },
        filter: args.filter.clone(),
    };
    redrive(
        context,
        &RedriveArgs {
            selection,
            all: args.all,
            include: args.include,
        },
    )
}

fn redrive_by(context: &Context, queue: &str, filter: &FilterRequest) -> Result<Value, Failure> {
    let request = request_for(queue, "redrive", filter);
    let answer = bulk::ask(context, request, bulk::REDRIVING, queue)?;
    let result: Redriven = decode(&answer)?;
    let count = messages(result.redriven);
    say_done(context, &format!("queue \"{queue}\": {count} redriven"));
    let (expired, resent) = (result.skipped_expired, result.skipped_resent);
    let twice = ". A resent message would be handled twice, because a copy was already sent. To \
        remove the original instead, run \"oncue dlq discard ID\"";
    for (mark, skipped, caution) in [("expired", expired, ""), ("resent", resent, twice)] {
        if let Some(skipped) = skipped {
            context.screen.say(&format!(
                "{messages} skipped (marked as {mark}); add --include-{mark} to redrive {mark} \
                 messages too. A message redriven this way can arrive out of order, after later \
                 messages of its group{caution}",
                messages = messages(skipped)
            ));
        }
    }
    for (code, count) in &result.stayed_reasons {
        let known = SkipReason::ALL
            .into_iter()
            .find(|it| it.as_str() == code.as_str());
        let why = known.map(SkipReason::explanation);
        stayed(context, *count, why.unwrap_or(code.as_str()));
    }
    if result.stayed_reasons.is_empty() {
        let held_back = result.held_back.unwrap_or_default();
        let why = "this version of the host does not report why a redrive skips a message. \
            Possible causes are that the original queue is missing, the message is in flight, or \
            it was dead-lettered as \"not-permitted\"";
        stayed(context, result.stayed.saturating_sub(held_back), why);
    }
    for plugin in &result.compiling {
        context.screen.say(&still_compiling(plugin));
    }
    for plugin in &result.quarantined {
        context.screen.say(&format!(
            "plugin \"{plugin}\" handles the redriven messages with its previous version, because \
             its latest file was refused by the host. To see why, run \"oncue plugin show \
             {plugin}\""
        ));
    }
    Ok(answer)
}

/// Returns a warning that the plugin's new version is still compiling, so that the old version will
/// handle the redriven messages.
fn still_compiling(plugin: &str) -> String {
    format!(
        "plugin \"{plugin}\": its next version is still being compiled, so the previous version \
         handles the redriven messages. Wait until \"oncue plugin list\" shows the new version, \
         then redrive any messages that failed again"
    )
}
