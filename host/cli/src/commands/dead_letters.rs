//! The `dlq` and `redrive` commands, which list, redrive, export and discard dead letters.
//!
//! In this module, a holder is a queue that holds dead letters: the dead-letter queue or a backout
//! queue.

mod export;
mod holders;

use std::collections::BTreeSet;

use oncue_api_types::FilterRequest;
use oncue_api_types::client::{
    DeadLetterJson, DeadLettersView, Discarded, MessageJson, PageJson, Redriven,
};
use oncue_core::cause::words_first;
use oncue_core::names::QueueName;
use oncue_manager::api::MAX_REDRIVE;
use oncue_terminal::cells;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::text::fit_line;
use oncue_terminal::render::time::{duration_cell, format_number, number_of};
use oncue_terminal::render::values::{at, items};
use serde_json::{Value, json};

use super::browse::{self, DETAIL_LENGTH};
use super::{Context, bulk, message, messages};
use crate::args::dead_letters::{
    DeadLetterCommand, DiscardArgs, FilterArgs, HolderArgs, ListArgs, RedriveArgs, SelectionArgs,
    ShowArgs,
};
use crate::args::messages::RedriveArgs as PlainRedriveArgs;
use crate::client::{Request, decode};

/// The number of messages that `dlq list --messages` shows by default.
const LISTED: usize = 100;

/// The number of messages requested per page.
const PAGE: usize = 1_000;

/// Runs a `dlq` subcommand.
pub(super) fn run(context: &Context, command: &DeadLetterCommand) -> Result<(), Failure> {
    match command {
        DeadLetterCommand::List(args) if args.messages || args.search.is_some() => {
            list_messages(context, args)
        }
        DeadLetterCommand::List(args) => list_groups(context, args),
        DeadLetterCommand::Show(args) => show(context, args),
        DeadLetterCommand::Redrive(args) => redrive(context, args),
        DeadLetterCommand::Export(args) => export::run(context, args),
        DeadLetterCommand::Import(args) => super::import::run(context, args),
        DeadLetterCommand::Discard(args) => discard(context, args),
    }
}

/// Finds a dead letter on the dead-letter queue or a backout queue and shows it.
fn show(context: &Context, args: &ShowArgs) -> Result<(), Failure> {
    let (id, mut missing) = (args.id.to_string(), None);
    for queue in holders::find(context, &args.holder, None)? {
        match message::show_one(context, &queue, &id, args.raw) {
            Err(failure) if matches!(failure.exit, Exit::NotFound | Exit::Refused) => {
                missing.get_or_insert(failure);
            }
            shown => return shown,
        }
    }
    missing.map_or(Ok(()), Err)
}

/// Returns the text to print when no dead letters are found.
fn none_in(holders: &[String], is_filtered: bool) -> String {
    let what = match is_filtered {
        true => "no matching dead letters",
        false => "no dead letters",
    };
    match holders {
        [queue] => format!("queue \"{queue}\" has {what}"),
        _ => format!("the dead-letter queue and the backout queues have {what}"),
    }
}

/// Returns whether a dead-letter record matches the filter.
fn is_selected(record: &DeadLetterJson, filter: &FilterArgs) -> bool {
    let is_reason = |it: &String| *it == record.reason || Some(it) == record.outcome.as_ref();
    let (from, detail) = (filter.from.as_ref(), filter.detail.as_deref());
    from.is_none_or(|from| from.as_str() == record.queue)
        && filter.reason.as_ref().is_none_or(is_reason)
        && detail.is_none_or(|text| record.detail.contains(text))
}

fn list_groups(context: &Context, args: &ListArgs) -> Result<(), Failure> {
    if args.filter.detail.is_some() || args.filter.max.is_some() {
        let message = "--detail and --max apply to individual messages; add --messages";
        return Err(Failure::new(Exit::Usage, message));
    }
    let holders = holders::find(context, &args.holder, args.filter.from.as_ref())?;
    let (mut total, mut views) = (Value::Null, Vec::new());
    for queue in &holders {
        let request = Request::get(&["dead-letters"]).query("queue", Some(queue));
        let mut view = context.client.ask(request)?;
        if let Some(groups) = view.get_mut("groups").and_then(Value::as_array_mut) {
            // A group has the same filterable fields as a dead-letter record.
            groups.retain(|group| decode(group).is_ok_and(|it| is_selected(&it, &args.filter)));
            for group in groups.iter_mut().filter_map(Value::as_object_mut) {
                group.insert("holder".to_owned(), queue.as_str().into());
            }
        }
        views.push(decode(&view)?);
        holders::add(&mut total, view);
    }
    let screen = &context.screen;
    if screen.is_json() {
        return screen.json(&total);
    }
    screen.table(&groups(&views), &none_in(&holders, args.filter.is_some()))?;
    for view in &views {
        report_uncounted(context, view);
    }
    Ok(())
}

