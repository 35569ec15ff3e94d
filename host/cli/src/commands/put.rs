//! The `put` command. A single message is sent with its fields as HTTP headers. Multiple messages
//! are sent in units of work, and each unit is durable by the time its ids are printed.

mod body;
mod fields;
mod in_transit;
mod interrupt;
mod lines;
mod partial;

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::Context as _;
use oncue_api_types::client::{PutAnswerJson, UnitAnswerJson};
use oncue_core::quantity::parse_millis;
use oncue_core::text::utf8_start;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::text::to_base64;
use oncue_terminal::render::time::number_of;
use serde_json::Value;

pub(super) use self::body::read_body;
use self::fields::Fields;
pub(super) use self::fields::{fields_json, with_fields};
use self::in_transit::{InTransit, warn_of_default_expiry};
use self::interrupt::InterruptReport;
use self::lines::{Lines, open_lines};
use self::partial::Partial;
pub(super) use self::partial::{is_uncertain, numbered};
use super::Context;
use super::batch_limit::BatchLimit;
use crate::args::messages::PutArgs;
use crate::client::{Request, decode};

/// The maximum number of messages that are put in one unit of work (transaction).
const MAX_UNIT_MESSAGES: usize = 500;

/// The size limit for one batch of puts. The batch is sent as soon as its bodies total this many
/// bytes.
const MAX_UNIT_BYTES: usize = 1 << 20;

pub(super) fn run(context: &Context, args: &PutArgs) -> Result<(), Failure> {
    warn_of_zero_expiry(context, args.fields.expiry.as_deref());
    let fields = Fields::new(&args.fields);
    fields.check_properties()?;
    let mut putter = Putter {
        context,
        queue: args.queue.as_str(),
        fields,
        put: 0,
        unconfirmed: 0,
        repeated: 0,
        batch_limit: BatchLimit::default(),
        interrupt: InterruptReport::default(),
        in_transit: None,
    };
    if args.lines {
        putter.catch_signals(None)?;
        let result = putter.lines(args);
        return putter.finish(result, None);
    }
    let body = read_body(&args.source)?;
    if looks_like_json_lines(&body) {
        context.screen.say(
            "the input has several JSON lines, but is put as a single message; use --lines to \
             put one message per line",
        );
    }
    if args.count == 1 {
        return putter.one(body);
    }
    putter.catch_signals(Some(args.count))?;
    let result = putter.copies(&body, args.count);
    putter.finish(result, Some(args.count))
}

/// Warns if `expiry` is zero, because the host accepts such a message and then expires it.
pub(super) fn warn_of_zero_expiry(context: &Context, expiry: Option<&str>) {
    if expiry.is_some_and(|text| matches!(parse_millis(text), Ok(0))) {
        context.screen.say(
            "warning: --expiry is 0, so the message expires as soon as it is put; for no expiry, \
             use --expiry never",
        );
    }
}

/// Returns whether each of the first two non-empty lines looks like a JSON object or array.
fn looks_like_json_lines(body: &[u8]) -> bool {
    let lines = body[utf8_start(body).unwrap_or(0)..].split(|byte| *byte == b'\n');
    let mut lines = lines
        .map(<[u8]>::trim_ascii)
        .filter(|line| !line.is_empty());
    let is_json = |line: &[u8]| matches!(line, [b'{', .., b'}'] | [b'[', .., b']']);
    lines.next().is_some_and(is_json) && lines.next().is_some_and(is_json)
}

/// Returns `body` as text, or `None` if it must be sent as Base64. That is the case if it is not
/// UTF-8, or if it is long and JSON escaping would enlarge it by more than half.
fn as_text(body: &[u8]) -> Option<&str> {
    let growth = |byte: &u8| -> usize {
        match *byte {
            b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 0x08 | 0x0c => 1,
            other if other < b' ' => 5,
            _ => 0,
        }
    };
    if body.len() > MAX_UNIT_BYTES && body.iter().map(growth).sum::<usize>() > body.len() / 2 {
        return None;
    }
    std::str::from_utf8(body).ok()
}

