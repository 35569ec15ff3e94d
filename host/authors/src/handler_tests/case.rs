//! Reads and writes golden test cases. A case is a folder with the handler's input in `input.json`
//! and the expected results in `expected.json`. All problems in a case are reported together.
//!
//! `expected.json` contains nothing that varies between runs. Message ids are written as
//! placeholders such as `{{message 1}}` and `{{put 1}}`, and times and costs are omitted.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use oncue_core::definition::{Raw, nearest};
use oncue_core::names::QueueName;
use oncue_core::printable::escape_json;
use oncue_core::text::decode;
use oncue_terminal::exit::{Exit, Failure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::body::{ExpectedBody, InputBody, whole_file};
use super::fault_kind::FaultKind;
use super::numbers::first_rounded;
use super::responses::{RESPONSES, Responses};

/// The name of the file that holds a test case's input.
pub(crate) const INPUT: &str = "input.json";

/// The name of the file that holds a test case's expected results.
pub(crate) const EXPECTED: &str = "expected.json";

/// The files that `oncue task export` adds to a test case. Neither holds recorded responses.
const EXPORTED: [&str; 2] = ["failure.json", "recording.json"];

/// The maximum size of `input.json` or `expected.json`, in bytes.
const MAX_FILE: u64 = 64 << 20;

/// The maximum number of test cases that are collected from a folder.
const MAX_CASES: usize = 10_000;

/// The maximum depth of subfolders that are searched for test cases.
const MAX_DEPTH: usize = 8;

/// The maximum number of input messages in one test case.
const MAX_MESSAGES: usize = 1_000;

/// The contents of `input.json`: the messages, state and configuration that a handler starts with.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(super) struct Input {
    /// The queue that triggers the handler. Defaults to the first listed queue whose trigger is not
    /// `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) queue: Option<QueueName>,
    /// The trigger type (`first`, `every` or `depth`) or a table of queue attributes. Defaults to
    /// the manifest's settings.
    #[serde(skip_serializing_if = "is_null")]
    pub(super) trigger: Raw,
    /// The input messages, which are put in one unit of work.
    pub(super) messages: Vec<CaseMessage>,
    /// The plugin's key-value state before the run.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) state: BTreeMap<String, InputBody>,
    /// Values that override the manifest's `[process.config]`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) config: BTreeMap<String, String>,
    /// The replies to the handler's requests, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) replies: Vec<Reply>,
    /// The kinds of fault that may be injected into this case. `None` allows all kinds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) faults: Option<Vec<FaultKind>>,
}

fn is_null(raw: &Raw) -> bool {
    *raw == Raw::Null
}

/// An input message of a test case.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(super) struct CaseMessage {
    #[serde(flatten)]
    pub(super) body: InputBody,
    /// The queue to put this message on. It defaults to the queue that triggers the handler. Set it
    /// to test a handler that reads from several queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) queue: Option<QueueName>,
    /// The message's header fields.
    #[serde(flatten)]
    pub(super) fields: Fields,
}

/// A prepared reply to a request that the handler makes during a test.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Reply {
    /// The queue to which the handler sends the request.
    pub(super) queue: QueueName,
    #[serde(flatten)]
    pub(super) body: InputBody,
    /// The media type of the reply's body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) content_type: Option<String>,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(super) properties: Map<String, Value>,
}

/// The header fields that a sender can set on a message. Unset fields take the queue's defaults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(super) struct Fields {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) correlation_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reply_to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) group_sequence: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) priority: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) content_type: Option<String>,
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub(super) properties: Map<String, Value>,
    /// The time before the message can be delivered, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) delay: Option<u64>,
    /// The time until the message expires, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expiry: Option<u64>,
}

/// The contents of `expected.json`: the results that a test case must produce.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(super) struct Expected {
    /// The outcome of each input message, in the order of the input.
    pub(super) messages: Vec<ExpectedMessage>,
    /// The messages that the handler puts, in order.
    pub(super) puts: Vec<ExpectedPut>,
    /// The messages that the handler puts to its own queue and then fails to process.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) failed_follow_ups: Vec<FailedFollowUp>,
    /// The requests that the handler makes, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) requests: Vec<ExpectedPut>,
    /// The plugin's complete key-value state after the run.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) state: BTreeMap<String, ExpectedBody>,
    /// The handler calls that the test expects to be denied for lack of a grant, such as `put
    /// invoices`. With this list, any other denied call fails the test. Without it, a denied call
    /// only causes a warning.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) refused: Option<Vec<String>>,
}