/// Prints a note if the dead-letter summary leaves out some of the queue's messages, because they
/// have no dead-letter record or the scan limit was reached.
fn report_uncounted(context: &Context, view: &DeadLettersView) {
    let (screen, queue) = (&context.screen, &view.queue);
    if view.without_record > 0 {
        screen.say(&format!(
            "messages not listed: {count} (they were put on the queue directly and have no \
             dead-letter record); see \"oncue browse {queue}\"",
            count = format_number(view.without_record)
        ));
    }
    if view.more {
        let scanned = match view.scanned {
            1 => "message was".to_owned(),
            count => format!("{} were", messages(count)),
        };
        screen.say(&format!(
            "queue \"{queue}\": only the first {scanned} scanned, so the queue may hold more dead \
             letters than these counts show"
        ));
    }
}

fn groups(views: &[DeadLettersView]) -> Table {
    let is_backed_out = |view: &DeadLettersView| {
        !view.groups.is_empty() && view.queue != QueueName::dead_letter().as_str()
    };
    let shows_holder = views.iter().any(is_backed_out);
    let mut titles = vec![">COUNT", "REASON", "FROM"];
    titles.extend(shows_holder.then_some("IN"));
    titles.extend(["PROCESS", ">OLDEST", ">NEWEST", "LATEST", "DETAIL"]);
    let mut table = Table::new(&titles);
    for view in views {
        let age = |time: u64| duration_cell(view.now.saturating_sub(time));
        for it in &view.groups {
            // For a backed-out message, show the outcome of its last attempt as the reason.
            let reason = Cell::new(it.outcome.as_ref().unwrap_or(&it.reason)).tone(Tone::Bad);
            let mut row = cells![it.count, reason, it.queue];
            row.extend(shows_holder.then(|| Cell::new(&view.queue)));
            row.extend(cells![it.process, age(it.oldest), age(it.last), it.message]);
            row.push(Cell::new(fit_line(&words_first(&it.detail), DETAIL_LENGTH)));
            table.row(row);
        }
    }
    table
}

fn list_messages(context: &Context, args: &ListArgs) -> Result<(), Failure> {
    let holders = holders::find(context, &args.holder, args.filter.from.as_ref())?;
    let most = args.filter.max.map_or(LISTED, |max| max as usize);
    let mut found = Vec::new();
    let mut more = false;
    holders::each(context, &holders, |queue| {
        let request = || browse::request(context, queue, args.search.as_deref());
        each(context, request, &args.filter, |json, _| {
            more = found.len() == most;
            if !more {
                found.push(json.clone());
            }
            Ok(!more)
        })
    })?;
    let list = json!({ "messages": found, "more": more });
    context.present(&list, |page: PageJson| {
        let table = browse::table(&page.messages, false);
        context.screen.table(&table, &none_in(&holders, true))?;
        if more {
            context
                .screen
                .say("there are more messages; raise --max to see them");
        }
        Ok(())
    })
}

/// Passes each dead letter that matches `filter` to `take`, page by page, until `take` returns
/// false.
fn each(
    context: &Context,
    request: impl Fn() -> Request,
    filter: &FilterArgs,
    mut take: impl FnMut(&Value, &MessageJson) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let mut cursor: Option<String> = None;
    loop {
        let request = request()
            .query("max", Some(PAGE))
            .query("cursor", cursor.as_ref());
        let page = context.client.ask(request)?;
        let PageJson { messages, next, .. } = decode(&page)?;
        for (json, message) in items(&page).iter().zip(&messages) {
            let record = message.dead_letter.as_ref();
            if record.is_some_and(|it| is_selected(it, filter)) && !take(json, message)? {
                return Ok(());
            }
        }
        if next.is_some() && next == cursor {
            return Err(context.client.endless("messages"));
        }
        cursor = next;
        if cursor.is_none() {
            return Ok(());
        }
    }
}

