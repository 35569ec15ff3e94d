//! The `put` command. A single message is sent with its fields as HTTP headers. Multiple messages
//! are sent in units of work, and each unit is durable by the time its ids are printed.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use oncue_api_types::client::{PutAnswerJson, UnitAnswerJson};
use oncue_core::definition::limits::MAX_MESSAGE_LENGTH;
use oncue_core::text::utf8_start;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::fields::FieldArgs;
use oncue_terminal::properties::add_property;
use oncue_terminal::render::text::to_base64;
use oncue_terminal::render::time::{format_number, number_of};
use serde_json::{Map, Value, json};

use super::Context;
use super::batch_limit::BatchLimit;
use crate::args::messages::{BodyArgs, PutArgs};
use crate::client::{Request, decode, decode_header, property_header};

/// The maximum number of messages that are put in one unit of work (transaction).
const MAX_UNIT_MESSAGES: usize = 500;

/// The size limit for one batch of puts. The batch is sent as soon as its bodies total this many
/// bytes.
const MAX_UNIT_BYTES: usize = 1 << 20;

/// If a message has more fields than this, all its properties are packed into one HTTP header,
/// because a host accepts at most 100 headers.
const MAX_HEADERS: usize = 80;

/// The name of the HTTP header that carries the idempotency key.
const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The prefix of HTTP headers that carry message properties.
const PROPERTY_PREFIX: &str = "oncue-property-";