/// The expected outcome of one input message.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ExpectedMessage {
    /// The name of the outcome, such as `committed`, `rejected` or `retry`.
    pub(super) outcome: String,
    /// The failure reason that the handler gives. It is not compared if it is `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reason: Option<String>,
}

/// The expected failure of a message that the handler puts to its own queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct FailedFollowUp {
    /// The position of the message in `puts`, starting at 1.
    pub(super) put: usize,
    #[serde(flatten)]
    pub(super) end: ExpectedMessage,
}

/// A message that the handler is expected to put.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ExpectedPut {
    pub(super) queue: String,
    #[serde(flatten)]
    pub(super) body: ExpectedBody,
    /// The expected header fields of the message.
    #[serde(flatten, default)]
    pub(super) fields: Fields,
}

impl Expected {
    /// Normalises a test's actual results so that they can be compared with the expected results
    /// `wanted`. Each body is parsed as JSON if the expected body is JSON. The `refused` list is
    /// checked elsewhere, so it is copied from `wanted`.
    pub(super) fn like(mut self, wanted: &Self) -> Self {
        self.refused.clone_from(&wanted.refused);
        let lists = [
            (&mut self.puts, &wanted.puts),
            (&mut self.requests, &wanted.requests),
        ];
        for (got, wanted) in lists {
            for (got, wanted) in got.iter_mut().zip(wanted) {
                got.body = std::mem::take(&mut got.body).like(&wanted.body);
            }
        }
        for (key, got) in &mut self.state {
            if let Some(wanted) = wanted.state.get(key) {
                *got = std::mem::take(got).like(wanted);
            }
        }
        self
    }
}

#[derive(Clone, Debug)]
pub(super) struct Case {
    /// The name shown in reports: the case's folder, relative to the folder that was searched.
    pub(super) name: String,
    pub(super) folder: PathBuf,
    /// The contents of the case's `input.json`.
    pub(super) input: Input,
    /// The contents of the case's `expected.json`, or `None` if that file does not exist yet.
    pub(super) expected: Option<Expected>,
    /// The contents of the case's `responses.json`, if it has one.
    pub(super) responses: Option<Responses>,
}

impl Case {
    /// Reads and validates the test case in `folder`.
    fn read(folder: &Path, name: String) -> Result<Self, Vec<String>> {
        let input: Input = read(&folder.join(INPUT))?;
        let expected = read_optional(&folder.join(EXPECTED))?;
        let responses = read_optional(&folder.join(RESPONSES))?;
        if input.messages.is_empty() || input.messages.len() > MAX_MESSAGES {
            return Err(vec![format!(
                "\"{}\" has {} messages; a test case must have 1 to {MAX_MESSAGES}",
                folder.join(INPUT).display(),
                input.messages.len()
            )]);
        }
        Ok(Self {
            name,
            folder: folder.to_path_buf(),
            input,
            expected,
            responses,
        })
    }

    /// Returns the handler calls that this test case expects to be denied, or `None` if
    /// `expected.json` has no such list.
    pub(super) fn refused(&self) -> Option<&[String]> {
        self.expected.as_ref()?.refused.as_deref()
    }

    /// Returns the names of the unused files in the case's folder that may be a misnamed
    /// `responses.json`. Returns none if the case has that file.
    pub(super) fn unknown_files(&self) -> Vec<String> {
        let (None, Ok(entries)) = (&self.responses, fs::read_dir(&self.folder)) else {
            return Vec::new();
        };
        let bodies = self.input.messages.iter().map(|message| &message.body);
        let bodies = bodies
            .chain(self.input.state.values())
            .chain(self.input.replies.iter().map(|reply| &reply.body));
        let mut used: Vec<PathBuf> = bodies
            .filter_map(|body| Some(self.folder.join(body.file.as_ref()?)))
            .chain([INPUT, EXPECTED].map(|name| self.folder.join(name)))
            .collect();
        // Only in an exported case, because `recording.json` is also a likely wrong name.
        if self.folder.join(EXPORTED[0]).is_file() {
            used.extend(EXPORTED.map(|name| self.folder.join(name)));
        }
        let mut names = Vec::new();
        for entry in entries.flatten() {
            let (path, name) = (entry.path(), entry.file_name());
            let name = name.to_string_lossy();
            let is_json = path.extension().is_some_and(|it| it == "json");
            let is_suspect = is_json || nearest(&name, [RESPONSES]).is_some();
            if is_suspect && path.is_file() && !used.contains(&path) {
                names.push(name.into_owned());
            }
        }
        names.sort();
        names
    }

