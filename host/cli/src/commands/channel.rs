//! `channel`: the ways to other queue managers.

use oncue_core::code::Code;
use oncue_core::definition::{Raw, dropped_parts};
use oncue_core::quantity::parse_millis;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::values::{at, cell, items, plain, shown};
use serde_json::Value;

use super::{Context, attributes, done, messages};
use crate::args::channel::{ChannelCommand, DefineArgs, ResetArgs};
use crate::client::Request;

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
            // --url, --ca-file and --timeout look like attributes, and are this command's own.
            if patch.as_object().is_some_and(|patch| patch.is_empty()) {
                let message = "no attribute is given; write --to URL, ca-file=FILE, timeout=TIME \
                               or another NAME=VALUE";
                return Err(Failure::new(Exit::Usage, message));
            }
            return alter(context, name, &patch);
        }
        ChannelCommand::Delete(args) => {
            let name = args.channel.as_str();
            (name, Request::delete(&["channels", name]), "deleted")
        }
        ChannelCommand::Stop(args) => {
            let name = args.channel.as_str();
            (name, act(name, "stop"), "stopped; its messages wait")
        }
        ChannelCommand::Start(args) => {
            let name = args.channel.as_str();
            (
                name,
                act(name, "start"),
                "started; see \"oncue channel list\"",
            )
        }
    };
    let answer = context.client.ask(request)?;
    done(
        context,
        &answer,
        &format!("channel \"{name}\" is {outcome}"),
    )
}

/// Alters a channel, and warns of the addresses that a new list drops.
fn alter(context: &Context, name: &str, patch: &Value) -> Result<(), Failure> {
    let urls = |view: &Value| {
        let urls = items(at(view, "attributes.url")).iter();
        [(
            "url",
            Raw::List(urls.map(|url| Raw::Text(plain(url))).collect()),
        )]
    };
    let before = urls(&look(context, name)?);
    let view = context
        .client
        .ask(Request::patch(&["channels", name], patch))?;
    for warning in dropped_parts(&before, &urls(&view), |_| true) {
        context.screen.say(&format!("warning: {warning}"));
    }
    done(context, &view, &format!("channel \"{name}\" is altered"))
}

fn look(context: &Context, name: &str) -> Result<Value, Failure> {
    context.client.ask(Request::get(&["channels", name]))
}

/// A channel's state in a sentence.
fn headline(view: &Value) -> String {
    let is = format!(
        "channel \"{}\" is {}",
        plain(at(view, "name")),
        plain(at(view, "state"))
    );
    // The detail of a stopped or retrying channel already names the channel and its state.
    let is_down = !at(view, "cause").is_null() || !at(view, "next-try").is_null();
    match at(view, "detail").as_str() {
        Some(detail) if is_down => detail.to_owned(),
        Some(detail) => format!("{is}: {detail}"),
        None => is,
    }
}

/// A sentence for each channel of the list that is stopped, retrying or held.
pub(super) fn troubles(list: &Value) -> impl Iterator<Item = String> {
    let channels = items(at(list, "channels")).iter();
    channels
        .filter(|view| {
            !at(view, "detail").is_null() && (at(view, "state") != "idle" || at(view, "depth") != 0)
        })
        .map(headline)
}

fn lag(view: &Value) -> Cell {
    Cell::new(shown("age", at(view, "lag")))
}

fn time(view: &Value, field: &str) -> Cell {
    Cell::new(shown("time", at(view, field)))
}

fn list(context: &Context) -> Result<(), Failure> {
    let (answer, screen) = (
        context.client.ask(Request::get(&["channels"]))?,
        &context.screen,
    );
    if screen.is_json() {
        return screen.json(&answer);
    }
    let empty = "no channel is defined; see \"oncue channel --help\"";
    screen.table(&sending(items(at(&answer, "channels"))), empty)?;
    let senders = items(at(&answer, "senders"));
    if !senders.is_empty() {
        screen.line("")?;
        screen.table(&receiving(senders), "")?;
    }
    for sentence in troubles(&answer) {
        screen.line("")?;
        screen.text(&sentence)?;
    }
    Ok(())
}

fn sending(channels: &[Value]) -> Table {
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
        let tone = match at(view, "state").as_str() {
            Some("stopped") => Tone::Bad,
            Some("retrying") => Tone::Warn,
            _ => Tone::Good,
        };
        table.row(vec![
            cell(view, "name"),
            cell(view, "state").tone(tone),
            cell(view, "depth"),
            lag(view),
            cell(view, "in-doubt.messages"),
            cell(view, "dead-letters"),
            cell(view, "last-batch"),
            cell(view, "attributes.url"),
        ]);
    }
    table
}

fn receiving(senders: &[Value]) -> Table {
    let mut table = Table::new(&[
        "FROM",
        "TOKEN",
        ">MESSAGES",
        ">DEAD LETTERS",
        ">LAST BATCH",
        "RECEIVED",
    ]);
    for view in senders {
        let fields = ["name", "identity", "messages", "dead-letters", "last-batch"];
        let mut row = Vec::from(fields.map(|field| cell(view, field)));
        row.push(time(view, "last-received"));
        table.row(row);
    }
    table
}

