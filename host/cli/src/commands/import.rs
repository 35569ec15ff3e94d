//! The `dlq import` command, which sends exported dead letters to the host in batches. The host
//! skips duplicates, so an interrupted import can simply be repeated.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use oncue_api_types::client::Imported;
use oncue_core::code::Code;
use oncue_core::quantity::format_bytes;
use oncue_core::text::{read_text, utf8_start};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::input::{STDIN, unreadable};
use oncue_terminal::render::time::number_of;
use serde_json::{Value, json};

use super::batch_limit::BatchLimit;
use super::put::{is_uncertain, numbered};
use super::{Context, done};
use crate::args::dead_letters::ImportArgs;
use crate::client::Request;

const NEW_IDS: &str = "the imported messages have new ids, so a handler treats them as new \
    messages. If you redrive them, the handler may repeat requests that it already sent for the \
    originals";

const NEW_IDS_DELIVERED: &str = "the imported messages have new ids, so a handler treats them as \
    new messages. It may repeat requests that it already sent for the originals";

const CHECK_FIRST: &str =
    "Check the source, backout and dead-letter queues for duplicates before you redrive";

const CHECK_NOW: &str = "Messages that were imported to the queue where they failed are delivered \
    without a redrive, so they may already have been handled. Check the source, backout and \
    dead-letter queues for their originals, and do not redrive those";

const OUT_OF_ORDER: &str = "warning: messages that are imported to the queue where they failed do \
    not regain their positions in their groups, so they can be handled out of order. They go \
    behind the waiting messages of their groups, and do not wait for other dead letters";

const LOST_KEYS: &str = "some dead letters in the input had an idempotency key, which an import \
    does not restore. Their error messages say so. Check for a duplicate before you redrive or \
    resend them";

/// The maximum number of dead letters per request.
const BATCH_LINES: usize = 250;

/// The maximum size of one import request, in bytes. A single dead letter that exceeds it is sent
/// in a request of its own.
const BATCH_BYTES: usize = 512 << 10;

struct Importer<'a> {
    context: &'a Context,
    args: &'a ImportArgs,
    /// The dead letters waiting to be sent, with their line numbers.
    batch: Vec<(u64, Value)>,
    bytes: usize,
    totals: Imported,
    /// How far the host has confirmed the import, as a line number in the input.
    confirmed_line: u64,
    /// The input line number of the last dead letter that was sent to the host, whether or not it
    /// was confirmed.
    sent_line: u64,
    batch_limit: BatchLimit,
    /// Whether a grouped message may have been imported to the queue where it failed.
    may_reorder: bool,
    /// Whether any message may have been imported to the queue where it failed.
    may_deliver: bool,
    /// Whether a message may have been imported without its idempotency key.
    may_lack_key: bool,
}

pub(super) fn run(context: &Context, args: &ImportArgs) -> Result<(), Failure> {
    let mut importer = Importer {
        context,
        args,
        batch: Vec::new(),
        bytes: 0,
        confirmed_line: 0,
        sent_line: 0,
        totals: Imported::default(),
        batch_limit: BatchLimit::default(),
        may_reorder: false,
        may_deliver: false,
        may_lack_key: false,
    };
    let ended = importer.read();
    let Imported {
        imported,
        present,
        repeated,
        expired,
        unchecked,
    } = importer.totals;
    let (advice, new_ids) = match importer.may_deliver {
        true => (CHECK_NOW, NEW_IDS_DELIVERED),
        false => (CHECK_FIRST, NEW_IDS),
    };
    if let Some(unchecked) = unchecked {
        context.screen.warn_incomplete(&format!(
            "{letters} may duplicate messages that are still on the host. The duplicate check was \
             incomplete, because your token or that of an earlier import lacks the browse right on \
             some queues, or because a copy may have another id, for example after an import or a \
             queue move. {advice}",
            letters = number_of(unchecked, "imported dead letter")
        ));
    }
    importer.warn_of_losses();
    let said = format!("{} imported", number_of(imported, "dead letter"));
    if let Err(mut failure) = ended {
        failure.faults = [importer.progress(&failure), failure.faults].concat();
        failure
            .faults
            .extend(failure.code.and_then(hint).map(str::to_owned));
        if imported > 0 {
            failure.faults.push(format!(
                "{said} before the error; if you repeat the import, those messages are skipped"
            ));
        }
        return Err(failure);
    }
    let mut json = json!({
        "imported": imported, "present": present, "repeated": repeated, "expired": expired,
    });
    if let Some(unchecked) = unchecked {
        json["unchecked"] = json!(unchecked);
    }
    let queue = &args.holder.queue;
    done(context, &json, &format!("queue \"{queue}\": {said}"))?;
    if imported > 0 {
        context.screen.say(new_ids);
    }
    report_skipped(context, &importer.totals);
    Ok(())
}

