//! How handler failures in each language appear in `oncue task show`: the language's own error
//! message, and the source location if the language provides one.

use std::fs;
use std::path::Path;

use super::cases::MOST_FUEL;
use super::project::{Project, build, build_from, copy_into, large_plugin, require};
use crate::host::{Dirs, Host, oncue};
use crate::work::{outcome_of, task};

/// Long enough to show what a language's text costs; half of it are characters of two bytes.
const HUGE: usize = 1 << 20;

/// What one way to fail must leave.
struct Failure<'a> {
    body: &'a [u8],
    outcome: &'a str,
    /// Words that `task show` prints.
    words: &'a [&'a str],
}

impl Failure<'_> {
    fn check(&self, host: &Host) {
        let id = host.put("fails", self.body);
        let record = host.record_of("fails", &id);
        let (code, shown, errors) = oncue(host, &["task", "show", &task(&record).to_string()]);
        assert_eq!(code, 0, "{errors}");
        assert_eq!(outcome_of(&record, &id), self.outcome, "{shown}");
        for word in self.words {
            assert!(shown.contains(word), "no {word:?} in\n{shown}");
        }
        // Charged once, it goes with the same words.
        let letter = host.dead_letter(&id);
        assert_eq!(letter["outcome"], self.outcome, "{letter}");
    }
}

/// A body of text of which every character and byte is looked at.
fn huge(host: &Host, language: &str) {
    let text = format!("huge{}", "é".repeat((HUGE - 4) / 2));
    let id = host.put("fails", text.as_bytes());
    let record = host.record_of("fails", &id);
    assert_eq!(outcome_of(&record, &id), "committed", "{record}");
    let sum: u64 = text.bytes().map(u64::from).sum();
    let weighed = format!("{} characters, sum {sum}", text.chars().count());
    assert_eq!(host.bodies("fails.out"), [weighed]);
    let fuel = record["cost"]["fuel"].as_u64().expect("fuel");
    let peak = record["cost"]["peak-memory"].as_u64().expect("memory");
    eprintln!("{language}: 1 MiB of text: fuel {fuel}, peak memory {peak}");
    assert!(fuel < MOST_FUEL, "{fuel}");
}

/// Each instance has random numbers of its own, and an `async` function that neither waits nor
/// throws does its work.
fn draws_anew(host: &Host) {
    host.put_together("fails", &["random", "random"]);
    host.wait_for_depth("fails.out", 3);
    let drawn = host.bodies("fails.out");
    assert_ne!(drawn[1], drawn[2]);
}

