//! Recorded HTTP and SQL responses, which let a golden case run without servers.
//!
//! A case keeps them in `responses.json`. Each test run has an [`Outside`], which stands between
//! the handler and its servers, and either records exchanges or answers from a recording.

mod http;
mod masking;
mod sql;
mod tape;
mod transaction;

use std::path::PathBuf;

use oncue_core::message::MessageId;
use serde::{Deserialize, Serialize};

use self::http::HttpExchange;
pub(super) use self::masking::Masks;
use self::sql::SqlExchange;
pub(super) use self::tape::Mode;
use self::tape::Tape;
pub(super) use self::transaction::{LiveDatabases, TestDatabases};

/// The name of the file that holds a test case's recorded responses.
pub(super) const RESPONSES: &str = "responses.json";

/// The contents of `responses.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Responses {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    http: Vec<HttpExchange>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sql: Vec<SqlExchange>,
}

impl Responses {
    /// Returns whether a value in any HTTP response is redacted.
    pub(super) fn has_redacted_value(&self) -> bool {
        self.http.iter().any(HttpExchange::has_redacted_value)
    }
}

/// Says where the responses of a test run come from.
#[derive(Clone, Debug)]
pub(crate) struct Sources {
    pub(super) http: Mode,
    pub(super) sql: Mode,
    pub(super) recorded: Responses,
    /// The folder that the paths of response bodies are relative to.
    pub(super) folder: PathBuf,
}

impl Sources {
    /// Returns the sources of a case. Without a recording, HTTP requests are really sent.
    pub(super) fn new(recorded: Option<Responses>, folder: PathBuf) -> Self {
        Self {
            http: recorded.as_ref().map_or(Mode::Live, |_| Mode::Play),
            sql: Mode::Play,
            recorded: recorded.unwrap_or_default(),
            folder,
        }
    }

    /// Replaces one mode with another, for both HTTP and SQL.
    pub(super) fn switch(&mut self, from: Mode, to: Mode) {
        for mode in [&mut self.http, &mut self.sql] {
            if *mode == from {
                *mode = to;
            }
        }
    }
}

/// The handler's servers as one test run sees them.
#[derive(Debug)]
pub(crate) struct Outside {
    http: Tape<HttpExchange>,
    sql: Tape<SqlExchange>,
    masks: Masks,
    folder: PathBuf,
}

impl Outside {
    pub(super) fn new(sources: Sources, masks: Masks) -> Self {
        Self {
            http: Tape::new(sources.http, sources.recorded.http),
            sql: Tape::new(sources.sql, sources.recorded.sql),
            masks,
            folder: sources.folder,
        }
    }

    /// Notes that the handler is about to be called for a message.
    pub(super) fn begin_attempt(&self, message: MessageId) {
        self.http.begin_attempt(message);
        self.sql.begin_attempt(message);
    }

    /// Returns the recording, with any changes that the run made to it.
    pub(super) fn responses(&self) -> Responses {
        Responses {
            http: self.http.exchanges(),
            sql: self.sql.exchanges(),
        }
    }

    /// Returns a warning for each request in which this run has put a placeholder.
    pub(super) fn warnings(&self) -> Vec<String> {
        [self.http.loosened(), self.sql.loosened()].concat()
    }