/// Prints how many dead letters the import skipped, and why.
fn report_skipped(context: &Context, totals: &Imported) {
    for (skipped, why) in [
        (
            totals.present,
            "the original message is still on the host, so importing it would create a \
            duplicate",
        ),
        (
            totals.repeated,
            "already imported earlier; to import the same dead letters again, use a new --label",
        ),
        (
            totals.expired,
            "expired; to import an expired message, remove the \"expires\" field from its line in \
             the file",
        ),
    ] {
        if skipped > 0 {
            context.screen.say(&format!("{skipped} skipped: {why}"));
        }
    }
}

/// Returns a hint on how to fix a dead-letter import that failed with `code`, if there is one.
fn hint(code: Code) -> Option<&'static str> {
    match code {
        Code::BodyTooLarge => Some(
            "the size limit applies to the whole JSON request: base64 makes a binary body a third \
             larger, and JSON escaping can enlarge a text body. Set the host's body-limit above \
             the size of the request, and repeat the import",
        ),
        Code::NotPermitted => Some(
            "an import needs the put right on the queue that you import into, and on the queue \
             where each dead letter failed. If the token has that right on another backout or \
             dead-letter queue, you can import into that queue with --queue",
        ),
        _ => None,
    }
}

/// Opens the input and converts it to UTF-8 if needed, because PowerShell's `>` writes UTF-16.
fn open(path: &Path, max_size: u64) -> io::Result<Box<dyn BufRead>> {
    let mut reader: Box<dyn BufRead> = if path == Path::new(STDIN) {
        Box::new(io::stdin().lock())
    } else {
        Box::new(BufReader::new(File::open(path)?))
    };
    let start = reader.fill_buf()?;
    match utf8_start(start).filter(|_| !start.contains(&0)) {
        Some(mark) => reader.consume(mark),
        None => reader = Box::new(io::Cursor::new(read_text(reader, max_size)?)),
    }
    Ok(reader)
}

fn too_long(what: &str, max_size: u64) -> Failure {
    let message = format!(
        "{what} is longer than {limit}; check that the input is an export, or raise --max-size",
        limit = format_bytes(max_size)
    );
    Failure::new(Exit::Usage, message)
}

fn parse(line: &[u8], number: u64) -> Result<Value, Failure> {
    let fact = match serde_json::from_slice::<Value>(line) {
        Ok(letter) if letter.is_object() => return Ok(letter),
        Ok(_) => "is not a JSON object".to_owned(),
        Err(_) if std::str::from_utf8(line).is_err() => "is not UTF-8".to_owned(),
        Err(error) if error.is_eof() => "is incomplete JSON".to_owned(),
        Err(error) => format!("is not JSON at column {}", error.column()),
    };
    let cure = "each line must be one dead letter in JSON, as written by \"oncue dlq export\" or \
        \"jq -c\"";
    Err(Failure::new(
        Exit::Usage,
        format!("line {number} {fact}; {cure}"),
    ))
}

