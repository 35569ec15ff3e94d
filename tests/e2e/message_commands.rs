//! Finding and repairing messages from the command line, and how bodies are read and printed.

use std::process::Command;

use serde_json::json;

use crate::host::{Host, oncue};
use crate::operate::{dead_letter, done, json_of, with_input, with_queues};

fn command(host: &Host, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_oncue"));
    command.args(arguments).env("ONCUE_URL", &host.url);
    command
}

/// What a command shows on a terminal of 90 columns.
fn on_a_terminal(host: &Host, arguments: &str) -> String {
    let line = format!(
        "stty cols 90 rows 24; '{}' {arguments}",
        env!("CARGO_BIN_EXE_oncue")
    );
    let output = Command::new("script")
        .args(["-qec", &line, "/dev/null"])
        .env("ONCUE_URL", &host.url)
        .output();
    String::from_utf8(output.expect("script of util-linux").stdout).unwrap()
}

#[test]
fn a_dead_letter_is_searched_edited_and_followed() {
    let (_home, host) = with_queues();
    let id = dead_letter(&host, "q", "negative", b"amount -5");
    let other = dead_letter(&host, "q", "late", b"amount 7");
    let out = done(&host, &["dlq", "list", "--search", "AMOUNT -"]);
    assert!(out.contains("amount -5") && !out.contains(&other), "{out}");
    assert!(done(&host, &["message", "find", &id]).ends_with("amount -5\n"));
    let narrow = on_a_terminal(&host, "dlq list --messages");
    assert!(narrow.contains(&id) && !narrow.contains("PRI"), "{narrow}");
    let resend = ["message", "resend", "oncue.dead-letter", &id];
    for (editor, code) in [("false", 1), ("true", 4), ("sed -i s/-//", 0)] {
        let ended = command(&host, &resend)
            .arg("--edit")
            .env("VISUAL", editor)
            .output();
        assert_eq!(
            ended.expect("it runs").status.code(),
            Some(code),
            "{editor}"
        );
    }
    assert_eq!(host.bodies("q"), ["amount 5"]);
    let found = json_of(&host, &["browse", "q", "--search", &id]);
    let copy = found["messages"][0]["id"].as_str().expect("the copy");
    done(&host, &["message", "resend", "q", copy, "--to", "r"]);
    done(&host, &resend);
    let tree = done(&host, &["message", "lineage", copy]);
    for part in [
        "\n│ now on oncue.dead-letter: negative\n├─ q ",
        "\n│  └─ r ",
        "\n└─ q ",
    ] {
        assert!(tree.contains(part), "{tree}");
    }
    assert_eq!(json_of(&host, &["queue", "retry", "q"])["retried"], 0);
}

#[test]
fn an_import_warns_about_a_lost_idempotency_key() {
    let (_home, host) = with_queues();
    let pending = serde_json::json!({"had-idempotency-key": true});
    let record = serde_json::json!({"reason": "hop-limit", "queue": "q", "pending": pending});
    let line = serde_json::json!({"id": "1".repeat(24), "body": "a", "dead-letter": record});
    for is_new in [true, false] {
        let (code, _, talk) = with_input(&host, &["dlq", "import", "-"], &line.to_string());
        assert_eq!(code, 0, "{talk}");
        assert_eq!(talk.contains("had an idempotency key"), is_new, "{talk}");
    }
}