    /// Saves `expected` as the case's `expected.json`.
    pub(super) fn bless(&self, expected: &Expected) -> Result<(), Failure> {
        write(&self.folder.join(EXPECTED), expected)
    }
}

/// Writes a new test case to `folder`, creating the folder if needed.
pub(super) fn write_case(folder: &Path, input: &Input, expected: &Expected) -> Result<(), Failure> {
    fs::create_dir_all(folder).map_err(|error| unwritable(folder, &error))?;
    write(&folder.join(INPUT), input)?;
    write(&folder.join(EXPECTED), expected)
}

/// Saves the responses of the test case in `folder`. A case that has made no request and has no
/// recording gets none.
pub(super) fn write_responses(folder: &Path, responses: &Responses) -> Result<(), Failure> {
    let path = folder.join(RESPONSES);
    if *responses == Responses::default() && !path.exists() {
        return Ok(());
    }
    write(&path, responses)
}

fn write(path: &Path, value: &impl Serialize) -> Result<(), Failure> {
    let mut text = serde_json::to_string_pretty(value).expect("a case can be written as JSON");
    text.push('\n');
    fs::write(path, escape_json(&text).as_bytes()).map_err(|error| unwritable(path, &error))
}

fn unwritable(path: &Path, error: &std::io::Error) -> Failure {
    let message = format!("\"{}\" cannot be written: {error}", path.display());
    Failure::new(Exit::Failed, message)
}

/// Reads the test cases under `folder`. A test case is a folder that contains an `input.json`, and
/// may be `folder` itself.
///
/// # Errors
/// Fails if there is no case or if any case is invalid. The error lists all problems of all cases.
pub(super) fn find(folder: &Path) -> Result<Vec<Case>, Failure> {
    let shown = folder.display();
    if !folder.is_dir() {
        let message = format!("\"{shown}\" is not a folder; name a folder that contains {INPUT}");
        return Err(Failure::new(Exit::NotFound, message));
    }
    let mut found = Vec::new();
    gather(folder, folder, MAX_DEPTH, false, &mut found).map_err(|error| {
        let message = format!("\"{shown}\" cannot be read: {error}");
        Failure::new(Exit::Failed, message)
    })?;
    if found.is_empty() {
        let message =
            format!("\"{shown}\" has no test case; create a subfolder that contains {INPUT}");
        return Err(Failure::new(Exit::NotFound, message));
    }
    if found.len() > MAX_CASES {
        let message =
            format!("\"{shown}\" has more than {MAX_CASES} test cases; test each subfolder alone");
        return Err(Failure::new(Exit::Usage, message));
    }
    found.sort();
    let (mut cases, mut faults) = (Vec::new(), Vec::new());
    for (name, folder) in found {
        match Case::read(&folder, name) {
            Ok(case) => cases.push(case),
            Err(more) => faults.extend(more),
        }
    }
    if faults.is_empty() {
        return Ok(cases);
    }
    let message = format!("the cases of \"{shown}\" are invalid:");
    Err(Failure::new(Exit::Usage, message).with_faults(faults))
}

/// Returns whether `folder` holds a test case. Either file is enough, because a case with a
/// misnamed input file must be reported instead of skipped.
pub(super) fn is_case(folder: &Path) -> bool {
    folder.join(INPUT).is_file() || folder.join(EXPECTED).is_file()
}

/// Returns whether a folder inside a test case holds another case. The rule is stricter than
/// [`is_case`], because the outer case may keep a message body there under either file name.
fn is_nested_case(folder: &Path) -> bool {
    let input = folder.join(INPUT);
    let has_expected = folder.join(EXPECTED).is_file();
    match input.is_file() {
        true => has_expected || has_messages(&input),
        false => has_expected && has_misnamed_input(folder),
    }
}