fn in_doubt(view: &Value) -> String {
    match at(view, "in-doubt") {
        Value::Null => "no batch".to_owned(),
        batch => format!(
            "batch {} with {}",
            at(batch, "number"),
            messages(at(batch, "messages"))
        ),
    }
}

fn show(context: &Context, name: &str) -> Result<(), Failure> {
    let (view, screen) = (look(context, name)?, &context.screen);
    if screen.is_json() {
        return screen.json(&view);
    }
    screen.headline(&headline(&view))?;
    let mut facts = Table::new(&["", ""]);
    let fields = view.as_object().into_iter().flatten();
    for (field, _) in fields.filter(|(_, value)| !value.is_null()) {
        let value = match field.as_str() {
            "name" | "detail" | "attributes" | "origins" => continue,
            "lag" => lag(&view),
            "next-try" => time(&view, field),
            "in-doubt" => Cell::new(in_doubt(&view)),
            _ => cell(&view, field),
        };
        facts.row(vec![Cell::new(field), value]);
    }
    screen.table(&facts, "")?;
    screen.line("")?;
    screen.table(&attributes(&view), "")
}

fn patch(args: &DefineArgs, resets: &[String]) -> Result<Value, Failure> {
    let url = (!args.to.is_empty()).then(|| ("url".to_owned(), args.to.join(",")));
    let whom = format!("channel \"{}\"", args.channel);
    args.attributes.and(url).patch(&whom, resets)
}

fn define(context: &Context, args: &DefineArgs) -> Result<(), Failure> {
    let (name, patch) = (args.channel.as_str(), patch(args, &[])?);
    // Checked here: who wrote --url for --to would send this host's token to the other one.
    if at(&patch, "url").is_null() {
        let message = format!("channel \"{name}\" has no address; give it with --to URL");
        return Err(Failure::new(Exit::Usage, message));
    }
    let view = context
        .client
        .ask(Request::put(&["channels", name], &patch))?;
    let sentence = format!("channel \"{name}\" is defined; \"oncue channel ping {name}\" tries it");
    done(context, &view, &sentence)
}

/// The answer, and a sentence. Fails also if the two ends disagree, or one address fails.
pub(super) fn ping(context: &Context, name: &str) -> Result<(Value, String), Failure> {
    let view = look(context, name).unwrap_or_default();
    let wait = parse_millis(&plain(at(&view, "attributes.timeout"))).unwrap_or_default();
    let tries = 1 + items(at(&view, "attributes.url")).len() as u64;
    let request = Request::post(&["channels", name, "ping"]).wait(wait * tries);
    let answer = context.client.ask(request)?;
    let answered = format!(
        "channel \"{name}\" was answered in {} ms",
        at(&answer, "round-trip")
    );
    let faults = std::iter::once(at(&answer, "mismatch")).chain(items(at(&answer, "failing")));
    let faults: Vec<_> = faults.filter_map(Value::as_str).collect();
    if faults.is_empty() {
        return Ok((answer, answered));
    }
    let message = format!("{answered}, but {}", faults.join("; and "));
    Err(Failure::coded(Code::ChannelFailed, message))
}

fn reset(context: &Context, args: &ResetArgs) -> Result<(), Failure> {
    let name = args.channel.as_str();
    let view = look(context, name)?;
    if at(&view, "state") != "stopped" {
        let message = format!("{}; only a stopped one can be reset", headline(&view));
        return Err(Failure::coded(Code::ChannelNotStopped, message));
    }
    let queue = plain(at(&view, "transmission-queue"));
    let mut stakes = vec![
        headline(&view),
        format!(
            "waiting: {}; see \"oncue browse {queue}\"",
            messages(at(&view, "depth"))
        ),
        format!("in doubt: {}", in_doubt(&view)),
    ];
    if !args.resend && !args.set_aside {
        let choices = [
            "--resend sends what may have been delivered already, at the risk of doubles",
            "--set-aside moves it to the dead-letter queue, to be redriven or discarded",
        ];
        stakes.extend(choices.map(str::to_owned));
        let message = "nothing was done; choose --resend or --set-aside";
        return Err(Failure::new(Exit::Usage, message).with_faults(stakes));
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
    let mut sentence = format!("channel \"{name}\" goes on");
    if args.set_aside {
        let count = messages(at(&answer, "set-aside"));
        sentence += &format!("; {count} set aside, see \"oncue dlq list\"");
    }
    done(context, &answer, &sentence)
}

fn release(context: &Context, name: &str) -> Result<(), Failure> {
    let answer = context
        .client
        .ask(Request::post(&["senders", name, "release"]))?;
    let sentence = format!("sender \"{name}\" is released; the next token to use the name gets it");
    done(context, &answer, &sentence)
}
