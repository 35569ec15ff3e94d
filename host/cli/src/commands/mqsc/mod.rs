//! `mqsc`: definitions as scripts of IBM MQ have them, brought over.
//!
//! DEFINE, ALTER, DISPLAY and DELETE of QLOCAL, PROCESS and CHANNEL. Each attribute is reported as
//! accepted, ignored (why) or refused (why); a command with a refused attribute is not done, and
//! the next one is. Nothing is guessed: what MQ means and this host cannot do is refused.

mod attributes;
mod channels;
mod display;
mod does;
mod events;
mod foreign;
pub(crate) mod fuzzing;
mod ignored;
mod lines;
mod parse;
mod tally;

use std::path::Path;

use oncue_core::text::{decode, decode_latin1};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::input;
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::text::{cut_line, escape_line};
use serde_json::{Value, json};

use super::Context;
use crate::args::mqsc::MqscArgs;
use does::Doer;
use parse::Parsed;
use tally::Tally;

/// Longest script, in bytes.
const MAX_SCRIPT: u64 = 64 << 20;

/// Most commands of one script.
const MAX_COMMANDS: usize = 500_000;

/// How much of a command is repeated in JSON, in bytes: all of one that can be done.
const JSON_LENGTH: usize = parse::MAX_COMMAND;

/// The blank of EBCDIC.
const EBCDIC_BLANK: u8 = 0x40;

/// How much of a command is repeated in the report, in characters.
const SHOWN_LENGTH: usize = 90;

/// What became of an attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Accepted,
    Ignored,
    Refused,
    /// Not given; MQ's default, since a script counts on it.
    Assumed,
}

impl Fate {
    fn word(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Ignored => "ignored",
            Self::Refused => "refused",
            Self::Assumed => "assumed",
        }
    }

    fn tone(self) -> Tone {
        match self {
            Self::Accepted | Self::Assumed => Tone::Plain,
            Self::Ignored => Tone::Warn,
            Self::Refused => Tone::Bad,
        }
    }
}

/// An attribute of a command: as the script has it, what became of it, and how or why.
#[derive(Clone, Debug)]
struct AttributeReport {
    fate: Fate,
    attribute: String,
    text: String,
}

/// What became of one command.
#[derive(Clone, Debug, Default)]
struct Report {
    /// In a sentence.
    sentence: String,
    refused: bool,
    /// The kind of its object, if that does not exist here.
    foreign: Option<String>,
    /// Words that were not understood.
    unknown: usize,
    attributes: Vec<AttributeReport>,
    /// What a display found: keyword, and the whole parameter as it is shown.
    objects: Vec<Vec<(String, String)>>,
}

impl Report {
    fn refused(sentence: impl Into<String>) -> Self {
        Self {
            sentence: sentence.into(),
            refused: true,
            ..Self::default()
        }
    }
}

/// Does a script.
pub(super) fn run(context: &Context, args: &MqscArgs) -> Result<(), Failure> {
    let path = args.file.as_deref().unwrap_or(Path::new(input::STDIN));
    let commands = lines::commands(&read(context, path)?, MAX_COMMANDS).ok_or_else(|| {
        let fact = format!("the script has more than {MAX_COMMANDS} commands");
        Failure::new(Exit::Usage, format!("{fact}, and none was done; split it"))
    })?;
    let mut doer = Doer::new(context, args.dry_run);
    let mut tally = Tally::default();
    let mut reports = Vec::new();
    for whole in &commands {
        let report = match parse::command(&whole.text) {
            _ if whole.is_cut_off => Report::refused(
                "the script ends within this command, after a + or -; is the file complete?",
            ),
            Ok(Parsed::End) => break,
            Ok(Parsed::Command(command)) => doer
                .run(&command)
                .map_err(|failure| stopped_at(whole.line, failure))?,
            Ok(Parsed::Foreign { kind, why }) => Report {
                foreign: Some(kind),
                ..Report::refused(why)
            },
            Err(why) => Report {
                unknown: 1,
                ..Report::refused(why)
            },
        };
        tally.add(whole.line, &report);
        if context.screen.is_json() {
            reports.push(as_json(whole, &report));
        } else {
            print(context, whole, &report)?;
        }
        if tally.gives_up() {
            break;
        }
    }
    doer.warn();
    let (done, refused) = (tally.done, tally.refused);
    if context.screen.is_json() {
        context.screen.json(&json!({
            "commands": reports, "done": done, "refused": refused, "dry-run": args.dry_run,
        }))?;
    }
    let dry = if args.dry_run {
        ", nothing was changed"
    } else {
        ""
    };
    let sum = format!("{done} commands done, {refused} refused{dry}");
    if refused > 0 {
        return Err(Failure::new(Exit::Refused, sum).with_faults(tally.refusals()));
    }
    context.screen.say(&sum);
    Ok(())
}

fn stopped_at(line: usize, mut failure: Failure) -> Failure {
    failure.faults.push(format!(
        "the script stopped at line {line}: that command may have been done, those after it are not"
    ));
    failure
}

/// A queue manager writes its dump in its own character set, which is often Latin-1.
fn read(context: &Context, path: &Path) -> Result<String, Failure> {
    let bytes = input::read(path, MAX_SCRIPT)?;
    let error = match decode(&bytes) {
        Ok(text) => return Ok(text.into_owned()),
        Err(error) => error,
    };
    if bytes.contains(&EBCDIC_BLANK) && !bytes.contains(&b' ') {
        let message = "the script seems to be in EBCDIC; transfer it from z/OS as text, not binary";
        return Err(Failure::new(Exit::Usage, message));
    }
    let line = error.line;
    let text = decode_latin1(&bytes).ok_or_else(|| input::unreadable(path, error))?;
    context.screen.say(&format!(
        "line {line} is not UTF-8, so the script is read as Latin-1; convert any other character \
         set with iconv"
    ));
    Ok(text.into_owned())
}

fn print(context: &Context, whole: &lines::Whole, report: &Report) -> Result<(), Failure> {
    let screen = &context.screen;
    let verdict = if report.refused { "refused: " } else { "" };
    screen.headline(&format!(
        "line {}: {}",
        whole.line,
        cut_line(&whole.text, SHOWN_LENGTH)
    ))?;
    if !report.sentence.is_empty() {
        screen.line(&format!("  {verdict}{}", escape_line(&report.sentence)))?;
    }
    let mut table = Table::new(&["", "", "", ""]);
    for told in &report.attributes {
        table.row(vec![
            Cell::new(" "),
            Cell::new(told.fate.word()).tone(told.fate.tone()),
            Cell::new(&told.attribute),
            Cell::new(&told.text),
        ]);
    }
    screen.table(&table, "")?;
    for object in &report.objects {
        for (index, (_, text)) in object.iter().enumerate() {
            let indent = if index == 0 { "  " } else { "     " };
            screen.line(&format!("{indent}{}", escape_line(text)))?;
        }
    }
    Ok(())
}

fn as_json(whole: &lines::Whole, report: &Report) -> Value {
    let attributes = report.attributes.iter().map(
        |told| json!({ "attribute": told.attribute, "fate": told.fate.word(), "text": told.text }),
    );
    let objects = report.objects.iter().map(|object| {
        let shown: Vec<&str> = object.iter().map(|(_, text)| text.as_str()).collect();
        shown.join(" ")
    });
    let command = &whole.text[..whole.text.floor_char_boundary(JSON_LENGTH)];
    json!({
        "line": whole.line, "command": command, "refused": report.refused,
        "text": report.sentence, "attributes": attributes.collect::<Vec<_>>(),
        "objects": objects.collect::<Vec<_>>(),
    })
}
