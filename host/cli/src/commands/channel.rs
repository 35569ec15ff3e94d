//! The `channel` commands, which manage connections to other queue managers.

use oncue_api_types::client::{ChannelView, ChannelsView, PingView, ResetView, SenderView};
use oncue_core::code::Code;
use oncue_core::definition::{Raw, dropped_parts};
use oncue_core::quantity::parse_millis;
use oncue_terminal::cells;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::time::{duration_cell, format_timestamp};
use oncue_terminal::render::values::{items, plain, shown};
use serde_json::Value;

use super::{Context, attributes, dangling, done, messages};
use crate::args::channel::{ChannelCommand, DefineArgs, ResetArgs};
use crate::client::{Request, decode};

/// Instructions for recovering the messages that a receiving queue manager lost when it was
/// restored from a backup.
const AFTER_RESTORE: [&str; 4] = [
    "before the reset: if the receiver was restored from a backup, run \"oncue channel list\" on \
     the receiver and note the RECEIVED time, which the next batch overwrites. The receiver has \
     lost any batches that it confirmed after that time",
    "messages that are waiting or in doubt are not lost, so do not put them again. The reset \
     either sends them or moves them to the dead-letter queue",
    "after the reset: put the messages of lost batches again, except those that were already \
     handled. Use NEW idempotency keys, because a put with an old key can be skipped",
    "a single HTTP or console put to a queue whose home is the receiver is in no batch, unless it \
     named QUEUE@MANAGER. The RECEIVED time does not apply to it: it is lost only if it followed \
     the receiver's backup. Repeat it with its ORIGINAL idempotency key, which the receiver checks",
];

/// A warning for resetting a channel whose sender has gone back to an earlier state.
const REPEATED_OUTPUT: &str = "handlers, consumers and schedules repeat the work that this queue \
    manager has forgotten, and the receiver cannot recognise their output as duplicates. \
    --set-aside therefore sets aside every waiting message, but it cannot cover later output. \
    Before you reset, resume the host and wait until the older messages on its other queues have \
    been handled, including the delayed ones";

/// A warning for resetting a channel with `--set-aside`. That option dead-letters the messages
/// whose delivery is unconfirmed, and also any later messages in the same message groups.
const SET_ASIDE_GROUPS: &str = "if an in-doubt message belongs to a group, --set-aside also \
    dead-letters the messages waiting behind it in that group. Those were never sent, so do not \
    discard them. To preserve message order, stop those groups' producers until you have redriven \
    the dead letters";

pub(super) fn run(context: &Context, command: &ChannelCommand) -> Result<(), Failure> {
    let act = |name: &str, verb| Request::post(&["channels", name, verb]);
    let (name, request, outcome) = match command {
        ChannelCommand::List => return list(context),
        ChannelCommand::Show(args) => return show(context, args.channel.as_str()),
        ChannelCommand::Define(args) => return define(context, args),
        ChannelCommand::Reset(args) => return reset(context, args),
        ChannelCommand::Release(args) => return release(context, args.sender.as_str()),
        ChannelCommand::Ping(args) => {
            let (answer, sentence) = ping(context, args.channel.as_str())?;
            return done(context, &answer, &sentence);
        }
        ChannelCommand::Alter(args) => {
            let name = args.definition.channel.as_str();
            let patch = patch(&args.definition, &args.reset)?;
            // --url, --ca-file and --timeout look like attributes but are global options.
            if patch.as_object().is_some_and(|patch| patch.is_empty()) {
                let message = "no attribute to change was given; pass --to URL, ca-file=FILE, \
                    timeout=TIME or another NAME=VALUE";
                return Err(Failure::new(Exit::Usage, message));
            }
            return alter(context, name, &patch);
        }
        ChannelCommand::Delete(args) => return delete(context, args.channel.as_str()),
        ChannelCommand::Stop(args) => {
            let name = args.channel.as_str();
            (
                name,
                act(name, "stop"),
                "stopped; its messages wait on the transmission queue",
            )
        }
        ChannelCommand::Start(args) => return start(context, args.channel.as_str()),
    };
    let answer = context.client.ask(request)?;
    done(
        context,
        &answer,
        &format!("channel \"{name}\" is {outcome}"),
    )
}