struct Putter<'a> {
    context: &'a Context,
    queue: &'a str,
    fields: Fields,
    put: u64,
    /// The number of messages that have been sent to the host but not yet confirmed.
    unconfirmed: u64,
    /// The number of sent messages that were duplicates of an earlier put.
    repeated: u64,
    batch_limit: BatchLimit,
    interrupt: InterruptReport,
    in_transit: Option<InTransit>,
}

impl Putter<'_> {
    fn catch_signals(&self, count: Option<u64>) -> Result<(), Failure> {
        let installed = self.interrupt.install(count, self.fields.key().is_some());
        Ok(installed.context("cannot install signal handlers")?)
    }

    /// Puts a single message. The body is sent raw instead of inside JSON, so that it can be as
    /// large as the host allows.
    fn one(&mut self, body: Vec<u8>) -> Result<(), Failure> {
        let request = Request::post(&["queues", self.queue, "messages"])
            .body(body)
            .when_unknown(self.fields.when_unknown(self.queue));
        let answer = self.context.client.ask(self.fields.add_to(request))?;
        self.put += 1;
        if self.context.screen.is_json() {
            return self.context.screen.json(&answer);
        }
        self.print_ids(&[decode(&answer)?])
    }

    /// Puts `bodies` on the queue, in a single transaction if possible.
    ///
    /// If the host rejects the batch as too large, for example because it exceeds the queue's
    /// `max-depth`, the batch is split into several transactions.
    fn batch(&mut self, mut bodies: &[Vec<u8>]) -> Result<(), Failure> {
        while !bodies.is_empty() {
            let (part, rest) = bodies.split_at(self.batch_limit.of(bodies.len()));
            match self.unit(part) {
                Ok(()) => bodies = rest,
                Err(failure) => self.batch_limit.lower(part.len(), failure)?,
            }
        }
        Ok(())
    }

    fn unit(&mut self, bodies: &[Vec<u8>]) -> Result<(), Failure> {
        let mut puts = Vec::with_capacity(bodies.len());
        for (number, body) in (self.put + 1..).zip(bodies) {
            let mut put = self.fields.json(number)?;
            put.insert("queue".to_owned(), self.queue.into());
            match as_text(body) {
                Some(text) => put.insert("body".to_owned(), text.into()),
                None => put.insert("body-base64".to_owned(), to_base64(body).into()),
            };
            puts.push(Value::Object(put));
        }
        let count = puts.len() as u64;
        let request = Request::post(&["units"])
            .json(&BTreeMap::from([("puts", puts)]))
            .when_unknown("it is unknown whether the last batch was put");
        self.unconfirmed = count;
        self.interrupt.record(self.put, count);
        let answer = self.context.client.ask(request)?;
        self.unconfirmed = 0;
        self.put += count;
        self.interrupt.record(self.put, 0);
        let unit = decode::<UnitAnswerJson>(&answer)?;
        self.note_transit(&unit);
        let answers = unit.puts;
        self.repeated += answers.iter().filter(|it| it.repeated).count() as u64;
        if self.context.screen.is_json() {
            self.context.screen.json(&answer)?;
        } else {
            self.print_ids(&answers)?;
        }
        // Flush so that a reader of the ids learns immediately which messages are durable.
        self.context.screen.flush()?;
        let (put, queue) = (self.put, self.queue);
        self.context
            .screen
            .progress(|| format!("queue \"{queue}\": {} put", number_of(put, "message")));
        Ok(())
    }

    /// Records the last message of a batch if the batch is being forwarded to another queue
    /// manager. The command can then wait for that message to be sent.
    ///
    /// The first time, this also warns about the side effects of forwarding, such as new message
    /// ids.
    fn note_transit(&mut self, unit: &UnitAnswerJson) {
        let to = unit
            .transmitted
            .first()
            .filter(|_| !self.queue.contains('@'));
        let Some((to, last)) = to.zip(unit.puts.last()) else {
            return;
        };
        if self.in_transit.is_none() {
            self.context.screen.say(&format!(
                "warning: another queue manager stores \"{to}\", so --lines and --count send the \
                 messages through a channel. As a result, they use this queue manager's defaults \
                 (including default-expiry), get new ids on arrival, can be overtaken by single \
                 puts, and become dead letters if the destination stays full. To avoid this, \
                 connect to the queue manager that stores the queue"
            ));
            if !self.fields.has("oncue-expiry") {
                warn_of_default_expiry(self.context, self.queue);
            }
        }
        self.in_transit = to.rsplit_once('@').map(|(_, home)| InTransit {
            home: home.to_owned(),
            id: last.id.clone(),
        });
    }

    fn print_ids(&self, answers: &[PutAnswerJson]) -> Result<(), Failure> {
        for answer in answers {
            self.context.screen.text(&answer.id)?;
            if answer.repeated {
                self.context
                    .screen
                    .say("an earlier put with this idempotency key already created this message");
            }
        }
        Ok(())
    }

    /// Extends the error of a failed bulk put with details of which messages were already stored
    /// and how to resume.
    fn after(&self, mut failure: Failure, count: Option<u64>) -> Failure {
        let partial = Partial {
            stored: self.put,
            unconfirmed: self.unconfirmed,
            count,
            has_key: self.fields.key().is_some(),
        };
        // These lines come first, because a long list of details is truncated.
        failure.faults = [partial.details(&failure), failure.faults].concat();
        if self.put > 0 {
            let done = number_of(self.put, "message");
            failure.message = format!("after {done}: {}", failure.message);
        }
        failure
    }

    fn copies(&mut self, body: &[u8], count: u64) -> Result<(), Failure> {
        let by_bytes = (MAX_UNIT_BYTES / body.len().max(1)).max(1);
        let full = by_bytes.min(MAX_UNIT_MESSAGES) as u64;
        while self.put < count {
            let batch = full.min(count - self.put);
            let batch = usize::try_from(batch).expect("a unit's bound fits");
            self.batch(&vec![body.to_vec(); batch])?;
        }
        Ok(())
    }

    fn lines(&mut self, args: &PutArgs) -> Result<(), Failure> {
        let lines = Lines::read(open_lines(&args.source)?)?;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        let mut oldest = None;
        while let Some(arrived) = lines.next_lines(oldest)? {
            let is_input_idle = arrived.is_empty();
            for line in arrived {
                oldest.get_or_insert_with(Instant::now);
                bytes += line.len();
                batch.push(line);
                if bytes >= MAX_UNIT_BYTES || batch.len() >= MAX_UNIT_MESSAGES {
                    self.batch(&std::mem::take(&mut batch))?;
                    (bytes, oldest) = (0, None);
                }
            }
            if is_input_idle {
                self.batch(&std::mem::take(&mut batch))?;
                (bytes, oldest) = (0, None);
            }
        }
        self.batch(&batch)
    }

    /// Reports how many messages were put, whether or not the command failed.
    fn finish(&self, result: Result<(), Failure>, count: Option<u64>) -> Result<(), Failure> {
        self.interrupt.record(self.put, self.unconfirmed);
        result.map_err(|failure| self.after(failure, count))?;
        self.context.screen.end_progress();
        if let Some(in_transit) = &self.in_transit
            && self.fields.has("oncue-group")
        {
            in_transit.wait(self.context);
        }
        let (put, queue) = (summary(self.put, self.repeated), self.queue);
        self.context
            .screen
            .say(&format!("queue \"{queue}\": {put}"));
        Ok(())
    }
}

/// Describes the result of sending `sent` messages, of which `repeated` were duplicates.
fn summary(sent: u64, repeated: u64) -> String {
    let put = number_of(sent.saturating_sub(repeated), "message");
    match repeated {
        0 => format!("{put} put"),
        _ => format!("{put} put, {} skipped", number_of(repeated, "duplicate")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_body_of_control_characters_is_not_escaped() {
        assert!(as_text(&vec![0; MAX_UNIT_BYTES + 1]).is_none());
        assert!(as_text(&vec![b'x'; MAX_UNIT_BYTES + 1]).is_some());
        assert_eq!(as_text(&[0]), Some("\0"));
    }

    #[test]
    fn duplicates_are_not_reported_as_put() {
        assert_eq!(summary(2, 0), "2 messages put");
        assert_eq!(summary(3, 2), "1 message put, 2 duplicates skipped");
    }
}