/// Converts a selection of dead letters into the API's filter request.
fn body(SelectionArgs { id, filter, .. }: &SelectionArgs) -> FilterRequest {
    FilterRequest {
        ids: (!id.is_empty()).then(|| id.iter().map(ToString::to_string).collect()),
        from: filter.from.as_ref().map(ToString::to_string),
        reason: filter.reason.clone(),
        detail: filter.detail.clone(),
        max: filter.max,
        ..FilterRequest::default()
    }
}

/// Fails unless the user has selected dead letters by id, by filter or with `--all`. A forgotten
/// argument therefore cannot affect every dead letter.
fn require_selection(all: bool, selection: &SelectionArgs) -> Result<(), Failure> {
    if selection.filter.detail.as_deref() == Some("") {
        let message = "--detail is empty and would match every dead letter; give the text to \
            match, or omit the option";
        return Err(Failure::new(Exit::Usage, message));
    }
    if all || !selection.id.is_empty() || selection.filter.is_some() {
        return Ok(());
    }
    let message =
        "no dead letters are selected; give ids, --from, --reason or --detail, or use --all";
    Err(Failure::new(Exit::Usage, message))
}

/// Redrives or discards the selected dead letters on each queue in `holders`, and stops once
/// `--max` messages have been affected.
///
/// `send` makes the request for one queue. `count` is the name of the response field that says how
/// many messages were affected. A queue is visited again if it held back dead letters behind older
/// ones on another queue, for as long as messages move.
fn settle_all(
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
    warn_of_unmatched_ids(context, selection, &total, settled(&total));
    match context.screen.is_json() {
        true => context.screen.json(&total),
        false => Ok(()),
    }
}

/// Warns if fewer dead letters were found than the user gave ids. `total` is the sum of the host's
/// responses, and `settled` is the number of dead letters that were redriven or discarded.
fn warn_of_unmatched_ids(context: &Context, args: &SelectionArgs, total: &Value, settled: u64) {
    let ids: BTreeSet<String> = args.id.iter().map(ToString::to_string).collect();
    let left = ["stayed", "skipped-expired", "skipped-resent"];
    let left = left.map(|name| at(total, name).as_u64().unwrap_or_default());
    let matched = left.into_iter().fold(settled, u64::saturating_add);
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

fn redrive(context: &Context, args: &RedriveArgs) -> Result<(), Failure> {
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
            redrive_by(context, queue, &filter)
        },
    )
}

/// Runs the top-level `redrive` command, which is `dlq redrive` with a positional queue argument.
pub(super) fn redrive_top_level(context: &Context, args: &PlainRedriveArgs) -> Result<(), Failure> {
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
    let request = Request::post(&["queues", queue, "redrive"]).json(filter);
    let answer = bulk::ask(context, request, bulk::REDRIVING, queue)?;
    let result: Redriven = decode(&answer)?;
    let matched = result.redriven.saturating_add(result.stayed);
    context.screen.say(&limit_hint(matched));
    let count = messages(result.redriven);
    say_done(context, &format!("queue \"{queue}\": {count} redriven"));
    let (expired, resent) = (result.skipped_expired, result.skipped_resent);
    for (mark, skipped) in [("expired", expired), ("resent", resent)] {
        if let Some(skipped) = skipped {
            context.screen.say(&format!(
                "{messages} skipped (marked as {mark}), because a redrive leaves out {mark} \
                 messages by default; add --include-{mark} to redrive such messages too",
                messages = messages(skipped)
            ));
        }
    }
    stayed(
        context,
        result
            .stayed
            .saturating_sub(result.held_back.unwrap_or_default()),
        "each was skipped for one of these reasons. (1) It is in flight to a client or task. (2) \
         Its original queue was deleted or is being cleared. (3) Its reason is not-permitted; \
         redrive it with --reason not-permitted. (4) It could repeat a database transaction; \
         select it by id",
    );
    for plugin in &result.compiling {
        context.screen.say(&still_compiling(plugin));
    }
    for plugin in &result.quarantined {
        context.screen.say(&format!(
            "plugin \"{plugin}\": its latest file was refused, so the previous version gets \
             these messages; \"oncue plugin show {plugin}\" shows why"
        ));
    }
    Ok(answer)
}