pub(super) fn run(context: &Context, args: &PutArgs) -> Result<(), Failure> {
    let fields = Fields::new(&args.fields);
    let mut putter = Putter {
        context,
        queue: args.queue.as_str(),
        fields,
        put: 0,
        repeated: 0,
        batch_limit: BatchLimit::default(),
    };
    if args.lines {
        putter.lines(args)?;
        return putter.finish();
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
    putter.copies(&body, args.count)?;
    putter.finish()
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

/// Converts the command-line options that set message fields, such as `--priority`, to the JSON for
/// a single message.
pub(super) fn fields_json(args: &FieldArgs) -> Result<Map<String, Value>, Failure> {
    let fields = Fields::new(args);
    let mut json = fields.json(1)?;
    let keys = fields
        .0
        .into_iter()
        .filter(|(name, _)| name == IDEMPOTENCY_KEY);
    json.extend(keys.map(|(name, key)| (name, key.into())));
    Ok(json)
}

/// Adds the command-line options that set message fields to the request for a single message.
pub(super) fn with_fields(request: Request, args: &FieldArgs) -> Request {
    Fields::new(args).add_to(request)
}

/// A message's fields as HTTP headers, collected from the dedicated options and from `-H`.
struct Fields(Vec<(String, String)>);

impl Fields {
    fn new(args: &FieldArgs) -> Self {
        let text = |number: Option<u64>| number.map(|number| number.to_string());
        let own = [
            ("oncue-correlation-id", args.correlation_id.clone()),
            (
                "oncue-reply-to",
                args.reply_to.as_ref().map(ToString::to_string),
            ),
            ("oncue-group", args.group.clone()),
            (
                "oncue-group-sequence",
                text(args.group_sequence.map(u64::from)),
            ),
            ("oncue-priority", text(args.priority.map(u64::from))),
            ("oncue-persistence", args.persistence.clone()),
            ("oncue-expiry", args.expiry.clone()),
            ("oncue-delay", args.delay.clone()),
            (IDEMPOTENCY_KEY, args.idempotency_key.clone()),
            ("content-type", args.content_type.clone()),
        ];
        let own = own
            .into_iter()
            .filter_map(|(name, text)| Some((name.to_owned(), text?)));
        let properties = args.property.iter();
        let properties = properties.map(|(name, value)| (property_header(name), value.clone()));
        let given = args.header.iter().cloned();
        Self(given.chain(own).chain(properties).collect())
    }

    /// Returns the JSON fields for message `number` of a batch. The number is appended to the
    /// idempotency key. Otherwise all messages would share one key, and the host would drop all but
    /// the first as duplicates.
    fn json(&self, number: u64) -> Result<Map<String, Value>, Failure> {
        let mut json = Map::new();
        let mut properties: Map<String, Value> = Map::new();
        for (name, text) in &self.0 {
            if let Some(property) = name.strip_prefix(PROPERTY_PREFIX) {
                let name = decode_header(property.as_bytes());
                add_property(&mut properties, &name, text.clone());
            } else if name == IDEMPOTENCY_KEY {
                json.insert(name.clone(), format!("{text}-{number}").into());
            } else if name == "content-type" {
                json.insert(name.clone(), text.as_str().into());
            } else if let Some(field) = name.strip_prefix("oncue-") {
                json.insert(field.to_owned(), text.as_str().into());
            } else {
                let message = format!(
                    "header \"{name}\" cannot be used when several messages \
                     are put at once; omit the header, or put one message at a time"
                );
                return Err(Failure::new(Exit::Usage, message));
            }
        }
        if !properties.is_empty() {
            json.insert("properties".to_owned(), Value::Object(properties));
        }
        Ok(json)
    }
}

impl Fields {
    /// Adds the fields to the request for a single message.
    fn add_to(&self, mut request: Request) -> Request {
        let mut packed = Vec::new();
        for (name, text) in &self.0 {
            match name.strip_prefix(PROPERTY_PREFIX) {
                Some(property) if self.0.len() > MAX_HEADERS => {
                    packed.push((decode_header(property.as_bytes()), text.as_str()))
                }
                _ => request = request.header(name, text),
            }
        }
        if !packed.is_empty() {
            request = request.properties(&packed);
        }
        request
    }

    /// Returns the error text for a put of `count` messages whose outcome is unknown. Retrying is
    /// safe with an idempotency key, and may create duplicates without one.
    fn when_unknown(&self, queue: &str, count: u64) -> String {
        let (what, them) = match count {
            1 => ("the message was".to_owned(), "it"),
            count => (
                format!("these {} messages were", format_number(count)),
                "them",
            ),
        };
        let key = self.0.iter().find(|(name, _)| name == IDEMPOTENCY_KEY);
        let cure = match key {
            Some((_, key)) => format!(
                "repeat the same command within the queue's idempotency-window, so that the \
                 idempotency key \"{key}\" keeps {them} from being put twice"
            ),
            None if queue.contains('@') => {
                "a retry could create duplicates, so check the queue on the destination queue \
                 manager before you retry; use --idempotency-key to make retries safe"
                    .to_owned()
            }
            None => format!(
                "see \"oncue browse {queue}\" before you put {them} again; use --idempotency-key \
                 to make retries safe"
            ),
        };
        format!("it is unknown whether {what} put; {cure}")
    }
}

struct Putter<'a> {
    context: &'a Context,
    queue: &'a str,
    fields: Fields,
    put: u64,
    /// How many of those messages an earlier put had already created.
    repeated: u64,
    batch_limit: BatchLimit,
}

impl Putter<'_> {
    /// Puts a single message. The body is sent raw instead of inside JSON, so that it can be as
    /// large as the host allows.
    fn one(&mut self, body: Vec<u8>) -> Result<(), Failure> {
        let request = Request::post(&["queues", self.queue, "messages"])
            .body(body)
            .when_unknown(self.fields.when_unknown(self.queue, 1));
        let answer = self.context.client.ask(self.fields.add_to(request))?;
        self.put += 1;
        if self.context.screen.is_json() {
            return self.context.screen.json(&answer);
        }
        self.print_ids(&[decode(&answer)?])
    }

    /// Puts a batch as one unit of work, or as several if it exceeds the queue's `max-depth`.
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
            match std::str::from_utf8(body) {
                Ok(text) => put.insert("body".to_owned(), text.into()),
                Err(_) => put.insert("body-base64".to_owned(), to_base64(body).into()),
            };
            puts.push(Value::Object(put));
        }
        let count = puts.len() as u64;
        let request = Request::post(&["units"])
            .json(&json!({ "puts": puts }))
            .when_unknown(self.fields.when_unknown(self.queue, count));
        let answer = self
            .context
            .client
            .ask(request)
            .map_err(|failure| self.after(failure))?;
        self.put += count;
        let answers = decode::<UnitAnswerJson>(&answer)?.puts;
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

    /// Prefixes `failure` with the number of messages that were put before it occurred.
    fn after(&self, mut failure: Failure) -> Failure {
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

    fn finish(&self) -> Result<(), Failure> {
        self.context.screen.end_progress();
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

fn unreadable(path: &str, error: &io::Error) -> Failure {
    let exit = match error.kind() {
        io::ErrorKind::NotFound => Exit::NotFound,
        _ => Exit::Failed,
    };
    Failure::new(exit, format!("\"{path}\" cannot be read: {error}"))
}

fn open(path: &Path) -> Result<File, Failure> {
    File::open(path).map_err(|error| unreadable(&path.display().to_string(), &error))
}

/// Reads the message body from the argument, a file or stdin.
pub(super) fn read_body(source: &BodyArgs) -> Result<Vec<u8>, Failure> {
    match (source.body.as_deref(), source.file.as_deref()) {
        (Some(body), _) if body != "-" => Ok(body.as_bytes().to_vec()),
        (Some(_), _) => read_whole("stdin", io::stdin().lock()),
        (None, Some(path)) => read_whole(&path.display().to_string(), open(path)?),
        (None, None) => {
            let message = "no message body was given; pass it as an argument, use --file, or \
                 pass - to read stdin";
            Err(Failure::new(Exit::Usage, message))
        }
    }
}

fn read_whole(name: &str, reader: impl Read) -> Result<Vec<u8>, Failure> {
    let mut body = Vec::new();
    let read = reader.take(MAX_MESSAGE_LENGTH + 1).read_to_end(&mut body);
    read.map_err(|error| unreadable(name, &error))?;
    if body.len() as u64 > MAX_MESSAGE_LENGTH {
        return Err(too_long(name));
    }
    Ok(body)
}

fn too_long(name: &str) -> Failure {
    let message = format!("{name} exceeds the maximum body length of {MAX_MESSAGE_LENGTH} bytes");
    Failure::coded(oncue_core::code::Code::TooLarge, message)
}

fn open_lines(source: &BodyArgs) -> Result<File, Failure> {
    match (&source.body, &source.file) {
        (Some(body), _) if body != "-" => {
            let message = "--lines takes its lines from --file or stdin, not from an argument";
            Err(Failure::new(Exit::Usage, message))
        }
        (_, Some(path)) => open(path),
        (None, None) if io::stdin().is_terminal() => {
            let message = "--lines has no input; use --file, or pass - to read them from stdin";
            Err(Failure::new(Exit::Usage, message))
        }
        _ => {
            let stdin = io::stdin().as_fd().try_clone_to_owned();
            stdin.map(File::from).map_err(|error| unreadable("stdin", &error))
        }
    }
}

/// How long a line from a pipe waits for further lines to share its unit of work.
const LINGER: Duration = Duration::from_millis(200);

/// Lines that were read together, or the error that ended the input.
type Chunk = Result<Vec<Vec<u8>>, Failure>;

/// The input of `--lines`. A thread reads it, so that a wait for the next line can time out.
struct Lines {
    chunks: Receiver<Chunk>,
    /// Whether the input is a regular file, whose units of work must not depend on timing.
    is_file: bool,
}

impl Lines {
    fn read(input: File) -> Result<Self, Failure> {
        let is_file = input.metadata().is_ok_and(|it| it.is_file());
        let (sender, chunks) = mpsc::sync_channel(0);
        let reader = std::thread::Builder::new().spawn(move || {
            if let Err(failure) = send_lines(input, &sender) {
                let _ = sender.send(Err(failure));
            }
        });
        reader.map_err(|error| unreadable("the lines", &error))?;
        Ok(Self { chunks, is_file })
    }

    /// Returns the next lines, or `None` at the end of the input. `oldest` is the arrival time of
    /// the oldest line that has not been put. The list is empty if that line should wait no longer.
    fn next_lines(&self, oldest: Option<Instant>) -> Result<Option<Vec<Vec<u8>>>, Failure> {
        let Some(oldest) = oldest.filter(|_| !self.is_file) else {
            return self.chunks.recv().ok().transpose();
        };
        match self.chunks.recv_timeout(LINGER.saturating_sub(oldest.elapsed())) {
            Ok(chunk) => chunk.map(Some),
            Err(RecvTimeoutError::Timeout) => Ok(Some(Vec::new())),
            Err(RecvTimeoutError::Disconnected) => Ok(None),
        }
    }
}

/// Sends the lines of `input` until it ends or the receiver is dropped.
fn send_lines(input: File, sender: &SyncSender<Chunk>) -> Result<(), Failure> {
    let mut reader = BufReader::new(input);
    skip_byte_order_mark(&mut reader)?;
    let mut chunk = Vec::new();
    while let Some(line) = next_line(&mut reader)? {
        chunk.push(line);
        // Unless another non-empty line is buffered, the next read may block.
        let may_block = !reader.buffer().trim_ascii_start().contains(&b'\n');
        if may_block && sender.send(Ok(std::mem::take(&mut chunk))).is_err() {
            break;
        }
    }
    Ok(())
}

/// Skips a UTF-8 byte order mark, which belongs to the file and not to its first message.
fn skip_byte_order_mark(reader: &mut dyn BufRead) -> Result<(), Failure> {
    let start = reader
        .fill_buf()
        .map_err(|error| unreadable("the lines", &error))?;
    let mark = utf8_start(start).ok_or_else(|| {
        let message = "the input is in UTF-16, and message bodies are never converted; save the \
            input as UTF-8, or pipe it through \"iconv -f UTF-16 -t UTF-8\"";
        Failure::new(Exit::Usage, message)
    })?;
    reader.consume(mark);
    Ok(())
}

/// Reads the next non-empty line, without its line ending.
fn next_line(mut reader: &mut dyn BufRead) -> Result<Option<Vec<u8>>, Failure> {
    loop {
        let mut line = Vec::new();
        // Read past the maximum body length, so that an overlong line is detected.
        let read = (&mut reader)
            .take(MAX_MESSAGE_LENGTH + 2)
            .read_until(b'\n', &mut line);
        if read.map_err(|error| unreadable("the lines", &error))? == 0 {
            return Ok(None);
        }
        if line.ends_with(b"\n") {
            line.pop();
        }
        if line.ends_with(b"\r") {
            line.pop();
        }
        if line.len() as u64 > MAX_MESSAGE_LENGTH {
            return Err(too_long("a line"));
        }
        if !line.is_empty() {
            return Ok(Some(line));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_the_same_as_headers_and_as_json() {
        let args = FieldArgs {
            header: vec![("oncue-priority".to_owned(), "5".to_owned())],
            delay: Some("5s".to_owned()),
            idempotency_key: Some("k".to_owned()),
            property: [("Region", "eu"), ("b", "1"), ("b", "2")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .to_vec(),
            ..FieldArgs::default()
        };
        let fields = Fields::new(&args);
        let names: Vec<&str> = fields.0.iter().map(|(name, _)| name.as_str()).collect();
        let wanted = [
            "oncue-priority",
            "oncue-delay",
            "idempotency-key",
            "oncue-property-%52egion",
            "oncue-property-b",
            "oncue-property-b",
        ];
        assert_eq!(names, wanted);
        assert_eq!(
            Value::Object(fields.json(7).expect("fields")),
            json!({
                "priority": "5", "delay": "5s", "idempotency-key": "k-7",
                "properties": { "Region": "eu", "b": ["1", "2"] },
            })
        );
    }

    #[test]
    fn a_put_of_which_nothing_is_known_says_how_it_is_repeated() {
        let check = |key: Option<&str>, count, parts: &[&str]| {
            let args = FieldArgs {
                idempotency_key: key.map(str::to_owned),
                ..FieldArgs::default()
            };
            let text = Fields::new(&args).when_unknown("orders", count);
            for part in parts {
                assert!(text.contains(part), "{text}");
            }
        };
        check(
            None,
            1,
            &[
                "the message was put",
                "\"oncue browse orders\"",
                "--idempotency-key",
            ],
        );
        check(
            Some("k"),
            1,
            &["the message was put", "repeat the same command", "\"k\""],
        );
        check(
            Some("k"),
            500,
            &["these 500 messages were put", "keeps them"],
        );
    }

    #[test]
    fn a_header_that_json_cannot_say_is_for_one_message() {
        let args = FieldArgs {
            header: vec![("ce-id".to_owned(), "1".to_owned())],
            ..FieldArgs::default()
        };
        assert_eq!(
            Fields::new(&args).json(1).expect_err("refused").exit,
            Exit::Usage
        );
    }

    #[test]
    fn lines_are_read_without_their_ends_and_empty_ones_are_passed_over() {
        let mut reader = io::Cursor::new(b"one\r\n\n two \n\r\n\xff\nlast".to_vec());
        let mut lines = Vec::new();
        while let Some(line) = next_line(&mut reader).expect("read") {
            lines.push(line);
        }
        assert_eq!(lines, [&b"one"[..], b" two ", b"\xff", b"last"]);
    }

    #[test]
    fn lines_of_an_open_pipe_do_not_wait_for_more() {
        let (reader, mut writer) = io::pipe().expect("a pipe");
        let lines = Lines::read(std::os::fd::OwnedFd::from(reader).into()).expect("a thread");
        let next = |oldest| lines.next_lines(oldest).expect("read");
        io::Write::write_all(&mut writer, b"one\n\ntw").expect("written");
        assert_eq!(next(None), Some(vec![b"one".to_vec()]));
        assert_eq!(next(Some(Instant::now())), Some(Vec::new()));
        io::Write::write_all(&mut writer, b"o\n").expect("written");
        drop(writer);
        assert_eq!(next(None), Some(vec![b"two".to_vec()]));
        assert_eq!(next(None), None);
    }

    #[test]
    fn duplicates_are_not_reported_as_put() {
        assert_eq!(summary(2, 0), "2 messages put");
        assert_eq!(summary(3, 2), "1 message put, 2 duplicates skipped");
    }
}