#[test]
fn an_export_is_imported_once_across_a_crash_and_a_fault_names_its_line() {
    let (home, host) = with_queues();
    dead_letter(&host, "q", "broken", &[0xff, 0]);
    dead_letter(&host, "r", "late", "größe".as_bytes());
    let export = done(&host, &["dlq", "export"]);
    done(&host, &["dlq", "discard", "--all", "--yes"]);
    let import = ["dlq", "import", "-"];
    for (line, fault) in [
        ("{", "line 4 is incomplete"),
        ("{}", "line 4: \"id\" is missing"),
    ] {
        let (code, _, talk) = with_input(&host, &import, &format!("{export}\n{line}"));
        assert!(code != 0 && talk.contains(fault), "{talk}");
    }
    assert_eq!(
        with_input(&host, &import, export.lines().next().unwrap()).0,
        0
    );
    host.kill();
    let host = home.start();
    let file = home.path().join("from-powershell");
    let utf16: Vec<u8> = format!("\u{feff}{export}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    std::fs::write(&file, utf16).unwrap();
    let counts = json_of(&host, &["dlq", "import", file.to_str().unwrap()]);
    assert_eq!(
        counts,
        json!({"imported": 1, "present": 0, "repeated": 1, "expired": 0})
    );
    done(&host, &["dlq", "redrive", "--all"]);
    assert_eq!(host.bodies("r"), ["größe"]);
    assert_eq!(host.post("/v1/queues/q/get", &[]).body, [0xff, 0]);
}

#[test]
fn dead_letters_are_not_imported_to_an_unrelated_queue() {
    let (_home, host) = with_queues();
    dead_letter(&host, "q", "broken", b"x");
    let export = done(&host, &["dlq", "export"]);
    done(&host, &["dlq", "discard", "--all", "--yes"]);
    let import = ["dlq", "import", "-", "--queue", "r"];
    let (code, _, talk) = with_input(&host, &import, &export);
    assert!(code != 0 && talk.contains("then redrive"), "{talk}");
    assert_eq!(host.depth("r"), 0);
    host.alter("q", &json!({"backout-queue": "r"}));
    assert_eq!(with_input(&host, &import, &export).0, 0);
    assert_eq!(host.depth("r"), 1);
}

#[test]
fn an_empty_pipe_sends_no_copy() {
    let (_home, host) = with_queues();
    let id = dead_letter(&host, "q", "broken", b"x");
    let resend = ["message", "resend", "oncue.dead-letter", &id, "-f", "-"];
    assert_eq!(with_input(&host, &resend, "").0, 4);
    assert_eq!(host.depth("q"), 0);
}

#[test]
fn a_second_resend_of_a_dead_letter_warns() {
    let (_home, host) = with_queues();
    let id = dead_letter(&host, "q", "late", b"x");
    for is_warned in [false, true] {
        let resend = ["--quiet", "message", "resend", "oncue.dead-letter", &id];
        let (code, _, talk) = oncue(&host, &resend);
        assert_eq!((code, talk.contains("already resent")), (0, is_warned));
    }
    let resend = ["-o", "json", "message", "resend", "oncue.dead-letter", &id];
    assert!(oncue(&host, &resend).1.contains("already-resent"));
}

#[test]
fn a_resend_warns_about_an_unset_property_that_the_original_lacks() {
    let (_home, host) = with_queues();
    for (name, is_warned) in [("regoin", true), ("region", false)] {
        let id = done(&host, &["put", "q", "x", "--property", "region=eu"]);
        let resend = [
            "message",
            "resend",
            "q",
            id.trim(),
            "--remove",
            "--unset",
            name,
        ];
        let (code, _, talk) = oncue(&host, &resend);
        assert_eq!((code, talk.contains("--unset")), (0, is_warned), "{talk}");
    }
}

#[test]
fn a_resend_warns_about_a_dropped_expiry_and_a_kept_compression_label() {
    let (_home, host) = with_queues();
    let (gzip, utf8) = ("amqp-content-encoding=gzip", "amqp-content-encoding=UTF-8");
    let unset = "--body y --unset amqp-content-encoding";
    for (put, edit, warning) in [
        (["--expiry", "1h"], "--body y", Some("expiry time")),
        (["--expiry", "1h"], "--expiry 2h", None),
        (["--property", gzip], "--body y", Some("encoding \"gzip\"")),
        (
            ["--property", &gzip[5..]],
            "--body y",
            Some("--unset content-"),
        ),
        (["--property", gzip], "--priority 1", None),
        (["--property", gzip], unset, None),
        (["--property", utf8], "--body y", None),
    ] {
        let id = done(&host, &["put", "q", "x", put[0], put[1]]);
        let line = format!("message resend q {} --remove {edit}", id.trim());
        let (code, _, talk) = oncue(&host, &Vec::from_iter(line.split(' ')));
        let is_warned = talk.contains(warning.unwrap_or("warning"));
        assert_eq!((code, is_warned), (0, warning.is_some()), "{line}: {talk}");
    }
}

#[test]
fn a_resend_of_an_expired_dead_letter_warns() {
    let (_home, host) = with_queues();
    dead_letter(&host, "q", "late", b"x");
    let mut line: serde_json::Value =
        serde_json::from_str(&done(&host, &["dlq", "export"])).unwrap();
    line["dead-letter"]["expired"] = true.into();
    let (_home, host) = with_queues();
    assert_eq!(
        with_input(&host, &["dlq", "import", "-"], &line.to_string()).0,
        0
    );
    let listed = json_of(&host, &["browse", "oncue.dead-letter"]);
    let id = listed["messages"][0]["id"].as_str().unwrap();
    let (code, _, talk) = oncue(&host, &["message", "resend", "oncue.dead-letter", id]);
    assert_eq!((code, talk.contains("has expired")), (0, true), "{talk}");
}

#[test]
fn raw_with_json_output_warns_about_the_ignored_option() {
    let (_home, host) = with_queues();
    let id = host.put("q", b"x");
    let (code, out, talk) = oncue(&host, &["message", "show", "q", &id, "--raw", "--json"]);
    assert_eq!((code, out.as_str()), (0, "x"));
    assert!(talk.contains("-o json is ignored"), "{talk}");
    let (code, out, talk) = oncue(&host, &["get", "q", "--raw", "--json"]);
    assert!(code == 0 && talk.contains("--raw is ignored"), "{talk}");
    let message: serde_json::Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!(message["body"], "x");
}

#[test]
fn the_refusal_of_a_long_body_is_read() {
    let (_home, host) = with_queues();
    let (_, _, talk) = with_input(&host, &["put", "q", "-"], &"x".repeat(17 << 20));
    assert!(talk.contains("[body-too-large]"), "{talk}");
    assert_eq!(
        with_input(&host, &["put", "q", "-"], &"x".repeat(1 << 20)).0,
        0
    );
}

#[test]
fn a_body_goes_into_a_pipe_byte_for_byte() {
    let (_home, host) = with_queues();
    for body in [&b"\xff\0\n"[..], b"a\r\nb\x1b"] {
        host.put("q", body);
        assert_eq!(command(&host, &["get", "q"]).output().unwrap().stdout, body);
    }
    done(&host, &["put", "q", "a\rb", "--count", "2"]);
    assert_eq!(done(&host, &["get", "q", "--max", "2"]), "a\rb\na\rb\n");
}

#[test]
fn quiet_keeps_the_warning_about_a_body_printed_as_base64() {
    let (_home, host) = with_queues();
    host.put("q", &b"\xff\0"[..]);
    let (code, out, talk) = oncue(&host, &["get", "q", "--max", "2", "-q"]);
    assert_eq!((code, out.as_str()), (0, "/wA=\n"));
    assert!(talk.starts_with("warning: "), "{talk}");
}

#[test]
fn lines_of_json_put_as_one_message_draw_a_hint() {
    let (_home, host) = with_queues();
    for (body, is_hinted) in [("{}\r\n{}\r\n", true), ("{\n}\n", false), ("{}\n", false)] {
        let (code, _, talk) = oncue(&host, &["put", "q", body]);
        assert_eq!((code, talk.contains("--lines")), (0, is_hinted), "{body}");
    }
}

#[test]
fn ids_begin_their_own_lines_beside_the_progress_on_a_terminal() {
    let (_home, host) = with_queues();
    let shown = on_a_terminal(&host, "put q x --count 501");
    assert!(shown.contains("500 messages put\r\x1b[K"), "{shown:?}");
}

#[test]
fn a_message_with_the_most_properties_is_put_and_read() {
    let (_home, host) = with_queues();
    let properties = (0..256).map(|number| format!("--property=P{number}=a+b c"));
    let put = command(&host, &["put", "q", "x"])
        .args(properties)
        .output()
        .unwrap();
    assert!(put.status.success(), "{put:?}");
    assert_eq!(host.browse("q")[0]["properties"]["P255"], "a+b c");
    host.post("/v1/queues/q/get", &[]).expect(200);
}

#[test]
fn an_import_and_a_resend_stop_reading_at_max_size() {
    let home = crate::host::Dirs::new();
    let host = home.start();
    host.define_plain("q");
    let id = host.put("q", b"x");
    for filler in ["x", "\n", "\0"] {
        let file = home.path().join("input");
        std::fs::write(&file, filler.repeat(2_000)).expect("written");
        let file = file.to_str().expect("UTF-8");
        let resend = ["message", "resend", "q", &id, "--file", file];
        for command in [&["dlq", "import", file][..], &resend[..]] {
            let (code, _, err) = oncue(&host, &[command, &["--max-size", "1KiB"]].concat());
            assert!(
                code == 2 && err.contains("raise --max-size"),
                "{command:?}: {err}"
            );
        }
    }
    assert_eq!(host.depth("q"), 1);
}

#[test]
fn a_search_finds_messages_on_every_queue() {
    let home = crate::host::Dirs::new();
    let host = home.start();
    for (queue, body) in [
        ("first", "order 4711"),
        ("other", "hay"),
        ("second", "paid 4711"),
    ] {
        host.define_plain(queue);
        host.put(queue, body.as_bytes());
    }
    let (code, out, err) = oncue(&host, &["message", "search", "4711"]);
    assert_eq!(code, 0, "{err}");
    let queues: Vec<_> = out
        .lines()
        .filter_map(|line| line.split(' ').next())
        .collect();
    assert_eq!(queues, ["QUEUE", "first", "second"]);
}

#[test]
fn a_batch_larger_than_max_depth_is_too_large_and_the_command_splits_it() {
    let home = crate::host::Dirs::new();
    let host = home.start();
    host.define("q", json!({"trigger": "none", "max-depth": 150}));
    let unit = |count| {
        let puts = vec![json!({"queue": "q", "body": "x"}); count];
        host.send_json("POST", "/v1/units", &json!({"puts": puts}))
    };
    let refused = unit(151).expect(413);
    assert_eq!(refused.json()["code"], "unit-too-large");
    assert_eq!(refused.header("retry-after"), None);
    unit(100).expect(201);
    // This one fits once the queue is drained, and the error states the real depth.
    let refused = unit(100).expect(429).json();
    assert!(
        refused.to_string().contains("depth 100 of 150"),
        "{refused}"
    );
    let (code, ids, err) = oncue(&host, &["put", "q", "x", "--count", "200"]);
    assert!(
        code == 4 && err.contains("after 50 messages") && err.contains("[queue-full]"),
        "{err}"
    );
    assert_eq!((ids.lines().count(), host.depth("q")), (50, 150));
}

#[test]
fn a_redrive_of_several_queues_skips_what_has_failed_since_it_started() {
    let (_home, host) = with_queues();
    host.alter("q", &json!({"backout-threshold": 1, "backout-queue": "r"}));
    let fail = |body: &[u8]| {
        host.put("q", body);
        let got = host.post("/v1/queues/q/get", &[]).expect(200);
        done(
            &host,
            &["lease", "nack", got.header("oncue-lease").unwrap()],
        );
    };
    fail(b"old");
    let first = host.post("/v1/queues/oncue.dead-letter/redrive", &[]);
    let filter = json!({"failed-before": first.json()["started"]});
    fail(b"new");
    let second = host.send_json("POST", "/v1/queues/r/redrive", &filter);
    assert_eq!(second.expect(200).json()["redriven"], 1);
    assert_eq!([host.bodies("q"), host.bodies("r")], [["old"], ["new"]]);
}

#[test]
fn redrive_all_moves_a_message_that_fails_again_at_once_only_once() {
    let desk = crate::replay::Desk::with(&["traps"]);
    let host = &desk.host;
    host.define_plain("failed");
    let fail = |count: u64, holder: &str| {
        (0..count).for_each(|_| drop(host.put("traps", b"x")));
        host.wait_for_depth(holder, count);
    };
    let backoff = json!({"initial": "1ms", "max": "1ms"});
    host.alter(
        "traps",
        &json!({"backout-threshold": 1, "backoff": backoff}),
    );
    fail(20, "oncue.dead-letter");
    host.alter("traps", &json!({"backout-queue": "failed"}));
    fail(1, "failed");
    let out = done(host, &["redrive", "--all", "-o", "json"]);
    let result: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!(result["redriven"], 21);
}

#[test]
fn an_export_and_an_import_keep_a_group_in_order() {
    let (_home, host) = with_queues();
    for step in ["1", "2", "3"] {
        let put = ["put", "q", step, "--group", "g", "--priority", step];
        done(&host, &put);
        let got = host.post("/v1/queues/q/get", &[]).expect(200);
        let lease = got.header("oncue-lease").expect("a lease").to_owned();
        host.post(&format!("/v1/leases/{lease}/nack"), &[])
            .expect(204);
    }
    // A discard with `--max` takes the oldest, so an export must take the same messages.
    let oldest = json_of(&host, &["dlq", "export", "--max", "1"]);
    assert_eq!(oldest["body"], "1");
    let export = done(&host, &["dlq", "export"]);
    let by_id = ["dlq", "export", oldest["id"].as_str().expect("an id")];
    assert_eq!(done(&host, &by_id).lines().count(), 1);
    done(&host, &["dlq", "discard", "--all", "--yes"]);
    let (code, _, talk) = oncue(&host, &by_id);
    assert!(code != 0 && talk.contains(by_id[2]), "{code} {talk}");
    assert_eq!(with_input(&host, &["dlq", "import", "-"], &export).0, 0);
    done(&host, &["dlq", "redrive", "--all"]);
    for step in ["1", "2", "3"] {
        assert_eq!(done(&host, &["get", "q"]).trim_end(), step);
    }
}

#[test]
fn a_closed_stdout_is_refused_and_a_discarded_one_is_not() {
    let (_home, host) = with_queues();
    done(&host, &["put", "q", "a", "--count", "2"]);
    let shell = |line: &str| {
        let output = Command::new("sh")
            .args(["-c", &format!("\"$0\" {line}"), env!("CARGO_BIN_EXE_oncue")])
            .env("ONCUE_URL", &host.url)
            .output()
            .expect("a shell");
        let talk = String::from_utf8_lossy(&output.stderr);
        (output.status.success(), talk.contains("stdout is closed"))
    };
    for line in [
        "get q >&-",
        "get q <&- >&-",
        "backup - >&-",
        "dlq export >&-",
    ] {
        assert_eq!(shell(line), (false, true), "{line}");
    }
    // The second form is how Python and daemon(3) open the device.
    for line in ["get q >/dev/null", "get q 1<>/dev/null"] {
        assert_eq!(shell(line), (true, false), "{line}");
    }
}

#[test]
fn the_status_counts_dead_letters_on_backout_queues() {
    let (_home, host) = with_queues();
    let attributes = json!({ "trigger": "none", "backout-threshold": 1, "backout-queue": "r" });
    host.define("s", attributes);
    dead_letter(&host, "q", "no", b"a");
    dead_letter(&host, "s", "no", b"b");
    host.put("r", b"not a dead letter");
    let status = json_of(&host, &["status"]);
    assert_eq!(status["dead-letters"], 1);
    assert_eq!(status["backout-dead-letters"], 1);
    let ready = done(&host, &["check", "ready"]);
    assert!(ready.contains("dead-letters=2;"), "{ready}");
}

#[test]
fn a_broken_pipe_does_not_stop_a_put_or_a_script() {
    let (home, host) = with_queues();
    let input = home.path().join("input");
    let run = |arguments: &[&str], text: &str| {
        std::fs::write(&input, text).expect("written");
        let stdin = std::fs::File::open(&input).expect("opened");
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let mut command = command(&host, arguments);
        let output = command.stdin(stdin).stdout(writer).output();
        output.expect("it ran").status.code()
    };
    // One more line than fits in a unit of work.
    assert_eq!(run(&["put", "q", "--lines"], &"a\n".repeat(501)), Some(0));
    assert_eq!(host.depth("q"), 501);

    // The script's output exceeds the output buffer before its last command is refused.
    let script = "DISPLAY QLOCAL('q') ALL\n".repeat(100) + "BOGUS\n";
    assert_eq!(run(&["mqsc"], &script), Some(4));
}

#[test]
fn a_get_returns_the_messages_that_it_cannot_print() {
    let (_home, host) = with_queues();
    done(&host, &["queue", "alter", "q", "backout-threshold=1"]);
    done(&host, &["put", "q", "one"]);
    done(&host, &["put", "q", "two"]);
    for format in ["table", "json"] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let get = ["get", "q", "--max", "2", "-o", format];
        let output = command(&host, &get).stdout(writer).output();
        assert_eq!(output.expect("it ran").status.code(), Some(0), "{format}");
    }
    assert_eq!(done(&host, &["get", "q", "--max", "2"]), "one\ntwo\n");
}

#[test]
fn the_status_of_a_queue_without_a_trigger_reports_fullness_and_leases() {
    let (_home, host) = with_queues();
    done(&host, &["queue", "alter", "q", "max-depth=1"]);
    done(&host, &["put", "q", "x"]);
    let page = String::from_utf8(host.get("/queues/q").expect(200).body).unwrap();
    assert!(page.contains("is full (1 of 1"), "{page}");
    done(&host, &["get", "q", "--keep", "--lease", "14m 51s"]);
    let out = done(&host, &["explain", "q"]);
    assert!(
        out.contains("(1 leased)") && !out.contains("messages wait"),
        "{out}"
    );
}