/// Prints `sentence` as a status message, unless the output format is JSON.
fn say_done(context: &Context, sentence: &str) {
    if !context.screen.is_json() {
        context.screen.say(sentence);
    }
}

/// Returns a warning that the plugin's new version is still compiling, so that the old version will
/// handle the redriven messages.
fn still_compiling(plugin: &str) -> String {
    format!(
        "plugin \"{plugin}\": its next version is still being compiled, so the previous version \
         gets these messages; check \"oncue plugin list\", then redrive any that fail again"
    )
}

/// Returns a hint to run the command again if it selected as many dead letters as one request can
/// handle. Otherwise returns an empty string.
fn limit_hint(matched: u64) -> String {
    if matched < MAX_REDRIVE as u64 {
        return String::new();
    }
    format!("one command handles at most {MAX_REDRIVE} dead letters; repeat it for the rest")
}

/// Prints how many dead letters were left in place, and why.
fn stayed(context: &Context, count: u64, why: &str) {
    if count > 0 {
        let stay = if count == 1 { "stays" } else { "stay" };
        let sentence = format!("{} {stay}: {why}", messages(count));
        context.screen.say(&sentence);
    }
}

fn discard(context: &Context, args: &DiscardArgs) -> Result<(), Failure> {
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
            let request = Request::post(&["queues", queue, "discard"]).json(&filter);
            let answer = bulk::ask(context, request, "discarding from", queue)?;
            let result: Discarded = decode(&answer)?;
            let matched = result.discarded.saturating_add(result.stayed);
            context.screen.say(&limit_hint(matched));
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
        context.screen.say(&note);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::client::sample;

    use super::*;

    #[test]
    fn a_redrive_that_stops_at_its_limit_says_so() {
        let said = |stayed: u64| limit_hint(MAX_REDRIVE as u64 - 1 + stayed);
        assert_eq!(said(0), "");
        assert!(said(1).contains("repeat it"));
    }

    #[test]
    fn a_group_is_a_line_with_its_cause() {
        let view = json!({ "queue": "oncue.dead-letter", "now": 10_000_000, "groups": [
            { "reason": "backout", "outcome": "trapped", "queue": "orders", "process": "p",
              "count": 1_200, "oldest": 0, "newest": 0, "last": 9_999_000, "message": "a1",
              "detail": "thread 'main' (1) panicked at src/lib.rs:1:2: no\u{1b}" },
            { "reason": "hop-limit", "queue": "loop", "count": 1, "oldest": 1, "newest": 1,
              "message": "a2", "detail": "17 of 16" },
        ]});
        let text = groups(&[sample(view)]).render(None, false);
        let lines: Vec<&str> = text.lines().collect();
        assert!(
            lines[1].starts_with("1 200  trapped    orders  p        2h 46m    1.0s  a1"),
            "{text}"
        );
        assert!(
            lines[1].contains("\\u{1b}") && lines[2].contains("hop-limit"),
            "{text}"
        );
    }

    #[test]
    fn a_filter_knows_reasons_and_outcomes() {
        let record = json!({ "reason": "backout", "outcome": "trapped", "queue": "q",
                             "detail": "amount below 0" });
        let check = |reason: Option<&str>, detail: Option<&str>, wanted: bool| {
            let filter = FilterArgs {
                reason: reason.map(str::to_owned),
                detail: detail.map(str::to_owned),
                ..FilterArgs::default()
            };
            assert_eq!(
                is_selected(&sample(record.clone()), &filter),
                wanted,
                "{filter:?}"
            );
        };
        check(None, None, true);
        check(Some("backout"), None, true);
        check(Some("trapped"), Some("below"), true);
        check(Some("rejected"), None, false);
        check(None, Some("above"), false);
    }

    #[test]
    fn all_is_never_meant_by_saying_nothing() {
        let selection = |filter| SelectionArgs {
            id: Vec::new(),
            holder: HolderArgs { queue: None },
            filter,
        };
        let nothing = selection(FilterArgs::default());
        let failure = require_selection(false, &nothing).expect_err("not all");
        assert_eq!(failure.exit, Exit::Usage);
        assert!(failure.message.contains("--all"), "{failure}");
        require_selection(true, &nothing).expect("all");
        let only_some = FilterArgs {
            max: Some(5),
            ..FilterArgs::default()
        };
        assert!(require_selection(false, &selection(only_some)).is_err());
    }
}