/// Returns whether `folder` has a file with the contents of a case's input and a similar name.
fn has_misnamed_input(folder: &Path) -> bool {
    let mut entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.any(|entry| {
        let (path, name) = (entry.path(), entry.file_name());
        let is_similar = nearest(&name.to_string_lossy(), [INPUT]).is_some();
        is_similar && path.is_file() && has_messages(&path)
    })
}

/// Returns whether the file at `path` is a JSON object with a list of `messages`.
fn has_messages(path: &Path) -> bool {
    let parse = || -> Option<Value> {
        let bytes = whole_file(path, MAX_FILE).ok()?;
        let text = decode(&bytes).ok()?;
        serde_json::from_str(&text).ok()
    };
    parse().is_some_and(|value| value["messages"].is_array())
}

fn gather(
    top: &Path,
    folder: &Path,
    depth: usize,
    is_nested: bool,
    found: &mut Vec<(String, PathBuf)>,
) -> std::io::Result<()> {
    let has_case = match is_nested {
        true => is_nested_case(folder),
        false => is_case(folder) || has_misnamed_input(folder),
    };
    if has_case {
        let below = folder.strip_prefix(top).unwrap_or(folder);
        let name = match below.as_os_str().is_empty() {
            true => folder
                .canonicalize()?
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned(),
            false => below.display().to_string(),
        };
        found.push((name, folder.to_path_buf()));
    }
    if depth == 0 {
        return Ok(());
    }
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if found.len() <= MAX_CASES && entry.path().is_dir() {
            gather(top, &entry.path(), depth - 1, is_nested || has_case, found)?;
        }
    }
    Ok(())
}

fn read_optional<T: DeserializeOwned + Serialize>(path: &Path) -> Result<Option<T>, Vec<String>> {
    path.is_file().then(|| read(path)).transpose()
}

/// Parses one JSON file of a test case, and rejects unknown fields.
fn read<T: DeserializeOwned + Serialize>(path: &Path) -> Result<T, Vec<String>> {
    let shown = path.display();
    let fault = |text: String| vec![format!("\"{shown}\" {text}")];
    let bytes = whole_file(path, MAX_FILE);
    let bytes = bytes.map_err(|error| fault(format!("cannot be read: {error}")))?;
    let text = decode(&bytes).map_err(|error| fault(format!("cannot be read: {error}")))?;
    let value: Value =
        serde_json::from_str(&text).map_err(|error| fault(format!("is not JSON: {error}")))?;
    if let Some(number) = first_rounded(&text) {
        return Err(fault(format!(
            "has the number {number}, which would be rounded; give its body as \"text\" instead"
        )));
    }
    let read: T = serde_json::from_value(value.clone())
        .map_err(|error| fault(format!("is not a valid test case file: {error}")))?;
    let again = serde_json::to_value(&read).expect("what was read can be written");
    let mut unknown = Vec::new();
    unknown_names("", &value, &again, &mut unknown);
    if unknown.is_empty() {
        return Ok(read);
    }
    let told = |name: &String| format!("\"{shown}\": \"{name}\" is not a known field; remove it");
    Err(unknown.iter().map(told).collect())
}

/// Finds the JSON fields that deserialization ignored, and adds their paths to `unknown`. It
/// compares the original JSON (`given`) with the result of parsing and re-serializing it (`known`).
/// A non-empty field that appears only in `given` was ignored.
fn unknown_names(path: &str, given: &Value, known: &Value, unknown: &mut Vec<String>) {
    match (given, known) {
        (Value::Object(given), Value::Object(known)) => {
            for (name, value) in given {
                let path = join(path, name);
                match known.get(name) {
                    Some(known) => unknown_names(&path, value, known, unknown),
                    None if is_empty_value(value) => {}
                    None => unknown.push(path),
                }
            }
        }
        (Value::Array(given), Value::Array(known)) => {
            for (index, (given, known)) in given.iter().zip(known).enumerate() {
                unknown_names(&format!("{path}[{index}]"), given, known, unknown);
            }
        }
        _ => {}
    }
}

/// Appends a field name to a dotted path.
pub(super) fn join(path: &str, name: &str) -> String {
    if path.is_empty() {
        name.to_owned()
    } else {
        format!("{path}.{name}")
    }
}

fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
#[path = "case_tests.rs"]
mod tests;
