//! Parses exported dead letters for an import.

use oncue_core::amqp::Publication;
use oncue_core::channel::envelope::TARGET;
use oncue_core::definition::{Fault, Raw};
use oncue_core::message::{DeadLetter, DeadLetterReason, MessageId};
use oncue_core::message_limits::{MAX_RECORD_LOG, MAX_RECORD_NAME, MAX_RECORD_TEXT};
use oncue_core::outcome::Outcome;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{IdempotencyKey, PendingPut};
use oncue_manager::api::ExportedLetter;
use oncue_manager::contract::amqp::restore;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::put::faults as put_faults;
use utoipa::ToSchema;

use super::fields::{Faults, integer, join, known_fields, shown, text, word};
use super::message_fields::{PROPERTY_ROOM, set_body};
use super::{amqp_check, put};

/// The maximum number of dead letters in one import request.
const MAX_LETTERS: usize = 1_000;

/// The maximum length of the `label` field of an import request, in bytes. Repeating an import with
/// the same label creates no duplicates.
const MAX_LABEL: usize = 64;

/// The JSON fields of an exported message that a client can also set on a new message. An import
/// parses them with the same code as a put request.
const PUT_FIELDS: &[&str] = &[
    "correlation-id",
    "reply-to",
    "group",
    "group-sequence",
    "priority",
    "persistence",
    "content-type",
];

/// The JSON fields of an exported message that this module parses itself. The shared parser for put
/// requests handles those in [`PUT_FIELDS`].
const OWN_FIELDS: &[&str] = &[
    "id",
    "body",
    "body-base64",
    "properties",
    "amqp",
    "amqp-check",
    "put-time",
    "expires",
    "hop-count",
    "dead-letter",
];

/// The fields of an exported message that an import ignores, because this host assigns them.
const IGNORED: &[&str] = &[
    "queue",
    "state",
    "until",
    "backout-count",
    "interrupted-count",
    "put-by",
    "size",
    "lease",
    "last-error",
    "preview",
    "body-omitted",
];

const RECORD_FIELDS: &[&str] = &[
    "reason",
    "outcome",
    "queue",
    "process",
    "digest",
    "attempts",
    "detail",
    "backtrace",
    "log-tail",
    "task",
    "time",
    "expired",
    "resent",
    "first",
    "pending",
];

const FIRST_FAILURE_FIELDS: &[&str] = &[
    "reason", "outcome", "queue", "process", "attempts", "task", "pending",
];

const PENDING_FIELDS: &[&str] = &["due", "had-idempotency-key"];

/// A request to import exported dead letters.
#[derive(ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Import)]
#[expect(dead_code, reason = "only describes; the reader works on Raw")]
pub(crate) struct ImportSchema {
    /// The messages, in the JSON format that the host returns. Each needs `id`, `body` or
    /// `body-base64`, and a `dead-letter` with `reason` and `queue`.
    #[schema(value_type = Vec<Object>, max_items = 1_000)]
    messages: Vec<Raw>,
    /// A name for this import. A message that was already imported under the same label is skipped,
    /// so use a new label to import it again.
    #[schema(max_length = 64)]
    label: Option<String>,
}

/// Reads the fields of one JSON object by name, and records validation errors.
struct Reader<'a, 'f> {
    fields: Vec<(&'static str, &'a Raw)>,
    path: &'a str,
    faults: &'f mut Faults,
}

