//! Matches a handler's requests with recorded exchanges.
//!
//! A request takes the first unused exchange with an equal request. Different requests may
//! therefore come in any order, and equal ones get their responses in the recorded order.

use oncue_core::message::MessageId;
use oncue_terminal::render::text::cut_line;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};

use super::RESPONSES;

/// Matches any text in a recorded request, or any value if it is the whole value.
const ANY: &str = "{{any}}";

/// Matches one word in a recorded request, and so cannot hide an added field.
const WORD: &str = "{{word}}";

/// The key under which a JSON parameter of an SQL statement stores its text.
const JSON: &str = "json";

/// The maximum size of the HTTP or the SQL exchanges of one case, in bytes of compact JSON.
const MAX_BYTES: usize = 8 << 20;

/// The maximum number of lines that describe the problems of one run.
const MAX_PROBLEMS: usize = 12;

/// The length in characters to which a request is truncated in a report.
const MAX_SHOWN: usize = 400;

/// How a run treats the requests of one protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Requests go to real servers.
    Live,
    /// Requests go to real servers, and replace the recording.
    Record,
    /// Each request must match one recorded exchange.
    Play,
    /// Like `Play`, but whatever differs in a body or parameter is replaced by a wildcard.
    Loosen,
    /// Like `Play`, but an exchange may be used again, because an injected fault repeats work.
    Repeat,
}

/// A request with its response.
pub(super) trait Exchange: Clone + Serialize {
    /// Says how to record an exchange of this kind.
    const HOW_TO_RECORD: &'static str;

    /// Returns the method and URL, or the database and statement.
    fn head(&self) -> String;

    /// Returns the request's body or parameters.
    fn arguments(&self) -> &[Value];

    fn arguments_mut(&mut self) -> &mut [Value];

    /// Returns whether a run may leave this exchange unused.
    fn is_optional(&self) -> bool {
        false
    }
}

#[derive(Debug)]
struct Entry<E> {
    exchange: E,
    is_used: bool,
    /// The message whose attempt used or recorded the exchange.
    message: Option<MessageId>,
    /// The number that [`Tape::record`] returned, or 0 for an exchange from the file.
    number: usize,
}

#[derive(Debug)]
struct State<E> {
    entries: Vec<Entry<E>>,
    /// The message being handled. A trigger-style handler has none.
    message: Option<MessageId>,
    recorded_bytes: usize,
    last_number: usize,
    problems: Vec<String>,
    /// A warning for each request in which this run has put a placeholder.
    loosened: Vec<String>,
}

impl<E: Exchange> State<E> {
    /// Counts an exchange against the size limit. Returns whether it fits, and reports it if not.
    fn admit(&mut self, exchange: &E) -> bool {
        self.recorded_bytes = self.recorded_bytes.saturating_add(json_size(exchange));
        let fits = self.recorded_bytes <= MAX_BYTES;
        if !fits {
            self.report(format!(
                "the recorded responses exceed the limit of {MAX_BYTES} bytes at the request \
                 {request}; record a smaller case",
                request = cut_line(&exchange.head(), MAX_SHOWN)
            ));
        }
        fits
    }

    fn report(&mut self, problem: String) {
        if self.problems.len() < MAX_PROBLEMS {
            self.problems.push(problem);
        }
    }
}

/// The exchanges of one protocol during one run.
#[derive(Debug)]
pub(super) struct Tape<E> {
    pub(super) mode: Mode,
    state: Mutex<State<E>>,
}

impl<E: Exchange> Tape<E> {
    pub(super) fn new(mode: Mode, recorded: Vec<E>) -> Self {
        let kept = recorded.into_iter().filter(|_| mode != Mode::Record);
        let entries = kept.map(|exchange| Entry {
            exchange,
            is_used: false,
            message: None,
            number: 0,
        });
        let state = Mutex::new(State {
            entries: entries.collect(),
            message: None,
            recorded_bytes: 0,
            last_number: 0,
            problems: Vec::new(),
            loosened: Vec::new(),
        });
        Self { mode, state }
    }

    /// Returns whether requests go to real servers.
    pub(super) fn is_live(&self) -> bool {
        matches!(self.mode, Mode::Live | Mode::Record)
    }

