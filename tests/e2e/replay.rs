//! `oncue replay` reproduces failures that were recorded on a real host.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::closed_port;
use crate::host::{Dirs, Host};
use crate::web::Web;
use crate::work::sample;

const SECRET: &str = "open/sesame+4711";

/// A host, and somebody who works in its folder.
pub struct Desk {
    pub host: Host,
    pub home: Dirs,
}

impl Desk {
    pub fn start(home: Dirs) -> Self {
        // A replay finds what the host has compiled.
        fs::create_dir_all(home.path().join("oncue")).unwrap();
        let cache = home.path().join("oncue/compiled");
        if !cache.is_symlink() {
            std::os::unix::fs::symlink(home.data().join("plugins-cache"), cache).unwrap();
        }
        let host = home.start_with(&[], &[("ONCUE_SECRET_KEY", SECRET)]);
        Self { host, home }
    }

    pub fn with(samples: &[&str]) -> Self {
        let home = Dirs::new();
        samples
            .iter()
            .for_each(|name| home.drop_sample(sample(name)));
        let desk = Self::start(home);
        for name in samples {
            desk.host.wait_for_plugin(name, "ready");
        }
        desk
    }

    pub fn alter(&self, process: &str, attributes: &Value) {
        self.host
            .send_json("PATCH", &format!("/v1/processes/{process}"), attributes)
            .expect(200);
    }

    /// Puts a message whose first attempt makes it a dead letter; answers its id.
    pub fn fails(&self, queue: &str, body: impl AsRef<[u8]>) -> String {
        self.host.alter(queue, &json!({"backout-threshold": 1}));
        let id = self.host.put(queue, body.as_ref());
        self.host.dead_letter(&id);
        self.host.record_of(queue, &id);
        id
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.home.path().join(name), content).unwrap();
    }

    /// Runs a command that must exit so; answers its output, or with none what it said.
    #[track_caller]
    pub fn run(&self, arguments: &[&str], code: i32) -> String {
        let output = Command::new(env!("CARGO_BIN_EXE_oncue"))
            .args(arguments)
            .env("ONCUE_URL", &self.host.url)
            .env("XDG_CACHE_HOME", self.home.path())
            .current_dir(self.home.path())
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let [out, talk] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        assert_eq!(
            output.status.code(),
            Some(code),
            "{arguments:?}\n{out}{talk}"
        );
        if out.is_empty() { talk } else { out }
    }

    #[track_caller]
    pub fn replay(&self, arguments: &[&str], verdict: &str) -> Value {
        let line = [&["replay", "-o", "json", "--expect", verdict], arguments].concat();
        let report: Value = serde_json::from_str(&self.run(&line, 0)).unwrap();
        assert_eq!(report["verdict"], verdict);
        report
    }

    pub fn recording(&self, letter: &str) -> Value {
        let file = format!("{letter}.json");
        self.run(&["replay", letter, "--save", &file], 0);
        serde_json::from_slice(&fs::read(self.home.path().join(file)).unwrap()).unwrap()
    }
}

#[track_caller]
pub fn says(text: &impl ToString, words: &str) {
    let text = text.to_string();
    assert!(text.contains(words), "no {words:?} in {text}");
}

#[test]
fn a_failure_of_each_style_replays_to_the_same_end() {
    let cases = [
        ("backs-out", "tells its attempts"),
        ("sleeps", "in a get"),
        ("drain", "to a queue that is not there"),
        ("ends-badly", "spin"),
        ("ends-badly", "flood"),
        ("spin-sqs", "fail no stock"),
        ("wasi-messaging-echo", "to a queue that is not there"),
        ("http-echo", "to a queue that is not there"),
    ];
    let desk = Desk::with(&cases.map(|(name, _)| name));
    desk.host.define(
        "ends-badly.out",
        json!({"trigger": "none", "max-message-length": 1000}),
    );
    desk.alter("http-echo", &json!({"output": "nowhere"}));
    for (name, body) in cases {
        desk.replay(&[&desk.fails(name, body)], "same-end");
    }
}