impl<'a, 'f> Reader<'a, 'f> {
    fn new(raw: &'a Raw, known: &[&'static str], path: &'a str, faults: &'f mut Faults) -> Self {
        Self {
            fields: known_fields(raw, known, path, faults),
            path,
            faults,
        }
    }

    fn optional<T>(
        &mut self,
        name: &str,
        read: impl FnOnce(&'a Raw) -> Result<T, String>,
    ) -> Option<T> {
        let (_, raw) = self.fields.iter().find(|(field, _)| *field == name)?;
        self.faults.keep(&join(self.path, name), read(raw))
    }

    fn required<T>(
        &mut self,
        name: &str,
        read: impl FnOnce(&'a Raw) -> Result<T, String>,
    ) -> Option<T> {
        if self.fields.iter().all(|(field, _)| *field != name) {
            self.missing(name);
        }
        self.optional(name, read)
    }

    fn missing(&mut self, name: &str) {
        let message = "is missing; only exported messages can be imported, so use the output of \
            \"oncue dlq export\"";
        self.faults.add(&join(self.path, name), message);
    }

    /// Reads a string field, keeping only its first `max` bytes.
    fn head(&mut self, name: &str, max: usize) -> Option<String> {
        let whole = self.optional(name, text)?;
        Some(whole[..whole.floor_char_boundary(max)].to_owned())
    }

    /// Reads a string field, keeping only its last `max` bytes.
    fn tail(&mut self, name: &str, max: usize) -> Option<String> {
        let whole = self.optional(name, text)?;
        let start = whole.ceil_char_boundary(whole.len().saturating_sub(max));
        Some(whole[start..].to_owned())
    }

    fn time(&mut self, name: &str) -> Option<Timestamp> {
        self.optional(name, |raw| integer(raw, 0, u64::MAX))
            .map(Timestamp)
    }
}

/// Parses the body of a request to import dead letters. Returns the messages and the client's label
/// for the import, which is used to skip messages that were already imported.
///
/// # Errors
/// Returns all validation errors, with paths such as `messages.3.priority`.
pub(crate) fn read(raw: &Raw) -> Result<(Vec<ExportedLetter>, String), Vec<Fault>> {
    let mut faults = Faults::default();
    let mut fields = Reader::new(raw, &["messages", "label"], "", &mut faults);
    let label = fields.optional("label", |raw| match text(raw)? {
        label if label.len() <= MAX_LABEL => Ok(label.to_owned()),
        _ => Err(format!("is too long; use at most {MAX_LABEL} bytes")),
    });
    let list = fields.required("messages", |raw| match raw {
        Raw::List(list) if list.len() <= MAX_LETTERS => Ok(list),
        _ => Err(format!(
            "is {value}; use a list of at most {MAX_LETTERS} messages",
            value = shown(raw)
        )),
    });
    let known = [OWN_FIELDS, PUT_FIELDS, IGNORED].concat();
    let (mut letters, mut room) = (Vec::new(), PROPERTY_ROOM);
    for (index, raw) in list.into_iter().flatten().enumerate() {
        let path = format!("messages.{index}");
        letters.extend(letter(
            Reader::new(raw, &known, &path, &mut faults),
            &mut room,
        ));
    }
    faults.finish((letters, label.unwrap_or_default()))
}

fn letter(mut fields: Reader<'_, '_>, room: &mut usize) -> Option<ExportedLetter> {
    let (mut options, mut body) = (PutOptions::default(), None);
    for name in PUT_FIELDS {
        fields.optional(name, |raw| put::set(&mut options, name, raw));
    }
    if let Some(raw) = fields.optional("properties", Ok) {
        let path = join(fields.path, "properties");
        put::set_properties(&mut options, raw, &path, room, fields.faults);
    }
    if let Some(publication) = fields.optional("amqp", publication) {
        let given = fields.fields.clone();
        let checked = fields.optional("amqp-check", |raw| {
            amqp_check::reconcile(&publication, &given, text(raw)?)
        });
        restore(&mut options, &checked.unwrap_or(publication));
    }
    if let Some(index) = options.properties.iter().position(|it| it.0 == TARGET) {
        // Removing only this property, as the fault for a put advises, would lose the destination.
        options.properties.remove(index);
        let problem = format!(
            "show that a channel could not send this message, so it cannot be imported; leave it \
             out, and put its body to the queue that {TARGET} names"
        );
        fields.faults.add(&join(fields.path, "properties"), problem);
    }
    for fault in put_faults(&options) {
        fields
            .faults
            .add(&join(fields.path, &fault.path.join(".")), fault.message);
    }
    for name in ["body", "body-base64"] {
        fields.optional(name, |raw| set_body(&mut body, name, raw));
    }
    if body.is_none() {
        fields.missing("body");
    }
    let id = fields.required("id", message_id);
    let raw = fields.required("dead-letter", Ok)?;
    let path = join(fields.path, "dead-letter");
    let record = record(Reader::new(raw, RECORD_FIELDS, &path, fields.faults));
    Some(ExportedLetter {
        options,
        put_time: fields.time("put-time"),
        expires: fields.time("expires"),
        hop_count: fields
            .optional("hop-count", |raw| integer(raw, 0, u8::MAX.into()))
            .unwrap_or(0),
        id: id?,
        body: body?,
        record: record?,
    })
}

fn publication(raw: &Raw) -> Result<Publication, String> {
    Publication::from_text(text(raw)?).map_err(|error| {
        format!(
            "is damaged: {error}; copy the field from the export again, or \
            remove the field"
        )
    })
}

fn message_id(raw: &Raw) -> Result<MessageId, String> {
    let id = text(raw)?.parse();
    id.map_err(|_error| format!("is {}; use 24 hexadecimal digits", shown(raw)))
}

/// Reads the field `first` of a dead-letter record.
fn first_failure(fields: &mut Reader<'_, '_>) -> Option<Box<DeadLetter>> {
    let raw = fields.optional("first", Ok)?;
    let path = join(fields.path, "first");
    let first = record(Reader::new(raw, FIRST_FAILURE_FIELDS, &path, fields.faults))?;
    Some(Box::new(DeadLetter {
        detail: "the error message of this failure was not exported".to_owned(),
        ..first
    }))
}

/// Reads the field `pending` of a dead-letter record.
fn pending(fields: &mut Reader<'_, '_>) -> Option<Box<PendingPut>> {
    let raw = fields.optional("pending", Ok)?;
    let path = join(fields.path, "pending");
    let mut fields = Reader::new(raw, PENDING_FIELDS, &path, fields.faults);
    let due = fields.time("due");
    let had_key = fields.optional("had-idempotency-key", super::fields::boolean) == Some(true);
    // An export contains no key. The manager removes this placeholder and reports the loss.
    let key = had_key.then(|| IdempotencyKey {
        key: String::new(),
        body_digest: None,
        until: Timestamp(0),
    });
    (due.is_some() || key.is_some()).then(|| Box::new(PendingPut { due, key }))
}

fn record(mut fields: Reader<'_, '_>) -> Option<DeadLetter> {
    use DeadLetterReason::{Backout, Consumer, Deferred, HopLimit, Rejected};
    let reasons = [
        Backout(Outcome::Trapped),
        Rejected,
        Consumer,
        Deferred,
        HopLimit,
        DeadLetterReason::Undeliverable,
        DeadLetterReason::InDoubt,
        DeadLetterReason::NotPermitted,
    ];
    let reason = match fields.required("reason", |raw| word(raw, reasons, |it| it.words().0)) {
        Some(Backout(_)) => fields
            .required("outcome", |raw| word(raw, Outcome::ALL, Outcome::as_str))
            .map(Backout),
        other => other,
    };
    let task = fields.optional("task", |raw| integer::<u64>(raw, 0, u64::MAX));
    Some(DeadLetter {
        process: fields.head("process", MAX_RECORD_NAME),
        digest: fields.head("digest", MAX_RECORD_NAME),
        attempts: fields
            .optional("attempts", |raw| integer(raw, 0, u32::MAX.into()))
            .unwrap_or(0),
        detail: fields.head("detail", MAX_RECORD_TEXT).unwrap_or_default(),
        backtrace: fields.head("backtrace", MAX_RECORD_TEXT),
        log_tail: fields.tail("log-tail", MAX_RECORD_LOG),
        task: task.map(|task| task.to_string()),
        // The manager clamps a future time to the time of the import.
        time: fields.time("time").unwrap_or(Timestamp(u64::MAX)),
        expired: fields.optional("expired", super::fields::boolean) == Some(true),
        resent: fields.optional("resent", super::fields::boolean) == Some(true),
        first: first_failure(&mut fields),
        pending: pending(&mut fields),
        queue: fields.required("queue", put::queue_name)?,
        reason: reason?,
    })
}