    /// Forgets any earlier attempt at a message, so that a retry gets the same responses.
    pub(super) fn begin_attempt(&self, message: MessageId) {
        let mut state = self.state.lock();
        state.message = Some(message);
        if self.mode == Mode::Record {
            state.entries.retain(|entry| entry.message != Some(message));
        }
        for entry in &mut state.entries {
            entry.is_used &= entry.message != Some(message);
        }
    }

    /// Appends an exchange, and returns the number by which [`Self::replace`] finds it.
    pub(super) fn record(&self, exchange: E) -> usize {
        let mut state = self.state.lock();
        state.last_number += 1;
        let (message, number) = (state.message, state.last_number);
        if state.admit(&exchange) {
            state.entries.push(Entry {
                exchange,
                is_used: true,
                message,
                number,
            });
        }
        number
    }

    /// Replaces a recorded exchange, unless a later attempt at its message has removed it.
    pub(super) fn replace(&self, number: usize, exchange: E) {
        let mut state = self.state.lock();
        let Some(index) = state.entries.iter().rposition(|it| it.number == number) else {
            return;
        };
        let freed = json_size(&state.entries[index].exchange);
        state.recorded_bytes = state.recorded_bytes.saturating_sub(freed);
        if state.admit(&exchange) {
            state.entries[index].exchange = exchange;
        }
    }

    /// Returns whether an exchange that may still be used matches `request`.
    pub(super) fn can_play(&self, request: &E) -> bool {
        let head = request.head();
        self.state.lock().entries.iter().any(|entry| {
            (!entry.is_used || self.mode == Mode::Repeat)
                && matches_text(&entry.exchange.head(), &head)
                && matches_all(entry.exchange.arguments(), request.arguments())
        })
    }

    /// Returns the recorded exchange for `request`, or reports that there is none.
    pub(super) fn play(&self, request: &E) -> Option<E> {
        let head = request.head();
        let same_head = |entry: &Entry<E>| matches_text(&entry.exchange.head(), &head);
        let same = |entry: &Entry<E>| {
            same_head(entry) && matches_all(entry.exchange.arguments(), request.arguments())
        };
        let mut state = self.state.lock();
        let (message, entries) = (state.message, &mut state.entries);
        let similar = entries.iter().position(|it| !it.is_used && same_head(it));
        let exact = entries.iter().position(|it| !it.is_used && same(it));
        let found = exact.or_else(|| match self.mode {
            Mode::Loosen => similar,
            Mode::Repeat => entries.iter().rposition(same),
            Mode::Live | Mode::Record | Mode::Play => None,
        });
        if let Some(index) = found {
            let entry = &mut entries[index];
            (entry.is_used, entry.message) = (true, message);
            let warning = loosen_arguments(&mut entry.exchange, request);
            let exchange = entry.exchange.clone();
            state.loosened.extend(warning);
            return Some(exchange);
        }
        let nearest = similar.or_else(|| entries.iter().position(|it| !it.is_used));
        let nearest = nearest.map(|index| describe(&entries[index].exchange));
        drop(state);
        let nearest = nearest.as_deref().unwrap_or("(nothing more)");
        self.report(format!("{RESPONSES} has no response for this request"));
        self.report(format!("  recorded  {nearest}"));
        self.report(format!("  got       {}", describe(request)));
        self.report(self.advice());
        None
    }

    /// Says what to do about a request that has no recorded response.
    fn advice(&self) -> String {
        // This mode checks a new recording, so recording again would fail in the same way.
        if self.mode == Mode::Loosen {
            return format!(
                "  the handler made different requests in two runs; save the case with oncue run \
                 --save, and write {ANY} in {RESPONSES} for the parts that vary"
            );
        }
        format!(
            "  if the request is correct, record its response with {command}; use {ANY} as a \
             wildcard for parts that vary",
            command = E::HOW_TO_RECORD
        )
    }

    pub(super) fn report(&self, problem: String) {
        self.state.lock().report(problem);
    }

    pub(super) fn problems(&self) -> Vec<String> {
        self.state.lock().problems.clone()
    }

