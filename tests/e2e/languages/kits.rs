//! The kits of `oncue new` behave the same in every language. Each handler in `tests/fixtures/kits`
//! is built in a fresh project and checked with `oncue test` against the golden cases there.
//! JavaScript and TypeScript share one kit.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::kit_calls;
use super::project::{Project, build_from, copy_into, new_project, require, search_path};
use crate::wait::until;
use crate::web::Web;

struct Kit {
    project: Project,
    web: Web,
}

impl Kit {
    /// Builds the handler of a language, which is in `file`, and tries what all kits can do.
    fn check(lang: &str, file: &str) -> Self {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/kits");
        let place = tempfile::tempdir().expect("a temporary directory");
        let folder = new_project(place.path(), "kit", lang);
        copy_into(&fixtures.join(lang), &folder);
        let kit = Self {
            project: build_from(&folder, &format!("kit-{lang}")),
            web: Web::start(),
        };
        kit.project.passes(&fixtures.join("cases"));
        kit.fails("add", "{\"name\":", "rejected: the body is not JSON: ");
        kit.puts("http", &format!("{}/echo", kit.web.origin()), "200 ping");
        kit.fails("http", &Web::start().origin(), "to grants.http");
        kit.fails("catch", "kit.otu", "did you mean \"kit.out\"?");

        let source = fs::read_to_string(folder.join(file)).expect("the handler");
        let line = source.lines().position(|it| it.contains("no such case"));
        let line = (line.expect("it fails somewhere") + 1).to_string();
        let told = kit.fails("unknown", "", "no such case");
        let cause = told[0].as_str().expect("a line");
        assert!(cause.contains(file) && cause.contains(&line), "{told:#}");
        assert!(cause.len() < 100, "{cause}");
        assert!(told.to_string().contains("about to fail"), "{told:#}");
        kit
    }

    /// What `oncue test` finds wrong with one message that should commit with these puts.
    fn wrong(&self, case: &str, text: &str, puts: Value) -> Value {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let write = |name: &str, text: String| {
            fs::write(folder.path().join(name), text).expect("written");
        };
        let input = json!({"messages": [{"text": text, "properties": {"case": case}}]});
        let expected = json!({"messages": [{"outcome": "committed"}], "puts": puts});
        write("input.json", input.to_string());
        write("expected.json", expected.to_string());
        let grants = format!("put = ['kit.out']\nhttp = ['{}']", self.web.origin());
        // A handler that leaves work unfinished takes all of its deadline.
        let limits = if case.starts_with("leak") {
            "deadline = '3s'"
        } else {
            ""
        };
        write(
            "kit.toml",
            format!("[process]\n{limits}\n[process.grants]\n{grants}\n[queue.kit]"),
        );
        let mut test = self.project.test(folder.path());
        test.args(["--faults", "none", "-o", "json", "--manifest"]);
        let output = test.arg(folder.path().join("kit.toml")).output();
        let output = output.expect("the binary runs");
        let report = serde_json::from_slice::<Value>(&output.stdout);
        report.unwrap_or_else(|_| panic!("{output:?}"))["cases"][0]["trials"][0]["wrong"].take()
    }

    fn records_and_replays_trailers(&self) {
        let (folder, web) = (tempfile::tempdir().unwrap(), Web::start());
        let (origin, file) = (web.origin(), |name| folder.path().join(name));
        let message = json!({"text": format!("{origin}/trailer"), "properties": {"case": "http"}});
        fs::write(
            file("input.json"),
            json!({"messages": [message]}).to_string(),
        )
        .unwrap();
        let grants = format!("[process.grants]\nput = ['kit.out']\nhttp = ['{origin}']");
        fs::write(file("kit.toml"), grants + "\n[queue.kit]").unwrap();
        for mode in [&["--record", "--bless"][..], &[]] {
            let mut test = self.project.test(folder.path());
            test.args(mode).args(["--faults", "none", "--manifest"]);
            let output = test.arg(file("kit.toml")).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            let expected = fs::read_to_string(file("expected.json")).unwrap();
            assert!(expected.contains("200 hello"), "{mode:?}: {expected}");
        }
        assert_eq!(web.requests().len(), 1);
    }

