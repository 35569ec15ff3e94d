//! Checks that common operations have the same outcome in every template language. Each handler in
//! `tests/fixtures/matrix` is copied into a project from `oncue new`, gets a dependency in the
//! language's usual way, and is built by the project's own command. The message selects the case.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::project::{Project, build_from, copy_into, large_plugin, new_project, require};
use crate::host::{Dirs, Host, oncue};
use crate::wait::until;
use crate::web::Web;
use crate::work::outcome_of;

const QUEUE: &str = "matrix";
const OUTPUT: &str = "matrix.out";

pub const CARGO_ADD: &str = "cargo add serde_json@1";
pub const PIP_INSTALL: &str = "python3 -m zipfile -c ./money-1.0-py3-none-any.whl library/* && \
    echo ./money-1.0-py3-none-any.whl >>requirements.txt";
pub const NPM_INSTALL: &str =
    "npm install --install-links --prefer-offline --no-audit --no-fund ./library";

pub fn build(lang: &str, add_dependency: &str) -> Project {
    let place = tempfile::tempdir().expect("a temporary directory");
    let folder = new_project(place.path(), QUEUE, lang);
    let handlers = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/matrix");
    copy_into(&handlers.join(lang), &folder);
    if ["js", "python"].contains(&lang) {
        // One component serves both styles.
        let file = folder.join("wit/project.wit");
        let world = fs::read_to_string(&file).expect("the world");
        fs::write(file, world.replace('}', "  include trigger-handler;\n}")).expect("written");
    }
    let file = folder.join("oncue-project.toml");
    let mut settings = read_toml(&file);
    let build = &mut settings["project"]["build"];
    *build = format!("{add_dependency} && {}", build.as_str().expect("a command")).into();
    fs::write(file, settings.to_string()).expect("written");
    build_from(&folder, &format!("matrix-{lang}"))
}

fn read_toml(file: &Path) -> toml::Table {
    let text = fs::read_to_string(file).expect("a file");
    text.parse().expect("TOML")
}

/// A host with the component of one language, and a web server that it may ask.
struct Matrix {
    host: Host,
    web: Web,
    home: Dirs,
    manifest: Value,
}

impl Matrix {
    fn start(lang: &str, add_dependency: &str) -> Self {
        let project = build(lang, add_dependency);
        let (home, web) = (Dirs::new(), Web::start());
        let mut manifest = json!(read_toml(&project.manifest));
        manifest["process"]["grants"]["http"] = json!([web.origin()]);
        if lang == "python" {
            manifest["process"]["grants"]["sockets"] = json!([web.origin().replace("http://", "")]);
        }
        // A first failure is the last.
        manifest["queue"][QUEUE]["backout-threshold"] = json!(1);
        home.write("matrix.toml", toml::to_string(&manifest).expect("TOML"));
        home.copy(&project.component, "matrix.wasm");
        let host = home.start();
        large_plugin(&host, QUEUE);
        super::replay::keep_compiled(&home, &project);
        Self {
            host,
            web,
            home,
            manifest,
        }
    }

    /// Puts a message and demands its outcome; answers its id and its task's record.
    #[track_caller]
    fn ends(&self, body: &str, outcome: &str) -> (String, Value) {
        let id = self.host.put(QUEUE, body.as_bytes());
        let record = self.host.record_of(QUEUE, &id);
        assert_eq!(outcome_of(&record, &id), outcome, "{body:.40}: {record}");
        (id, record)
    }

    /// What a message that commits has put: exactly one message.
    #[track_caller]
    fn answer(&self, body: &str) -> String {
        self.ends(body, "committed");
        let mut put = self.host.bodies(OUTPUT);
        assert_eq!(put.len(), 1, "{body:.40}");
        self.host
            .post("/v1/queues/matrix.out/clear", b"")
            .expect(200);
        put.remove(0)
    }

    /// Demands that a message fails, puts nothing, and that an operator can read these words.
    #[track_caller]
    fn fails(&self, body: &str, outcome: &str, words: &str) {
        let (id, record) = self.ends(body, outcome);
        let letter = self.host.dead_letter(&id);
        let told = format!("{letter} {}", record["cost"]["log-tail"]);
        assert!(told.contains(words), "{body:.40}: no {words:?} in {told}");
        assert_eq!(self.host.depth(OUTPUT), 0, "{body:.40}");
    }