    /// Describes the recorded values that this run has replaced with placeholders.
    pub(super) fn loosened(&self) -> Vec<String> {
        let all = &self.state.lock().loosened;
        let more = all.len().saturating_sub(MAX_PROBLEMS);
        let rest = (more > 0).then(|| format!("further requests with placeholders: {more}"));
        all.iter().take(MAX_PROBLEMS).cloned().chain(rest).collect()
    }

    /// Describes the recorded requests that the handler did not make.
    pub(super) fn unused(&self) -> Vec<String> {
        let state = self.state.lock();
        let entries = state.entries.iter();
        let unused = entries.filter(|entry| !entry.is_used && !entry.exchange.is_optional());
        let lines = unused.filter(|_| !self.is_live()).map(|entry| {
            let request = describe(&entry.exchange);
            format!("{RESPONSES} lists a request that the handler did not make: {request}")
        });
        lines.take(MAX_PROBLEMS).collect()
    }

    pub(super) fn exchanges(&self) -> Vec<E> {
        let state = self.state.lock();
        state.entries.iter().map(|it| it.exchange.clone()).collect()
    }
}

fn json_size(exchange: &impl Exchange) -> usize {
    serde_json::to_vec(exchange).map_or(0, |json| json.len())
}

fn describe(exchange: &impl Exchange) -> String {
    let head = cut_line(&exchange.head(), MAX_SHOWN);
    match exchange.arguments() {
        [] | [Value::Null] => head,
        arguments => {
            let arguments = Value::from(arguments.to_vec()).to_string();
            format!("{head} with {}", cut_line(&arguments, MAX_SHOWN))
        }
    }
}

/// Makes `recorded` match `request`. Returns a warning if that takes a placeholder, because one can
/// also cover constant data, such as the amount in an encrypted body.
fn loosen_arguments<E: Exchange>(recorded: &mut E, request: &E) -> Option<String> {
    if matches_all(recorded.arguments(), request.arguments()) {
        return None;
    }
    for (old, new) in recorded.arguments_mut().iter_mut().zip(request.arguments()) {
        *old = loosen(old, new);
    }
    Some(format!(
        "a request differed between two runs, so {RESPONSES} has placeholders for parts that the \
         test will not check; make sure that they hide nothing important: {pattern}",
        pattern = describe(recorded)
    ))
}

/// Returns a pattern that matches both values. Only the words that differ become wildcards, so that
/// an amount beside a random id is still checked.
fn loosen(recorded: &Value, actual: &Value) -> Value {
    match (recorded, actual) {
        _ if matches(recorded, actual) => recorded.clone(),
        (Value::String(old), Value::String(new)) => loosen_text(old, new).into(),
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            old.iter().zip(new).map(|(a, b)| loosen(a, b)).collect()
        }
        // Other typed values vary as a whole. Even the padding of Base64 may differ in a later run.
        _ => match (recorded.get(JSON), actual.get(JSON)) {
            (Some(old), Some(new)) => json!({JSON: loosen(old, new)}),
            _ => ANY.into(),
        },
    }
}

fn loosen_text(recorded: &str, actual: &str) -> String {
    let (old, new) = (words(recorded), words(actual));
    let pairs = || old.iter().zip(&new);
    if old.len() == new.len() && !recorded.contains(ANY) && !recorded.contains(WORD) {
        let is_whole = old.len() == 1;
        let kept = pairs().map(|(old, new)| match old == new {
            true => *old,
            false if !is_whole && old.starts_with(in_word) && new.starts_with(in_word) => WORD,
            false => ANY,
        });
        return kept.collect();
    }
    let head = pairs().take_while(|(old, new)| old == new).count();
    let from_end = old[head..].iter().rev().zip(new[head..].iter().rev());
    let tail = from_end.take_while(|(old, new)| old == new).count();
    [&old[..head], &[ANY], &old[old.len() - tail..]]
        .concat()
        .concat()
}

fn in_word(character: char) -> bool {
    character.is_alphanumeric() || "-_.:+/%".contains(character)
}