/// Starts the channel `name`. If the host reports a problem that keeps the channel from sending,
/// prints that problem too.
fn start(context: &Context, name: &str) -> Result<(), Failure> {
    let answer = context
        .client
        .ask(Request::post(&["channels", name, "start"]))?;
    let view: ChannelView = decode(&answer)?;
    let sentence = match view.detail {
        Some(detail) => format!("channel \"{name}\" is started, but {detail}"),
        None => format!(
            "channel \"{name}\" is started; see \"oncue channel list\". If the host or the \
             transmission queue \"{queue}\" is paused, nothing is sent until you resume it",
            queue = view.transmission_queue
        ),
    };
    done(context, &answer, &sentence)
}

fn delete(context: &Context, name: &str) -> Result<(), Failure> {
    let request = Request::delete(&["channels", name]);
    context.perform(request, &format!("channel \"{name}\" is deleted"))?;
    dangling::warn_of_bindings(context, name);
    dangling::warn_of_homes(context, name);
    Ok(())
}

/// Alters a channel, and warns about any URLs that the change removes.
fn alter(context: &Context, name: &str, patch: &Value) -> Result<(), Failure> {
    let urls = |view: ChannelView| {
        let urls = items(&view.attributes["url"]).iter();
        let urls = urls.map(|url| Raw::Text(plain(url)));
        [("url", Raw::List(urls.collect()))]
    };
    let before = urls(fetch(context, name)?);
    let request = Request::patch(&["channels", name], patch);
    let answer = context.client.ask(request)?;
    for warning in dropped_parts(&before, &urls(decode(&answer)?), |_| true) {
        context.screen.say(&format!("warning: {warning}"));
    }
    done(context, &answer, &format!("channel \"{name}\" is altered"))
}

fn fetch(context: &Context, name: &str) -> Result<ChannelView, Failure> {
    context.client.read(Request::get(&["channels", name]))
}

/// Returns a one-line description of a channel's state.
fn headline(view: &ChannelView) -> String {
    let is = format!("channel \"{}\" is {}", view.name, view.state);
    // The detail of a stopped or retrying channel already names the channel and its state.
    let is_down = view.cause.is_some() || view.next_try.is_some();
    match &view.detail {
        Some(detail) if is_down => detail.clone(),
        Some(detail) => format!("{is}: {detail}"),
        None => is,
    }
}

/// Returns a description of each channel that is stopped, retrying or blocked.
pub(super) fn troubles(list: &ChannelsView) -> impl Iterator<Item = String> {
    let channels = list.channels.iter();
    channels
        .filter(|view| view.detail.is_some() && (view.state != "idle" || view.depth != 0))
        .map(headline)
}

fn list(context: &Context) -> Result<(), Failure> {
    let screen = &context.screen;
    context.show(Request::get(&["channels"]), |list: ChannelsView| {
        let empty = "no channel is defined; see \"oncue channel --help\"";
        screen.table(&sending(&list.channels), empty)?;
        if !list.senders.is_empty() {
            screen.line("")?;
            screen.table(&receiving(&list.senders), "")?;
        }
        for sentence in troubles(&list) {
            screen.line("")?;
            screen.text(&sentence)?;
        }
        Ok(())
    })
}

fn sending(channels: &[ChannelView]) -> Table {
    let mut table = Table::new(&[
        "TO",
        "STATE",
        ">WAITING",
        ">LAG",
        ">IN DOUBT",
        ">DEAD LETTERS",
        ">LAST BATCH",
        "URL",
    ]);
    for view in channels {
        let tone = match view.state.as_str() {
            "stopped" => Tone::Bad,
            "retrying" => Tone::Warn,
            _ => Tone::Good,
        };
        table.row(cells![
            view.name,
            Cell::new(&view.state).tone(tone),
            view.depth,
            view.lag.map(duration_cell),
            view.in_doubt.as_ref().map(|batch| batch.messages),
            view.dead_letters,
            view.last_batch,
            plain(&view.attributes["url"])
        ]);
    }
    table
}