#[test]
fn another_version_cures_ends_otherwise_or_diverges() {
    let desk = Desk::with(&["traps"]);
    let letter = desk.fails("traps", r#"{"kind":"book","amount":1}"#);
    let task = desk.host.record_of("traps", &letter)["id"].to_string();
    desk.run(&["task", "export", &task], 0);
    let case = format!("cases/task-{task}");
    says(&desk.run(&["replay", &task], 0), "reproduced: task");
    let with = |name| ["replay", &case, "--plugin", sample(name).component];
    says(&desk.run(&with("traps"), 1), "reproduced");
    says(
        &desk.run(&with("drain"), 4),
        "was recorded with the \"message\" style",
    );

    // The host's grants hold until a manifest is named.
    let report = desk.replay(&with("echo")[1..], "other-end");
    says(&report["replayed"], "no grant to put");
    says(&report["notes"], "grants.put; pass --manifest");
    let manifest = ["--manifest", sample("echo").manifest.unwrap()];
    let cured = desk.run(&[&with("echo")[..], &manifest].concat(), 0);
    says(&cured, "fixed: task");
    says(&cured, r#"echo.out: {"kind":"book""#);

    let report = desk.replay(&with("running-total")[1..], "diverged");
    let asked = json!({"call": 1, "recorded": null, "replayed": "read of state \"total.book\""});
    assert_eq!(report["first-difference"], asked);
}

#[test]
fn a_dead_letter_replays_after_a_crash_unless_it_was_to_stay_off_the_disk() {
    let desk = Desk::with(&["echo"]);
    let stored = [
        desk.fails("echo", b"\xff\0binary"),
        desk.fails("echo", "long ".repeat(400_000)),
    ];
    let loose = desk
        .host
        .put_with("echo", &[("oncue-persistence", "non-persistent")], b"x");
    let loose = desk.host.record_of("echo", &loose)["id"].to_string();
    desk.alter("echo", &json!({"recordings": "memory"}));
    let in_memory = [loose, desk.fails("echo", "x")];
    for source in &in_memory {
        desk.replay(&[source], "same-end");
    }
    desk.alter("echo", &json!({"recordings": "off"}));
    says(
        &desk.run(&["replay", &desk.fails("echo", "x")], 4),
        "has no recording",
    );

    desk.host.kill();
    let desk = Desk::start(desk.home);
    for source in &in_memory {
        says(&desk.run(&["replay", source], 4), "redrive the message");
    }
    says(&desk.replay(&[&stored[0]], "same-end")["puts"], "binary");
    let task = desk.replay(&[&stored[1]], "same-end")["task"].to_string();
    desk.host
        .post("/v1/queues/oncue.dead-letter/clear", b"")
        .expect(200);
    says(
        &desk.replay(&[&task], "diverged")["replayed"],
        "the body of message",
    );
}

#[test]
fn a_reused_instance_is_named_as_a_reason_to_differ() {
    let desk = Desk::with(&["batch-settle"]);
    desk.host.define_plain("settled");
    let alone = desk.fails("batch-settle", "trap");
    assert_eq!(desk.replay(&[&alone], "same-end")["notes"], json!([]));
    let second = &desk.host.put_together("batch-settle", &["good", "trap"])[1];
    desk.host.dead_letter(second);
    let report = desk.replay(&[second], "same-end");
    says(&report["notes"], "had handled other messages");
    assert_eq!(report["first-difference"], json!(null));
}

#[test]
fn responses_and_their_errors_are_replayed_without_network_or_secrets() {
    let (desk, web) = (Desk::with(&["http-client"]), Web::start());
    let (origin, closed) = (web.origin(), closed_port::url());
    desk.alter(
        "http-client",
        &json!({"grants": {"http": [origin, closed], "secrets": ["key"]}}),
    );
    // It fails when it puts what it was answered, for want of the queue.
    for (asked, told) in [
        (
            format!("{origin}/hello times=2"),
            "200 5 hello\n200 5 hello",
        ),
        (closed.clone(), "ConnectionRefused"),
        (format!("{origin}/drip between=20"), "ConnectionReadTimeout"),
        (
            format!("{origin}/large"),
            "HttpResponseBodySize(Some(1099511627776))",
        ),
        (format!("{origin}/echo post={SECRET}"), "oncue-secret-key"),
        (format!("{origin}/hello?key={SECRET}"), "200 5 hello"),
    ] {
        let letter = desk.fails("http-client", &asked);
        let requests = web.requests();
        let report = desk.replay(&[&letter], "same-end");
        says(&report["puts"][0]["text"].as_str().unwrap(), told);
        let mut recording = desk.recording(&letter);
        assert!(!recording.to_string().contains("sesame"), "{recording}");
        recording["calls"] = json!([]);
        desk.write("unanswered.json", recording.to_string());
        desk.replay(&["unanswered.json"], "diverged");
        assert_eq!(web.requests(), requests);
    }
    let long = desk.fails("http-client", format!("{origin}/echo sends=1100000"));
    let report = desk.replay(&[&long], "diverged");
    says(
        &report["replayed"],
        "complete response body for the HTTP request POST",
    );
    says(&report["notes"], "the recording is incomplete");
}

#[test]
fn what_cannot_be_replayed_is_refused_with_its_cure() {
    let desk = Desk::with(&["traps"]);
    let letter = desk.fails("traps", "x");
    let mut recording = desk.recording(&letter);
    says(
        &desk.run(&["replay", &letter, "--save", &format!("{letter}.json")], 4),
        "already exists",
    );
    says(&desk.run(&["replay", "4711"], 3), "is not known");
    says(&desk.run(&["replay", "gone.json"], 3), "gone.json");
    recording["component"] = json!({"plugin": "other", "digest": "0", "style": "message"});
    for (text, code, cure) in [
        ("{}", 2, "--save FILE"),
        (r#"{"oncue-recording": 2}"#, 2, "of format 2"),
        (&format!("\u{feff}{recording}"), 3, "--plugin FILE"),
    ] {
        desk.write("file.json", text);
        says(&desk.run(&["replay", "file.json"], code), cure);
    }
}

#[test]
fn a_fix_is_given_the_state_that_the_failure_never_read() {
    let desk = Desk::with(&["traps"]);
    desk.alter("traps", &json!({"grants": {"put": ["totals"]}}));
    let letter = desk.fails("traps", r#"{"kind":"book","amount":1}"#);
    let fix = [
        letter.as_str(),
        "--plugin",
        sample("running-total").component,
    ];
    says(&desk.replay(&fix, "diverged")["replayed"], "--state");
    for (state, total) in [("total.book=41", ":42}"), ("total.book", ":1}")] {
        let report = desk.replay(&[&fix[..], &["--state", state]].concat(), "cured");
        says(&report["puts"][0]["text"], total);
    }
    let twice = ["replay", &letter, "--state", "a", "--state", "a=1"];
    says(&desk.run(&twice, 2), "given twice");

    // A component without a manifest has no limits that could differ from the recorded ones.
    desk.alter("traps", &json!({"memory": "48 MiB"}));
    let letter = desk.fails("traps", r#"{"kind":"book","amount":2}"#);
    desk.write("bare.wasm", fs::read(sample("traps").component).unwrap());
    let report = desk.replay(&[letter.as_str(), "--plugin", "bare.wasm"], "same-end");
    let notes = report["notes"].to_string();
    assert!(!notes.contains("manifest"), "{notes}");
}

#[test]
fn an_export_warns_that_its_case_sends_real_requests() {
    let desk = Desk::with(&["traps"]);
    for origins in [vec![], vec![closed_port::url()]] {
        desk.alter("traps", &json!({"grants": {"http": origins}}));
        let letter = desk.fails("traps", "x");
        let task = desk.host.record_of("traps", &letter)["id"].to_string();
        let output = Command::new(env!("CARGO_BIN_EXE_oncue"))
            .args(["task", "export", &task, "--url", &desk.host.url])
            .current_dir(desk.home.path())
            .output()
            .unwrap();
        let talk = String::from_utf8(output.stderr).unwrap();
        assert_eq!(talk.contains("really sends"), !origins.is_empty(), "{talk}");
    }
}

#[test]
fn a_success_is_inconclusive_if_the_failed_version_succeeds_too() {
    let desk = Desk::with(&["echo"]);
    let mut recording = desk.recording(&desk.fails("echo", "x"));
    // As if a busy host had ended a call that was going well.
    recording["outcome"] = json!("past-deadline");
    recording["calls"] = json!([]);
    desk.write("late.json", recording.to_string());
    let manifest = "[process]\ndeadline = \"17s\"\n[process.grants]\nput = [\"echo.out\"]\n";
    desk.write("longer.toml", manifest);
    let fix = ["late.json", "--manifest", "longer.toml"];
    says(&desk.replay(&fix, "inconclusive")["notes"], "also succeeds");
    desk.run(&[&["replay"], &fix[..]].concat(), 1);
}

#[test]
fn a_failure_that_may_be_luck_is_not_cured_without_the_failed_version() {
    let desk = Desk::with(&["traps"]);
    desk.alter("traps", &json!({"grants": {"put": ["echo.out"]}}));
    let mut recording = desk.recording(&desk.fails("traps", "x"));
    recording["component"]["digest"] = json!("0".repeat(64));
    recording["outcome"] = json!("past-deadline");
    desk.write("late.json", recording.to_string());
    let fix = ["late.json", "--plugin", sample("echo").component];
    says(&desk.replay(&fix, "inconclusive")["notes"], "failed.wasm");
}

#[test]
fn a_manifest_is_not_credited_with_the_success_of_another_version() {
    let desk = Desk::with(&["traps"]);
    let mut recording = desk.recording(&desk.fails("traps", "x"));
    // The version that failed is gone, and the current folder has a newer build.
    recording["component"]["digest"] = json!("0".repeat(64));
    recording["component"]["plugin"] = json!("rebuilt");
    desk.write("failure.json", recording.to_string());
    desk.write("rebuilt.wasm", fs::read(sample("echo").component).unwrap());
    let manifest = sample("echo").manifest.unwrap();
    let replay = ["replay", "failure.json", "--manifest", manifest];
    says(&desk.run(&replay, 3), "--plugin FILE");
    let named = [&replay[..], &["--plugin", "rebuilt.wasm"]].concat();
    says(&desk.run(&named, 0), "fixed: task");
}

#[test]
fn no_fix_is_reported_unless_the_failure_is_reproduced() {
    let desk = Desk::with(&["traps"]);
    desk.alter("traps", &json!({"grants": {"put": ["echo.out"]}}));
    let recording = desk.recording(&desk.fails("traps", "x"));
    let notes = |recording: &Value, verdict: &str| {
        desk.write("failure.json", recording.to_string());
        let fix = ["failure.json", "--plugin", sample("echo").component];
        desk.replay(&fix, verdict)["notes"].to_string()
    };
    assert!(!notes(&recording, "cured").contains("failed.wasm"));
    for (field, value) in [("detail", "another cause"), ("outcome", "out-of-fuel")] {
        let mut other = recording.clone();
        other[field] = json!(value);
        says(&notes(&other, "inconclusive"), "ends differently");
    }

    let mut elsewhere = recording.clone();
    elsewhere["component"]["digest"] = json!("0".repeat(64));
    says(&notes(&elsewhere, "cured"), "failed.wasm");
    elsewhere["failed-on"] = json!([]);
    elsewhere["calls"] = json!([{"call": "commit", "answer": {"refused": {"other": "23505"}}}]);
    says(&notes(&elsewhere, "inconclusive"), "a commit was refused");
}

/// Builds a command that runs `first`, and then runs `late` if the clock advances during a sleep.
fn timed_command(first: &str, late: &str) -> Vec<u8> {
    let text = format!(
        r#"(module
        (import "wasi_snapshot_preview1" "clock_time_get"
            (func $time (param i32 i64 i32) (result i32)))
        (import "wasi_snapshot_preview1" "poll_oneoff"
            (func $poll (param i32 i32 i32 i32) (result i32)))
        (memory (export "memory") 1)
        (func $now (result i64)
            (drop (call $time (i32.const 0) (i64.const 0) (i32.const 256)))
            (i64.load (i32.const 256)))
        (func (export "_start") (local $from i64)
            {first}
            (local.set $from (call $now))
            (i32.store (i32.const 80) (i32.const 1))
            (i64.store (i32.const 88) (i64.const 5000000))
            (drop (call $poll (i32.const 64) (i32.const 128) (i32.const 1) (i32.const 192)))
            (if (i64.ne (call $now) (local.get $from)) (then {late}))))"#
    );
    wat::parse_str(text).unwrap()
}

#[test]
fn an_extra_clock_reading_is_not_reported_as_a_fix() {
    let desk = Desk::with(&[]);
    let log = "(drop (call $now))";
    let late = format!("{log} unreachable");
    let deployed = desk.home.plugins().join("timed.wasm");
    fs::write(deployed, timed_command("", &late)).unwrap();
    desk.host.wait_for_plugin("timed", "ready");
    let mut recording = desk.recording(&desk.fails("timed", "x"));
    // The last two readings follow each other immediately, so a coarse clock makes them equal.
    recording["clocks"]["wall"][2] = recording["clocks"]["wall"][1].clone();
    desk.write("failure.json", recording.to_string());

    let fix = ["failure.json", "--plugin", "new.wasm"];
    desk.write("new.wasm", timed_command(log, &late));
    says(&desk.replay(&fix, "inconclusive")["notes"], "running clock");
    desk.write("new.wasm", timed_command(log, log));
    desk.replay(&fix, "cured");
}

#[test]
fn a_delay_that_a_running_clock_does_not_repeat_is_not_reported_as_fixed() {
    let desk = Desk::with(&[]);
    // Fails at today's date, to get a recording, and otherwise only after a delay of an hour.
    let late = "(if (i32.or (i64.gt_u (local.get $from) (i64.const 1000000000000000000))
        (i64.gt_u (i64.sub (call $now) (local.get $from)) (i64.const 3600000000000)))
        (then unreachable))";
    let deployed = desk.home.plugins().join("timed.wasm");
    fs::write(deployed, timed_command("", late)).unwrap();
    desk.host.wait_for_plugin("timed", "ready");
    let mut recording = desk.recording(&desk.fails("timed", "x"));
    let two_hours = 7_200_000_000_000_u64;
    recording["clocks"]["wall"] = json!([1, two_hours, two_hours]);
    desk.write("failure.json", recording.to_string());
    desk.replay(&["failure.json"], "same-end");

    desk.write("new.wasm", timed_command("(drop (call $now))", late));
    let report = desk.replay(&["failure.json", "--plugin", "new.wasm"], "inconclusive");
    says(&report["notes"], "recorded timing");
}

#[test]
fn a_put_that_the_output_queue_would_refuse_is_not_reported_as_a_fix() {
    let desk = Desk::with(&["traps"]);
    desk.alter("traps", &json!({"grants": {"put": ["echo.out"]}}));
    let mut recording = desk.recording(&desk.fails("traps", "xx"));
    recording["process"]["output"] = json!("echo.out");
    recording["max-output"] = json!(1);
    desk.write("failure.json", recording.to_string());
    let fix = ["failure.json", "--plugin", sample("echo").component];
    says(&desk.replay(&fix, "inconclusive")["notes"], "may refuse");
}