fn check(language: &str, tools: &[&str], failures: &[Failure<'_>]) {
    check_then(language, tools, failures, |_| {});
}

fn check_then(language: &str, tools: &[&str], failures: &[Failure<'_>], more: fn(&Host)) {
    require(tools);
    check_project(
        language,
        &build(&format!("{language}/fails")),
        failures,
        more,
    );
}

fn check_project(language: &str, project: &Project, failures: &[Failure<'_>], more: fn(&Host)) {
    let home = Dirs::new();
    project.drop_into(&home);
    let host = home.start();
    host.define_plain("fails.out");
    let view = large_plugin(&host, "fails");
    assert!(!view["facts"].to_string().contains("unguarded"), "{view}");
    for failure in failures {
        failure.check(&host);
    }
    huge(&host, language);
    more(&host);
    host.wait_for_capacity();
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_rust_failures_are_readable() {
    let failures = [
        Failure {
            body: b"panic",
            outcome: "trapped",
            words: &[
                "boom from Rust",
                "src/lib.rs:",
                "backtrace:",
                "fails::panics",
            ],
        },
        Failure {
            body: b"\xff\xfe",
            outcome: "trapped",
            words: &["the body is text: Error::NotText", "backtrace:"],
        },
        Failure {
            body: b"oom",
            outcome: "over-memory",
            words: &["limit is 64 MiB", "raise memory", "memory allocation of"],
        },
    ];
    check("rust", &["cargo"], &failures);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_c_failures_are_readable() {
    let failures = [
        Failure {
            body: b"panic",
            outcome: "trapped",
            words: &["boom from C", "backtrace:", "panics"],
        },
        Failure {
            body: b"\xff\xfe",
            outcome: "trapped",
            words: &["the body is no text", "backtrace:"],
        },
        Failure {
            body: b"oom",
            outcome: "over-memory",
            words: &["limit is 64 MiB", "raise memory", "out of memory after"],
        },
    ];
    check("c", &["clang-19"], &failures);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_go_failures_are_readable() {
    let failures = [
        Failure {
            body: b"panic",
            outcome: "retry",
            words: &["panic: boom from Go", "goroutine 1", "fails/main.go:"],
        },
        Failure {
            body: b"\xff\xfe",
            outcome: "retry",
            words: &["the body is no text"],
        },
        Failure {
            body: b"oom",
            outcome: "over-memory",
            words: &["raise memory", "out of memory", "goroutine", "main.hoards"],
        },
    ];
    check("go", &["go"], &failures);
}

/// A handler without the template's event loop, which the host ends before it drops a promise.
fn dropped(body: &[u8]) -> Failure<'_> {
    Failure {
        body,
        outcome: "trapped",
        words: &["promise", "oncue new", "new Function"],
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_size_build_of_componentize_qjs_0_5_is_guarded() {
    require(&["npm"]);
    let place = tempfile::tempdir().expect("a temporary directory");
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("sample-plugins/languages");
    copy_into(&samples.join("javascript/fails"), place.path());
    let settings = place.path().join("oncue-project.toml");
    let tool = "build = \"npx --yes --prefer-offline componentize-qjs@0.5.0 --opt-size";
    let text = fs::read_to_string(&settings).expect("the project");
    fs::write(settings, text.replace("build = \"componentize-qjs", tool)).expect("written");
    let project = build_from(place.path(), "javascript-fails-0.5");
    let bodies = [
        "awaits",
        "throws in async",
        "waits for ever",
        "pending",
        "queues",
    ];
    let failures = bodies.map(|body| dropped(body.as_bytes()));
    check_project("javascript", &project, &failures, draws_anew);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_javascript_failures_are_readable() {
    let failures = [
        Failure {
            body: b"panic",
            outcome: "trapped",
            words: &[
                "boom from JavaScript",
                "at panics (/handler.js:",
                "backtrace:",
            ],
        },
        Failure {
            body: b"\xff\xfe",
            outcome: "trapped",
            words: &["not-text"],
        },
        Failure {
            body: b"oom",
            outcome: "over-memory",
            words: &["limit is 64 MiB", "raise memory"],
        },
        // Built without the template's event loop: the host ends what would be dropped.
        dropped(b"awaits"),
        dropped(b"throws in async"),
        dropped(b"waits for ever"),
        dropped(b"pending"),
        dropped(b"queues"),
    ];
    check_then("javascript", &["componentize-qjs"], &failures, draws_anew);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_typescript_failures_are_readable() {
    let failures = [
        Failure {
            body: b"panic",
            outcome: "trapped",
            words: &[
                "boom from TypeScript",
                "at panics (/out/handler.js:",
                "backtrace:",
            ],
        },
        Failure {
            body: b"\xff\xfe",
            outcome: "trapped",
            words: &["not-text"],
        },
        Failure {
            body: b"oom",
            outcome: "over-memory",
            words: &["limit is 64 MiB", "raise memory"],
        },
    ];
    check("typescript", &["tsc", "componentize-qjs"], &failures);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_python_failures_are_readable() {
    let failures = [
        Failure {
            body: b"panic",
            outcome: "trapped",
            words: &[
                "; stderr: ValueError: boom from Python",
                "Traceback (most recent call last):",
                "in panics",
                "backtrace:",
            ],
        },
        Failure {
            body: b"\xff\xfe",
            outcome: "trapped",
            words: &["Error_NotText"],
        },
        Failure {
            body: b"oom",
            outcome: "over-memory",
            words: &["limit is 64 MiB", "raise memory", "MemoryError"],
        },
        // Built without the template's entry module: the host sees what was dropped.
        Failure {
            body: b"async",
            outcome: "retry",
            words: &["works_later", "never awaited"],
        },
        Failure {
            body: b"generator",
            outcome: "retry",
            words: &["yields_later", "never awaited"],
        },
    ];
    check("python", &["componentize-py"], &failures);
}