    /// Asserts that a message commits one put, and that its task logs a warning with `words`.
    #[track_caller]
    fn warns(&self, body: &str, words: &str) {
        let (_, record) = self.ends(body, "committed");
        let log = record["cost"]["log-tail"].to_string();
        assert!(log.contains(words), "{body}: no {words:?} in {record}");
        assert_eq!(self.host.depth(OUTPUT), 1, "{body}");
        let cleared = self.host.post("/v1/queues/matrix.out/clear", b"");
        cleared.expect(200);
    }

    /// The cases that end alike in every language.
    fn common(&self) {
        let (id, _) = self.ends("module Ada", "retry");
        let refusal = self.host.dead_letter(&id)["detail"].to_string();
        assert!(refusal.contains(OUTPUT), "{refusal}");
        self.host.define_plain(OUTPUT);

        assert_eq!(self.answer("module Ada"), "hello Ada");
        assert_eq!(self.answer("dependency 1205"), "12.05");
        assert_eq!(self.answer("async one two three"), "ONE TWO THREE");
        assert_eq!(self.answer(r#"json {"a": [1]}"#), "JSON");
        self.fails(r#"json {"a": [1}"#, "rejected", "not JSON");
        assert_eq!(self.answer("recurse 900"), "900");
        self.fails("hoard all", "over-memory", "raise memory");
        self.large(8);
        self.random();
        self.time();
    }

    fn large(&self, mebibytes: usize) {
        // Of a length that no page or buffer is a multiple of.
        let piece = "abcdefghijklmnopqrstuvw";
        let text = piece.repeat((mebibytes << 20) / piece.len());
        let answer = self.answer(&format!("large {text}"));
        assert!(answer == text.to_ascii_uppercase(), "{mebibytes} MiB");
    }

    fn random(&self) {
        let answers = [(); 3].map(|()| self.answer("random two"));
        let numbers: BTreeSet<&str> = answers.iter().flat_map(|it| it.split(' ')).collect();
        assert_eq!(numbers.len(), 6, "{answers:?}");
    }

    /// The guest's time lies between that of a file made before and that of one made afterwards.
    fn time(&self) {
        let seconds = || {
            let made = tempfile::tempfile().and_then(|file| file.metadata()?.modified());
            let since = made.expect("a time").duration_since(std::time::UNIX_EPOCH);
            since.expect("after 1970").as_secs()
        };
        let before = seconds();
        let told: u64 = self.answer("time now").parse().expect("milliseconds");
        // The times of files lag by a tick.
        assert!((before..=seconds() + 1).contains(&(told / 1000)), "{told}");
    }

    /// State and HTTP, for the languages whose template binds the host's interfaces.
    fn interfaces(&self, denied: &str) {
        assert_eq!(self.answer("state Zoë 🦀"), "was ");
        assert_eq!(self.answer("state Ada"), "was Zoë 🦀");
        let ask = |web: &Web| format!("http {}/echo", web.origin());
        assert_eq!(self.answer(&ask(&self.web)), "200 ping");
        assert_eq!(self.web.requests(), [("POST /echo".into(), "ping".into())]);
        let not_granted = Web::start();
        self.fails(&ask(&not_granted), denied, "enied");
        assert_eq!(not_granted.requests(), []);
    }

    /// The answers that the bindings of JavaScript and Python drop, left to themselves.
    fn no_answer_is_dropped(&self) {
        self.fails("rejects-late no stock", "rejected", "no stock");
        self.fails("returns-failure no price", "rejected", "no price");
        assert_eq!(self.answer("leaves-task done"), "done");
        self.fails("leaves-failure unseen", "trapped", "unseen");
        self.fails("yields once", "trapped", "return values are not used");
        self.fails("hangs on", "trapped", "nothing is left");
    }

    fn alter(&self, attribute: &str) {
        let (code, _, errors) = oncue(&self.host, &["process", "alter", QUEUE, attribute]);
        assert_eq!(code, 0, "{errors}");
    }

    fn any_reason_is_kept(&self) {
        self.fails("rejects-error no stock", "rejected", "no stock");
        self.fails("retries busy", "retry", "busy");
    }

    /// Changes to trigger style, in which the handler commits after each case.
    fn commit_refuses_unfinished_work(&self) {
        let mut manifest = self.manifest.clone();
        manifest["process"]["style"] = json!("trigger");
        let manifest = toml::to_string(&manifest).expect("TOML");
        self.home.write("matrix.toml", manifest);
        until("trigger style", || {
            large_plugin(&self.host, QUEUE)["style"] == "trigger"
        });
        assert_eq!(self.answer("async one two"), "ONE TWO");
        self.fails("leaves-task x", "trapped", "timer");
        self.fails("leaves-timer x", "trapped", "timer");
    }

    /// In trigger style, work that outlives its unit fails the next message only if it acts there.
    fn leftover_work_cannot_act(&self, refused: &[&str], allowed: &[&str]) {
        for case in refused {
            self.host
                .put(QUEUE, format!("outlives-{case} x").as_bytes());
            self.fails("next", "trapped", "outlived its unit of work");
        }
        for case in allowed {
            self.host.put(QUEUE, format!("spans-{case} x").as_bytes());
            assert_eq!(self.answer("next"), "x");
        }
    }

    fn javascript_values_are_checked(&self) {
        assert_eq!(self.answer("adds -5000000000"), "-5000000000");
        assert_eq!(self.answer("expiry 5000000000.5"), "put");
        assert_eq!(self.answer("byte 65"), "A");
        // The engine stores a concatenation as a rope if its right operand exceeds 512 characters.
        assert_eq!(self.answer("compares 513"), "true true true true true");
        for (body, words) in [
            ("adds 12.5", "delta must be"),
            ("expiry soon", "expiry must be"),
            ("defers soon", "defer must be"),
            ("byte 321", "a byte of content must be"),
            (r#"options {"priority":265}"#, "priority must be"),
            (r#"options {"priority":10}"#, "from 0 to 9, not 10"),
            (r#"options {"groupSequence":-1}"#, "groupSequence must be"),
            (r#"options {"idempotencyKey":1}"#, "idempotencyKey must be"),
            (r#"options {"properties":{}}"#, "properties must be"),
            (r#"options {"expires":1}"#, "is not an option"),
            ("forwards later", "forward takes only"),
            ("counts 5", "decode them"),
            ("sorts 10", "no locales"),
            ("captures x", "use the result of exec"),
        ] {
            self.fails(body, "trapped", words);
        }
        let packed = format!("reads {}/packed", self.web.origin());
        self.fails(&packed, "trapped", "compressed (gzip)");
    }

    fn javascript_time_outs_work(&self) {
        assert_eq!(self.answer("races won"), "won");
        self.warns("fails-late debit", "no credit");
        self.fails("loses-race x", "trapped", "due past the deadline");
        self.fails("times-race x", "trapped", "due past the deadline");
        self.fails("leaves-timer x", "trapped", "(slips.js:");
        for path in ["slow", "drip"] {
            let body = format!("gives-up {}/{path}", self.web.origin());
            assert_eq!(self.answer(&body), "TimeoutError");
        }
    }

    fn javascript_calls_are_awaited(&self) {
        for case in ["await", "caught", "then", "finally", "event", "fired"] {
            let body = format!("forgets-{case} x");
            self.fails(&body, "trapped", "async function at leftovers.js:");
        }
        assert_eq!(self.answer("abandons x"), "x");
    }

    fn python_drops_no_work(&self) {
        for case in [
            "leaves-timer",
            "thread",
            "waits",
            "waits-lock-queue",
            "cycle",
            "run-library-task",
        ] {
            assert_eq!(self.answer(&format!("{case} done")), "done");
        }
        for case in ["race", "run-race"] {
            self.fails(&format!("{case} paid"), "trapped", "refund()");
            assert_eq!(self.answer(&format!("{case}-cancels paid")), "paid");
        }
        for case in [
            "runner",
            "run-race-caught",
            "run-library-coroutine",
            "run-wrapped",
        ] {
            self.fails(&format!("{case} x"), "trapped", "await or cancel it");
        }
        self.warns("run-gather-caught debit", "cancels an unfinished task");
        self.fails("race-in-child paid", "trapped", "refund()");
        self.fails("race-gather x", "trapped", "left a task pending");
        self.fails("interrupted-constructed x", "trapped", "CancelledError");
        self.fails("interrupted x", "trapped", "CancelledError");
        assert_eq!(self.answer("interrupted-read done"), "done");
        self.fails("keeps-coroutine x", "trapped", "never awaited");
        self.fails("keeps-failure unseen", "trapped", "unseen");
        self.fails("rejects-in-context no stock", "rejected", "no stock");
        self.fails("rejects-in-group no stock", "rejected", "no stock");
        self.fails("defers-and-rejects no stock", "rejected", "no stock");
    }

    fn python_loop_serves_a_batch(&self) {
        self.alter("batch=3");
        let put = json!({"queue": QUEUE, "body": "reuses-loop x"});
        let puts = json!({"puts": [put, put, put]});
        let unit = self.host.send_json("POST", "/v1/units", &puts).json();
        for put in unit["puts"].as_array().expect("the puts") {
            let id = put["id"].as_str().expect("an id");
            let record = self.host.record_of(QUEUE, id);
            assert_eq!(outcome_of(&record, id), "committed", "{record}");
        }
        assert_eq!(self.host.depth(OUTPUT), 3);
        self.host
            .post("/v1/queues/matrix.out/clear", b"")
            .expect(200);
        self.alter("batch=1");
    }

    fn python_leftovers_stay_refused_however_woken(&self) {
        let address = self.web.origin().replace("http://", "");
        let ways = "shield wait gather callback eager context shared".split(' ');
        let woken = ways.map(|how| format!("outlives-woken {how}"));
        for body in woken.chain([format!("outlives-protocol {address}")]) {
            self.host.put(QUEUE, body.as_bytes());
            self.fails("next", "trapped", "outlived its unit of work");
        }
    }

    fn deep_json(&self) {
        let nested = format!("json {}{}", "[".repeat(3_000), "]".repeat(3_000));
        assert_eq!(self.answer(&nested), "JSON");
    }
}

fn compiled(lang: &str, add_dependency: &str) {
    let matrix = Matrix::start(lang, add_dependency);
    matrix.common();
    matrix.interfaces("retry");
    matrix.fails("recurse 100000000", "trapped", "out of stack");
}

fn quickjs(lang: &str, add_dependency: &str) -> Matrix {
    let matrix = Matrix::start(lang, add_dependency);
    matrix.common();
    matrix.interfaces("trapped");
    matrix.no_answer_is_dropped();
    matrix.deep_json();
    assert_eq!(matrix.answer("recurse 3000"), "3000");
    matrix.fails("recurse 100000000", "trapped", "out of stack");
    matrix.fails("misspells key", "trapped", "is not an option");
    assert_eq!(matrix.answer("zone Asia/Tokyo"), "1/1/1970, 9:00:00 AM");
    matrix.fails("zone Asia/Atlantis", "trapped", "time zone");
    // A stack names the author's file, not the bundle.
    matrix.fails("leaves-failure x", "trapped", &format!("(handler.{lang}:"));
    matrix
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn rust_is_never_wrong_quietly() {
    require(&["cargo"]);
    compiled("rust", CARGO_ADD);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn c_is_never_wrong_quietly() {
    require(&["clang-19"]);
    compiled("c", "mkdir vendor && cp -R library vendor/json");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn javascript_is_never_wrong_quietly() {
    javascript(NPM_INSTALL);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_javascript_template_works_with_componentize_qjs_0_4() {
    javascript(&format!(
        "{NPM_INSTALL} --save-exact componentize-qjs@0.4.5"
    ));
}

fn javascript(add_dependency: &str) {
    require(&["npm", "componentize-qjs"]);
    let matrix = quickjs("js", add_dependency);
    matrix.javascript_values_are_checked();
    matrix.javascript_time_outs_work();
    matrix.any_reason_is_kept();
    assert_eq!(matrix.answer("collects a"), "a,a");
    assert_eq!(matrix.answer("wraps once"), "once");
    assert_eq!(matrix.answer("measures time"), "true");
    assert_eq!(matrix.answer("races-number x"), "TypeError");
    matrix.fails("compiles-await x", "trapped", "await is not supported");
    matrix.javascript_calls_are_awaited();
    matrix.commit_refuses_unfinished_work();
    matrix.javascript_calls_are_awaited();
    matrix.fails("commits-early x", "trapped", "is still waiting");
    let allowed = ["loaded", "then", "all", "executor", "generator"];
    matrix.leftover_work_cannot_act(&["woken", "loser", "dispatched"], &allowed);
    let refused = ["timer", "nested", "caught", "listener", "continuation"];
    matrix.leftover_work_cannot_act(&refused, &["timer", "signal"]);
    matrix.leftover_work_cannot_act(&["race"], &["callee"]);
    assert_eq!(matrix.answer("races won"), "won");
    assert_eq!(matrix.answer("leaves-promise 1"), "1");
    matrix.fails("leaves-promise x", "trapped", "SyntaxError");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn typescript_is_never_wrong_quietly() {
    require(&["npm", "tsc", "componentize-qjs"]);
    quickjs("ts", NPM_INSTALL);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn python_is_never_wrong_quietly() {
    require(&["python3", "componentize-py"]);
    let matrix = Matrix::start("python", PIP_INSTALL);
    matrix.common();
    matrix.interfaces("trapped");
    matrix.no_answer_is_dropped();
    assert_eq!(matrix.answer("asyncio-run a b"), "A B");
    matrix.fails("forgets-await x", "trapped", "never awaited");
    assert_eq!(
        matrix.answer("late-imports 31.01.2026"),
        "2026-01-31 1.10 80"
    );
    matrix.fails("recurse 100000000", "trapped", "RecursionError");
    matrix.deep_json();
    assert_ne!(matrix.answer("prefix one"), matrix.answer("prefix two"));
    matrix.python_drops_no_work();
    matrix.python_loop_serves_a_batch();
    matrix.any_reason_is_kept();
    matrix.commit_refuses_unfinished_work();
    let refused = ["cancel", "timeout", "constructed", "idle"];
    matrix.fails("commits-early x", "trapped", "has not ended");
    matrix.leftover_work_cannot_act(&refused, &["timeout", "group"]);
    matrix.leftover_work_cannot_act(&["worker"], &["worker", "contexts"]);
    matrix.python_leftovers_stay_refused_however_woken();
    matrix.fails("forgets-await x", "trapped", "never awaited");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn go_is_never_wrong_quietly() {
    require(&["go"]);
    let add = "go mod edit -replace example.com/money=./library && go mod tidy";
    let matrix = Matrix::start("go", add);
    matrix.common();
    matrix.deep_json();
    for mebibytes in [1, 5, 12] {
        matrix.large(mebibytes);
    }
    assert_eq!(matrix.answer("fresh 50"), "0 bytes are not zero");
    matrix.fails("fresh 100", "over-memory", "out of memory");
    matrix.fails("recurse 100000000", "trapped", "out of stack");
    // A program for preview 1 has neither state nor a network, and is told so.
    matrix.fails("state Ada", "retry", "open name");
    matrix.fails(
        &format!("http {}/echo", matrix.web.origin()),
        "retry",
        "dial tcp",
    );
    assert_eq!(matrix.web.requests(), []);
    assert_eq!(matrix.answer("churn 36"), "36");
    let put = json!({"queue": QUEUE, "body": "time now", "properties": {"a": "x".repeat(60_000)}});
    let unit = matrix
        .host
        .send_json("POST", "/v1/units", &json!({"puts": [put]}))
        .json();
    let letter = matrix
        .host
        .dead_letter(unit["puts"][0]["id"].as_str().expect("an id"));
    let detail = letter["detail"].to_string();
    assert!(detail.contains("move large properties"), "{detail}");
    // Its heap is as large as `memory` says.
    matrix.alter("memory=128MiB");
    assert_eq!(matrix.answer("fresh 100"), "0 bytes are not zero");
}