/// Splits text into words and the punctuation between them. An id, a timestamp or a Base64 value is
/// one word.
fn words(text: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let end = rest.find(|it| in_word(it) != in_word(first));
        let (word, after) = rest.split_at(end.unwrap_or(rest.len()));
        words.push(word);
        rest = after;
    }
    words
}

fn matches_all(recorded: &[Value], actual: &[Value]) -> bool {
    recorded.len() == actual.len() && recorded.iter().zip(actual).all(|(a, b)| matches(a, b))
}

fn matches(recorded: &Value, actual: &Value) -> bool {
    match (recorded, actual) {
        (Value::String(pattern), Value::String(text)) => matches_text(pattern, text),
        (Value::String(pattern), _) => pattern == ANY,
        (Value::Array(patterns), Value::Array(items)) => matches_all(patterns, items),
        _ => match (recorded.get(JSON), actual.get(JSON)) {
            (Some(pattern), Some(text)) => matches(pattern, text),
            _ => recorded == actual,
        },
    }
}

fn matches_text(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once(ANY) else {
        return strip_pattern(pattern, text) == Some("");
    };
    let (middle, last) = rest.rsplit_once(ANY).unwrap_or(("", rest));
    let mut left = strip_pattern(first, text);
    for part in middle.split(ANY) {
        left = left.and_then(|text| suffixes(text).find_map(|it| strip_pattern(part, it)));
    }
    left.is_some_and(|text| suffixes(text).any(|it| strip_pattern(last, it) == Some("")))
}

fn suffixes(text: &str) -> impl Iterator<Item = &str> {
    (0..=text.len()).filter_map(|start| text.get(start..))
}

/// Removes the start of `text` if it matches `pattern`, whose only placeholder is [`WORD`].
fn strip_pattern<'a>(pattern: &str, text: &'a str) -> Option<&'a str> {
    let (mut pattern, mut text) = (pattern, text);
    while let Some(next) = pattern.chars().next() {
        (pattern, text) = match pattern.strip_prefix(WORD) {
            Some(rest) if text.starts_with(in_word) => (rest, text.trim_start_matches(in_word)),
            _ => (&pattern[next.len_utf8()..], text.strip_prefix(next)?),
        };
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_varies_between_two_runs_becomes_a_wildcard() {
        for (first, second, pattern) in [
            ("id=a-1&cents=5", "id=b-2&cents=5", "id={{word}}&cents=5"),
            (
                r#"["x",5,"y"]"#,
                r#"["p",5,"q"]"#,
                r#"["{{word}}",5,"{{word}}"]"#,
            ),
            ("5 a b end", "5 c end", "5 {{any}} end"),
            ("a", "b", "{{any}}"),
        ] {
            assert_eq!(loosen(&first.into(), &second.into()), pattern);
            assert!(matches_text(pattern, first) && matches_text(pattern, second));
        }
    }

    #[test]
    fn the_stable_parts_of_json_and_array_parameters_are_still_checked() {
        let document = |id: &str, cents: u32| json!({JSON: json!([id, cents]).to_string()});
        let array = |id: &str, cents: u32| json!([id, cents]);
        for parameter in [document, array] {
            let pattern = loosen(&parameter("a", 100), &parameter("b", 100));
            assert!(matches(&pattern, &parameter("c", 100)));
            assert!(!matches(&pattern, &parameter("c", 999)));
        }
    }

    #[test]
    fn a_wildcard_matches_any_text_and_the_rest_must_be_equal() {
        for (pattern, text, is_match) in [
            ("a", "a", true),
            ("a", "ab", false),
            ("id={{word}}&n=5", "id=a&refund=1&n=5", false),
            ("id={{word}}&n=5", "id=&n=5", false),
            ("{{word}}", "{{word}}", true),
            ("{{any}}&id={{word}}!", "é&id=1&id=2!", true),
            ("a{{any}}", "a", true),
            ("a{{any}}a", "a", false),
            ("t={{any}}&u={{any}}!", "t=1&u=2!", true),
            ("t={{any}}&u={{any}}!", "t=1&v=2!", false),
        ] {
            assert_eq!(matches_text(pattern, text), is_match, "{pattern} {text}");
        }
    }
}