    /// Describes each difference between the run and the recording, and each failure to record.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems = [self.http.problems(), self.sql.problems()].concat();
        // A request that has no response usually keeps the handler from making the later ones.
        if problems.is_empty() {
            problems = [self.http.unused(), self.sql.unused()].concat();
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use oncue_runtime::network::intercept::{
        HttpOutcome, Interceptor, WholeRequest, WholeResponse,
    };
    use serde_json::{Value, json};

    use super::*;

    fn outside(http: Mode, recorded: Responses) -> Outside {
        let mut sources = Sources::new(Some(recorded), PathBuf::new());
        sources.http = http;
        Outside::new(sources, Masks::default())
    }

    fn request() -> WholeRequest {
        WholeRequest {
            method: "GET".to_owned(),
            url: "http://a:80/".to_owned(),
            body: bytes::Bytes::new(),
        }
    }

    #[test]
    fn equal_requests_keep_their_own_outcomes_if_one_is_abandoned() {
        let (recorder, request) = (outside(Mode::Record, Responses::default()), request());
        let numbers = [(); 3].map(|()| recorder.record_request(&request));
        for (at, error) in [(2, "last"), (0, "first")] {
            let outcome = HttpOutcome::Failure(error.to_owned());
            recorder.record_outcome(numbers[at], &request, &outcome);
        }
        let player = outside(Mode::Play, recorder.responses());
        let outcomes = [(); 3].map(|()| match player.answer(&request) {
            Some(HttpOutcome::Failure(error)) => error,
            Some(HttpOutcome::Abandoned) => "none".to_owned(),
            other => panic!("{other:?}"),
        });
        assert_eq!(outcomes, ["first", "none", "last"]);
    }

    #[test]
    fn a_binary_upload_is_compared_without_its_boundary_and_random_parts() {
        let upload = |random: &str, amount: u32| {
            let line = format!("--{random}\r\n\r\n");
            let fields = format!("{line}{amount}\r\n{line}{random}\r\n{line}");
            let end = format!("\r\n--{random}--\r\n");
            let body = [fields.as_bytes(), &[0xff], end.as_bytes()].concat().into();
            WholeRequest { body, ..request() }
        };
        let recorder = outside(Mode::Record, Responses::default());
        recorder.record_request(&upload("a", 5));
        let second = outside(Mode::Loosen, recorder.responses());
        second.answer(&upload("b", 5));
        for amount in [5, 9999] {
            let player = outside(Mode::Play, second.responses());
            player.answer(&upload("c", amount));
            assert_eq!(player.problems().is_empty(), amount == 5);
        }
    }

    #[test]
    fn a_new_placeholder_gets_a_warning_unless_it_is_a_boundary() {
        let warnings = |bodies: [&'static [u8]; 2]| {
            let [first, second] = bodies.map(|it| WholeRequest {
                body: it.into(),
                ..request()
            });
            let recorder = outside(Mode::Record, Responses::default());
            recorder.record_request(&first);
            let checker = outside(Mode::Loosen, recorder.responses());
            checker.answer(&second);
            checker.warnings().len()
        };
        assert_eq!(warnings([b"\xff1", b"\xff1"]), 0);
        assert_eq!(warnings([b"\xff1", b"\xff2"]), 1);
        assert_eq!(
            warnings([b"\r\n--a\r\n1\r\n--a--", b"\r\n--b\r\n1\r\n--b--"]),
            0
        );
        assert_eq!(warnings([b"--a\r\n1\r\n--a--", b"--b\r\n2\r\n--b--"]), 1);
    }

    #[test]
    fn headers_are_replayed_byte_for_byte() {
        for value in ["é".as_bytes(), b"\xe9"] {
            let fields = vec![("a".to_owned(), "€".into()), ("b".to_owned(), value.into())];
            let response = HttpOutcome::Response(WholeResponse {
                status: 200,
                headers: fields.clone(),
                body: bytes::Bytes::new(),
                trailers: fields.clone(),
                body_error: None,
            });
            let (recorder, request) = (outside(Mode::Record, Responses::default()), request());
            recorder.record_outcome(recorder.record_request(&request), &request, &response);
            let saved = serde_json::from_value(json!(recorder.responses())).expect("valid");
            let replayed = outside(Mode::Play, saved).answer(&request);
            let Some(HttpOutcome::Response(replayed)) = replayed else {
                panic!("{replayed:?}")
            };
            assert_eq!((&replayed.headers, &replayed.trailers), (&fields, &fields));
        }
    }

    #[test]
    fn the_check_of_a_new_recording_does_not_advise_recording_again() {
        for (mode, advises_it) in [(Mode::Play, true), (Mode::Loosen, false)] {
            let player = outside(mode, Responses::default());
            assert!(player.answer(&request()).is_some());
            assert_eq!(player.problems().concat().contains("--record"), advises_it);
        }
    }

    #[test]
    fn redaction_is_found_only_in_a_response() {
        let found = |exchange: Value| {
            let responses = serde_json::from_value::<Responses>(json!({"http": [exchange]}));
            responses.expect("valid responses").has_redacted_value()
        };
        let in_body = json!({"request": "GET /", "json": {"token": "redacted"}});
        let in_request = json!({"request": "GET /?token=redacted", "text": "ok"});
        assert!(found(in_body));
        assert!(!found(in_request));
    }
}