impl Importer<'_> {
    /// Warns if imported messages may have lost their group positions or idempotency keys.
    fn warn_of_losses(&self) {
        if self.may_reorder {
            self.context.screen.say(OUT_OF_ORDER);
        }
        if self.may_lack_key {
            self.context.screen.warn_incomplete(LOST_KEYS);
        }
    }

    /// Returns detail lines that report how far the import got before `failure`.
    fn progress(&self, failure: &Failure) -> Vec<String> {
        let (confirmed, sent) = (self.confirmed_line, self.sent_line);
        let mut details = Vec::new();
        if confirmed > 0 {
            let range = numbered("line", 1, confirmed);
            details.push(format!("imported or skipped: {range}"));
        }
        if sent > confirmed {
            let range = numbered("line", confirmed + 1, sent);
            if is_uncertain(failure) {
                details.push(format!("uncertain: {range}"));
            } else if confirmed > 0 {
                details.push(format!("failed: {range}"));
            }
        }
        if !details.is_empty() {
            details.push(format!("not sent: any input after line {sent}"));
        }
        details
    }

    fn read(&mut self) -> Result<(), Failure> {
        let (path, max_size) = (&self.args.file, self.args.max_size);
        let mut reader = open(path, max_size).map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => {
                let what = "the input must be converted to UTF-8 in memory, but it";
                too_long(what, max_size)
            }
            _ => unreadable(path, error),
        })?;
        // Blank lines count toward the line after them, so that an endless run of them ends too.
        let mut pending = 0;
        for number in 1.. {
            let mut line = Vec::new();
            let read = (&mut reader)
                .take(max_size + 1)
                .read_until(b'\n', &mut line);
            if read.map_err(|error| unreadable(path, error))? == 0 {
                break;
            }
            pending += line.len() as u64;
            if pending > max_size {
                let what = format!("line {number} (including any blank lines just before it)");
                return Err(too_long(&what, max_size));
            }
            if line.trim_ascii().is_empty() {
                continue;
            }
            pending = 0;
            let is_full = self.batch.len() == BATCH_LINES || self.bytes + line.len() > BATCH_BYTES;
            if is_full && !self.batch.is_empty() {
                self.send()?;
            }
            self.bytes += line.len();
            self.batch.push((number, parse(&line, number)?));
        }
        self.send()
    }

    fn send(&mut self) -> Result<(), Failure> {
        let (lines, letters): (Vec<_>, Vec<_>) = self.batch.drain(..).unzip();
        self.bytes = 0;
        let mut sent = 0;
        // An empty import is sent too, so that a wrong queue or token is reported.
        loop {
            let end = sent + self.batch_limit.of(letters.len() - sent);
            match self.send_part(&lines[sent..end], &letters[sent..end]) {
                Ok(()) if end == letters.len() => return Ok(()),
                Ok(()) => sent = end,
                Err(failure) => self.batch_limit.lower(end - sent, failure)?,
            }
        }
    }

    fn send_part(&mut self, lines: &[u64], letters: &[Value]) -> Result<(), Failure> {
        let label = self.args.label.as_deref().unwrap_or_default();
        let request = Request::post(&["queues", self.args.holder.queue.as_str(), "import"])
            .json(&json!({ "messages": letters, "label": label }))
            .when_unknown(
                "the import may be incomplete; repeat the command, which skips imported messages",
            );
        self.sent_line = lines.last().copied().unwrap_or(self.confirmed_line);
        let part = self.context.client.read::<Imported>(request);
        let part = part.map_err(|failure| by_lines(failure, lines))?;
        self.confirmed_line = self.sent_line;
        let queue = self.args.holder.queue.as_str();
        for letter in letters.iter().filter(|_| part.imported > 0) {
            let record = &letter["dead-letter"];
            let had_key = |it: &Value| it["pending"]["had-idempotency-key"] == true;
            self.may_lack_key |= had_key(record) || had_key(&record["first"]);
            // The host also accepts its own queue under the name `QUEUE@MANAGER`.
            let origin = record["queue"].as_str().unwrap_or_default();
            if origin.split('@').next() == Some(queue) {
                self.may_deliver = true;
                self.may_reorder |= letter["group"].is_string();
            }
        }
        let totals = &mut self.totals;
        totals.imported = totals.imported.saturating_add(part.imported);
        totals.present = totals.present.saturating_add(part.present);
        totals.repeated = totals.repeated.saturating_add(part.repeated);
        totals.expired = totals.expired.saturating_add(part.expired);
        if let Some(count) = part.unchecked {
            totals.unchecked = Some(totals.unchecked.unwrap_or(0).saturating_add(count));
        }
        self.context
            .screen
            .progress(|| format!("imported {} ...", self.totals.imported));
        Ok(())
    }
}

/// Rewrites the host's validation errors to refer to input line numbers instead of batch indexes.
fn by_lines(mut failure: Failure, lines: &[u64]) -> Failure {
    for text in failure.faults.iter_mut().chain([&mut failure.message]) {
        for (index, line) in lines.iter().enumerate() {
            *text = text.replace(&format!("\"messages.{index}."), &format!("line {line}: \""));
        }
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_and_rights_refusals_get_a_hint() {
        assert!(hint(Code::BodyTooLarge).is_some_and(|it| it.contains("base64")));
        assert!(hint(Code::NotPermitted).is_some_and(|it| it.contains("--queue")));
        assert_eq!(hint(Code::QueueFull), None);
    }
}