fn receiving(senders: &[SenderView]) -> Table {
    let mut table = Table::new(&[
        "FROM",
        "TOKEN",
        ">MESSAGES",
        ">DEAD LETTERS",
        ">LAST BATCH",
        "RECEIVED",
    ]);
    for view in senders {
        let mut row = cells![view.name, view.identity, view.messages, view.dead_letters];
        row.extend(cells![
            view.last_batch,
            format_timestamp(view.last_received)
        ]);
        table.row(row);
    }
    table
}

fn in_doubt(view: &ChannelView) -> String {
    match &view.in_doubt {
        None => "no batch".to_owned(),
        Some(batch) => format!("batch {} with {}", batch.number, messages(batch.messages)),
    }
}

fn show(context: &Context, name: &str) -> Result<(), Failure> {
    let json = context.client.ask(Request::get(&["channels", name]))?;
    let screen = &context.screen;
    context.present(&json, |view: ChannelView| {
        screen.headline(&headline(&view))?;
        let mut facts = Table::new(&["", ""]);
        // Every field is listed, including those of a newer host.
        let fields = json.as_object().into_iter().flatten();
        for (field, value) in fields.filter(|(_, value)| !value.is_null()) {
            let text = match field.as_str() {
                "name" | "detail" | "attributes" | "origins" => continue,
                "lag" => shown("age", value),
                "next-try" => shown("time", value),
                "in-doubt" => in_doubt(&view),
                _ => shown(field, value),
            };
            facts.row(cells![*field, text]);
        }
        screen.table(&facts, "")?;
        screen.line("")?;
        screen.table(&attributes(&view.attributes, &view.origins), "")
    })
}

fn patch(args: &DefineArgs, resets: &[String]) -> Result<Value, Failure> {
    let url = (!args.to.is_empty()).then(|| ("url".to_owned(), args.to.join(",")));
    let whom = format!("channel \"{}\"", args.channel);
    args.attributes.and(url).patch(&whom, resets)
}

fn define(context: &Context, args: &DefineArgs) -> Result<(), Failure> {
    let (name, patch) = (args.channel.as_str(), patch(args, &[])?);
    // Check locally, because a user who wrote --url instead of --to would send this host's token to
    // the remote host.
    if patch["url"].is_null() {
        let message = format!("channel \"{name}\" has no address; give it with --to URL");
        return Err(Failure::new(Exit::Usage, message));
    }
    let request = Request::put(&["channels", name], &patch);
    let answer = context.client.send(request)?;
    let what = if answer.status == 201 {
        "is defined"
    } else {
        "already existed and now has the given attributes"
    };
    let sentence = format!("channel \"{name}\" {what}; test it with \"oncue channel ping {name}\"");
    done(context, &answer.json()?, &sentence)
}

/// Pings the queue manager at the other end of a channel, and returns the JSON response and a
/// summary. Fails if the two managers disagree about the channel's state, or if any of the
/// channel's addresses is unreachable.
pub(super) fn ping(context: &Context, name: &str) -> Result<(Value, String), Failure> {
    let attributes = fetch(context, name).unwrap_or_default().attributes;
    let wait = parse_millis(&plain(&attributes["timeout"])).unwrap_or_default();
    let tries = 1 + items(&attributes["url"]).len() as u64;
    let request = Request::post(&["channels", name, "ping"]).read_only();
    let answer = context.client.ask(request.wait(wait * tries))?;
    let ping: PingView = decode(&answer)?;
    let answered = format!(
        "channel \"{name}\" got a ping response in {millis} ms",
        millis = ping.round_trip
    );
    let faults: Vec<_> = ping.mismatch.into_iter().chain(ping.failing).collect();
    if faults.is_empty() {
        return Ok((answer, answered));
    }
    let message = format!("{answered}, but {}", faults.join("; and "));
    Err(Failure::coded(Code::ChannelFailed, message))
}