    /// Runs a job of three steps on the handler's own queue under every fault.
    fn passes_faults_in_several_units(&self) {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let message = |text| json!({"text": text, "properties": {"case": "steps"}});
        let input = json!({"messages": [message("3"), message("1")]});
        fs::write(folder.path().join("input.json"), input.to_string()).expect("written");
        let manifest = folder.path().join("kit.toml");
        let text = "[process.grants]\nput = ['kit', 'kit.out']\n[queue.kit]";
        fs::write(&manifest, text).expect("written");
        let mut test = self.project.test(folder.path());
        let output = test.args(["--bless", "--manifest"]).arg(manifest).output();
        let output = output.expect("the binary runs");
        assert!(output.status.success(), "{output:?}");
    }

    #[track_caller]
    fn puts(&self, case: &str, text: &str, put: &str) {
        let puts = json!([{"queue": "kit.out", "text": put}]);
        assert_eq!(self.wrong(case, text, puts), json!([]));
    }

    /// Demands these words in the first line of the report.
    #[track_caller]
    fn fails(&self, case: &str, text: &str, words: &str) -> Value {
        let told = self.wrong(case, text, json!([]));
        let first = told[0].as_str().unwrap_or_default();
        assert!(first.contains(words), "no {words:?} first in {told:#}");
        told
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_rust_kit_does_a_handlers_usual_work() {
    require(&["cargo"]);
    let kit = Kit::check("rust", "src/lib.rs");
    kit_calls::check(&kit.project);
    super::redirects::check(&kit.project);
    kit.fails("add", "{}", "not the expected JSON: missing field `name`");
    kit.puts("fraction", "985.6906946328695", "985.6906946328695");
    kit.fails("forward", "kit out", "[invalid-name]");
    let told = kit.fails("options", "", "retry: no region").to_string();
    assert!(told.contains("src/lib.rs:"), "{told}");
    let told = kit.fails("print", "", "rejected: printed").to_string();
    assert!(told.contains("an unfinished line"), "{told}");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_javascript_kit_does_a_handlers_usual_work() {
    require(&["npm", "tsc", "componentize-qjs"]);
    let kit = Kit::check("ts", "handler.ts");
    kit_calls::check(&kit.project);
    let url = "https://xn--bcher-kva.example/b?x=1&to=Zo%C3%AB+%26+co";
    kit.puts("url", "HTTPS://bücher.example:443/a/", url);
    kit.fails(
        "misspelt-retry",
        "busy",
        "retry: busy (in this retry, \"delay\"",
    );
    let numbers = "[1234567890123456789,-9007199254740993,0.5,1e+30]";
    kit.fails("json", numbers, numbers);
    let repeated = r#"{"id":1234567890123456788,"id":1234567890123456789}"#;
    kit.fails("json", repeated, r#"{"id":1234567890123456789}"#);
    kit.puts(
        "sort",
        "Zoe adam Émile Bob Adam _x 10",
        "_x 10 adam Adam Bob Émile Zoe",
    );
    kit.fails("sort", "b Ж", "localeCompare has no order for");
    kit.passes_faults_in_several_units();
    kit.puts("date-class", "", "true");
    kit.fails("date", "soon", "an invalid date");
    kit.fails("unawaited", "", "a promise; await it (handler.ts:");
    kit.fails("unread", "a b", "read its contents first");
    kit.fails("uncalled", "", "JSON cannot hold a function");
    kit.fails("array-entry", "c-7", "an array with the named entry");
    kit.fails("array-entry", "5000000000", "an array with the named entry");
    let text = r#"{"found":["a","a"]}"#;
    let puts = json!([{"queue": "kit.out", "text": text, "content-type": "application/json"}]);
    assert_eq!(kit.wrong("match", "1a", puts), json!([]));
    kit.fails("symbol", "", "JSON cannot hold a symbol");
    kit.fails("data-view", "", "JSON cannot hold a DataView");
    kit.fails("inherited-put", "", "priority must be a whole number");
    kit.fails("unset-queue", "", "queue must be a string");
    kit.fails("inherited-get", "", "correlationId must be a string");
    kit.fails("inherited-properties", "", "properties.region is inherited");
    kit.fails("map-options", "", "not a Map");
    kit.fails("reject-object", "overdrawn", "overdrawn");
    kit.fails("private-fields", "", "without public fields");
    kit.fails("unset-filter", "", "correlationId must be a string");
    kit.fails("forward-options", "", "forward takes no options");
    for name in ["replyTo", "idempotencyKey"] {
        let options = json!({name: "kit.out"}).to_string();
        let error =
            format!("TypeError: request takes no {name}, because the host sets its own; remove it");
        kit.puts("request-options", &options, &error);
    }
    kit.fails("retry-without-reason", "", "taken as the reason");
    kit.fails(
        "given-options",
        r#"{"delay":"1s"}"#,
        "(string) (handler.ts:",
    );
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_python_kit_does_a_handlers_usual_work() {
    require(&["python3", "componentize-py"]);
    let kit = Kit::check("python", "app.py");
    kit_calls::check(&kit.project);
    for library in ["zone", "dateutil", "pytz"] {
        kit.puts(library, "Asia/Kolkata", "05:30");
    }
    kit.puts("dateutil", "/usr/share/zoneinfo/Asia/Kolkata", "05:30");
    for library in ["zone", "dateutil"] {
        kit.puts(library, "posix/Asia/Kolkata", "05:30");
    }
    kit.puts("ambiguous", "2024-03-31T02:30", "False False");
    kit.puts("ambiguous", "2024-10-27T02:30", "True True");
    kit.fails("zone", "Asia/Atlantis", "no time zone Asia/Atlantis");
    kit.fails("unset-queue", "", "queue must be str");
    kit.fails("unset-filter", "", "correlation_id must be str");
    kit.fails("colliding-keys", "", "both become \"7\" in JSON");
    for case in ["late-job", "polled-worker", "late-async-job"] {
        kit.fails(case, "abc", "other code signalled later");
    }
    kit.fails("held-rlock", "", "can never end");
    kit.puts("early-job", "abc", "abc");
    kit.fails("deadlock", "", "can never end");
    kit.fails("undecorated", "", "add @dataclass to Undecorated");
    kit.fails("list-dataclass", "", "inherits from a built-in type");
    kit.fails("unannotated", "", "add a type annotation to amount");
    kit.puts("lossless-json", "", r#"{"content":{"7":{},"8":{"7":1}}}"#);
    for case in ["dict-proxy", "multi-dict", "dict-attributes"] {
        kit.fails(case, "", "JSON would leave them out");
    }
    kit.puts("counter", "", r#"{"content":{"a":2}}"#);
    kit.fails("linecache", "", "cannot load");
    kit.puts("process-time", "", "True");
    kit.fails("awaited-future", "kit.otu", "did you mean \"kit.out\"?");
    kit.fails("unread-future", "kit.otu", "did you mean \"kit.out\"?");
    kit.fails("retry-without-reason", "", "taken as the reason");
    kit.fails(
        "given-options",
        r#"{"delay":5}"#,
        "delay must be timedelta, not int (app.py:",
    );
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_go_kit_does_a_handlers_usual_work() {
    require(&["go"]);
    let kit = Kit::check("go", "main.go");
    let database = kit_calls::check(&kit.project);
    let failed = json!({"messages": [{"outcome": "retry"}], "puts": []});
    kit_calls::check_sql(&kit.project, &database, "forgotten-commit", &failed);
    let origin = kit.web.origin();
    kit.puts("http", &format!("{origin}/redirect"), "200 hello");
    kit.puts("http", &format!("{origin}/gzip"), "200 hello");
    kit.puts("http", &format!("{origin}/trailer"), "200 hello");
    kit.records_and_replays_trailers();
    kit.fails("http-timeout", &format!("{origin}/slow"), "Client.Timeout");
    std::thread::scope(|scope| {
        // The server responds only once it has several requests at the same time.
        scope.spawn(|| {
            until("overlapping requests", || kit.web.held() >= 4);
            kit.web.release();
        });
        kit.puts("overlap", &format!("{origin}/hold"), "48");
    });
    kit.puts("zone", "Asia/Kolkata", "05:30");
    kit.fails("unread", "abc", "a *strings.Reader is not a body");
    go_loses_no_error(&kit);
    kit.fails("add", "[]", "rejected: the body is not the expected JSON");
    assert_eq!(kit.wrong("churn", "abc", json!([])), json!([]));
    for case in [
        "goroutine",
        "worker",
        "sleeping-worker",
        "cleanup",
        "after-func",
        "stopped-timer",
        "delayed",
        "batch",
        "batch-after-warm-up",
        "reset-timer",
    ] {
        kit.puts(case, "audit", "audit");
    }
    kit.fails("leak-timer", "", "time.AfterFunc has not yet called main.");
    kit.fails("leak-worker", "", "a goroutine of main is not idle");
    kit.fails("leak", "", "a goroutine has not ended");
    // Go simulates the network inside the guest, so nothing is contacted.
    let server = kit.web.origin().replace("http://", "");
    kit.fails("dial", &server, "a Go handler has no sockets");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_go_message_does_not_commit_while_a_worker_is_blocked_in_its_job() {
    require(&["go"]);
    let place = tempfile::tempdir().expect("a temporary directory");
    let folder = new_project(place.path(), "workers", "go");
    let source = include_str!("../../fixtures/kits/go_workers/main.go");
    fs::write(folder.join("main.go"), source).expect("written");
    let project = build_from(&folder, "go-workers");
    for (mode, error) in [
        ("bucket-sleep", None),
        ("cleanup", None),
        ("finalizer", None),
        ("endless-cleanup", Some("finalizer has not returned")),
        ("timer", Some("a goroutine of main is not idle")),
        ("endless-timer", Some("start-up has not finished")),
    ] {
        let case = tempfile::tempdir().expect("a temporary directory");
        let write = |name: &str, text: String| {
            fs::write(case.path().join(name), text).expect("written");
        };
        let input = json!({"messages": [{"text": "job"}]});
        let puts = json!([{"queue": "workers.out", "text": "job"}]);
        let expected = json!({"messages": [{"outcome": "committed"}], "puts": puts});
        write("input.json", input.to_string());
        write("expected.json", expected.to_string());
        // A handler that leaves work unfinished takes all of its deadline.
        let limits = error.map_or("", |_| "deadline = '3s'");
        let grants = format!("put = ['workers.out']\nenvironment = {{MODE = '{mode}'}}");
        write(
            "workers.toml",
            format!("[process]\n{limits}\n[process.grants]\n{grants}\n[queue.workers]"),
        );
        let mut test = project.test(case.path());
        test.args(["--faults", "none", "-o", "json", "--manifest"]);
        let output = test.arg(case.path().join("workers.toml")).output();
        let output = output.expect("the binary runs");
        let report = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.success(), error.is_none(), "{output:?}");
        assert!(error.is_none_or(|text| report.contains(text)), "{report}");
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_c_option_without_its_wrapper_is_not_built() {
    require(&["clang-19"]);
    let place = tempfile::tempdir().expect("a temporary directory");
    let folder = new_project(place.path(), "options", "c");
    for (value, is_built) in [
        ("true", false),
        ("{true}", false),
        ("ONCUE_SOME(true)", true),
    ] {
        let body = format!(r#"(void)message; return oncue_put("q", "", .persistent = {value});"#);
        let source = format!("#include \"oncue/oncue.h\"\nONCUE_HANDLER(message) {{ {body} }}");
        fs::write(folder.join("handler.c"), source).expect("written");
        let mut build = Command::new("sh");
        build.arg("build.sh").current_dir(&folder);
        let output = build.env("PATH", search_path()).output().expect("sh runs");
        assert_eq!(output.status.success(), is_built, "{value}: {output:?}");
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_go_program_that_opens_a_udp_socket_is_not_built() {
    require(&["go"]);
    let place = tempfile::tempdir().expect("a temporary directory");
    let folder = new_project(place.path(), "udp", "go");
    let mut build = Command::new("sh");
    build.arg("build.sh").current_dir(&folder);
    build.env("PATH", search_path());
    // These programs are only built, never run.
    for body in [
        r#"net.ListenPacket("udp", "")"#,
        r#"c, _ := net.DialUDP("udp", nil, nil); c.WriteMsgUDP(nil, nil, nil)"#,
    ] {
        let source = format!(r#"package main; import "net"; func main() {{ {body} }}"#);
        fs::write(folder.join("main.go"), source).expect("written");
        let refused = build.output().expect("sh runs");
        let error = String::from_utf8_lossy(&refused.stderr);
        assert!(
            !refused.status.success() && error.contains("opens a UDP socket"),
            "{body}: {error}"
        );
        assert!(!folder.join("udp.wasm").exists());
    }

    let allowed = build.env("ONCUE_ALLOW_UDP", "1").output().expect("sh runs");
    assert!(folder.join("udp.wasm").exists(), "{allowed:?}");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_c_kit_does_a_handlers_usual_work() {
    require(&["clang-19"]);
    let kit = Kit::check("c", "handler.c");
    kit_calls::check(&kit.project);
    super::redirects::check(&kit.project);
    kit.fails(
        "add",
        r#"{"name":"","amount":1.5}"#,
        "must be a whole number",
    );
    kit.fails("add", &"[".repeat(100_000), "at byte 129");
    kit.fails("add", "{}\0", "a zero byte");
    kit.fails("negative-defer", "", "is negative");
    kit.fails("negative-expiry", "", "is negative");
    kit.fails("cut-reason", "€€", "rejected: €??");
    let echo = format!("{}/echo", kit.web.origin());
    kit.fails("http-without-length", &echo, "set .length");
    kit.fails("http-truncated", &echo, "shorter than its Content-Length");
    kit.puts("locale", "de_DE.UTF-8", "000");
    kit.puts("locale", "C.UTF-8", "111");
    kit.puts("iconv", "Übel 5€", "Übel 5€|");
    kit.puts("iconv", "Müller Łódź", "Müller |Łódź");
    kit.puts("iconv-reset", "", "12");
    kit.fails("null", "", "trapped");
    kit.fails("bare-value", "", "ONCUE_SOME");
    kit.fails("unset-key", "", "passed to the kit is NULL");
    kit.fails("unset-header", &echo, "request header is NULL");
    kit.fails("unset-property", "", "\"tenant\" is NULL");
    kit.puts("zone", "UTC0", "set");
    kit.fails("zone", "CET-1CEST", "always UTC");
}

/// Checks that neither JSON encoding nor a deferral hides an error.
fn go_loses_no_error(kit: &Kit) {
    for case in [
        "unexported",
        "nested-error",
        "error-pointer",
        "omitted-and-unexported",
    ] {
        kit.fails(case, "abc", "its JSON form is {}");
    }
    kit.fails("ambiguous-fields", "abc", "has 2 fields named");
    kit.fails("repeated-tag", "abc", "has 2 fields named");
    kit.fails("repeated-time-key", "abc", "has several keys");
    kit.fails("invalid-keys", "abc", "has several keys");
    kit.fails("embedded-time", "abc", "its JSON form lacks Name");
    kit.fails("nested-time", "abc", "its JSON form lacks Name");
    kit.fails("two-marshalers", "abc", "would lose its embedded Int");
    kit.fails("decode-any", "[9007199254740993]", "would be rounded");
    kit.fails("decode-any", "[1700000000123457000]", "would be rounded");
    kit.puts("decode-any", "[100000000000000000000]", "[1e+20]");
    kit.fails("pointer-marshaler", "abc", "has a pointer receiver");
    kit.fails("pointer-marshaler-in-map", "abc", "has a pointer receiver");
    let text = r#"{"Empty":{}}"#;
    let puts = json!([{"queue": "kit.out", "text": text, "content-type": "application/json"}]);
    assert_eq!(kit.wrong("omitted-error", "abc", puts), json!([]));
    kit.fails("error-and-defer", "disk on fire", "retry: disk on fire");
    kit.fails("defer-and-reject", "abc", "rejected: ");
}