/// Returns the advice that must precede a reset, which overwrites the receiver's time.
fn restore_advice(view: &ChannelView) -> Vec<&'static str> {
    match view.cause.as_deref() {
        // An operator's stop loses nothing.
        Some("operator") => Vec::new(),
        // Without a confirmed batch, the channel's status has all the advice that applies.
        Some("receiver-restored") if view.last_batch == 0 => Vec::new(),
        Some("sender-restored" | "sender-behind" | "other-sender") => {
            [&AFTER_RESTORE[..], &[REPEATED_OUTPUT]].concat()
        }
        _ => AFTER_RESTORE.to_vec(),
    }
}

fn reset(context: &Context, args: &ResetArgs) -> Result<(), Failure> {
    let name = args.channel.as_str();
    let view = fetch(context, name)?;
    if view.state != "stopped" {
        let message = format!(
            "{channel_status}; only a stopped channel can be reset, so nothing was done. After a \
             restore or repair of either queue manager, run \"oncue channel ping {name}\", which \
             checks both ends and stops the channel if a reset is needed. To force a reset, for \
             example to remove an unconfirmed batch, run \"oncue channel stop\" first",
            channel_status = headline(&view)
        );
        return Err(Failure::coded(Code::ChannelNotStopped, message));
    }
    let (queue, waiting) = (&view.transmission_queue, messages(view.depth));
    let status = if view.cause.as_deref() == Some("operator") {
        format!("channel \"{name}\" was stopped by an operator")
    } else {
        headline(&view).replace(&oncue_core::channel::reset_hint(name), "")
    };
    let mut stakes = vec![
        status,
        format!("waiting: {waiting}; see \"oncue browse {queue}\""),
        format!("in doubt: {}", in_doubt(&view)),
    ];
    stakes.extend(restore_advice(&view).into_iter().map(str::to_owned));
    if !args.resend && !args.set_aside {
        let choices = [
            "--resend sends the messages that may already have been delivered, at the risk of \
             duplicates",
            "--set-aside moves the messages that may already have been delivered to the \
             dead-letter queue, where you can redrive or discard them",
        ];
        stakes.extend(choices.map(str::to_owned));
        stakes.push(SET_ASIDE_GROUPS.to_owned());
        let message = "nothing was done, because you must specify what happens to messages that \
             may already have been delivered; choose --resend or --set-aside";
        return Err(Failure::new(Exit::Usage, message).with_faults(stakes));
    }
    if !args.resend {
        stakes.push(SET_ASIDE_GROUPS.to_owned());
    }
    for line in &stakes {
        context.screen.say(line);
    }
    context
        .screen
        .confirm(&format!("resetting channel \"{name}\""), name, args.yes)?;
    let choice = if args.resend { "resend" } else { "set-aside" };
    let request = Request::post(&["channels", name, "reset"]).query("choice", Some(choice));
    let answer = context.client.ask(request)?;
    let mut sentence = format!("channel \"{name}\" is reset");
    if args.set_aside {
        let count = messages(decode::<ResetView>(&answer)?.set_aside);
        sentence += &format!("; {count} set aside, see \"oncue dlq list\"");
    }
    sentence += &format!(
        ". If either queue manager was restored or repaired, the channel may still be out of step \
         with the receiver and need a second reset; check with \"oncue channel ping {name}\""
    );
    done(context, &answer, &sentence)
}

fn release(context: &Context, name: &str) -> Result<(), Failure> {
    let answer = context
        .client
        .ask(Request::post(&["senders", name, "release"]))?;
    let sentence = format!(
        "sender \"{name}\" is no longer bound to its token. The next access token that sends as \
         \"{name}\" will be the only one allowed to use that name"
    );
    done(context, &answer, &sentence)
}
