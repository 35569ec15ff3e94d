//! The commands that list, export, redrive and discard dead letters.

use serde_json::{Value, json};

use super::{dead_letter, done, json_of, with_queues};
use crate::auth::{run, token};
use crate::host::{Dirs, oncue};

#[test]
fn neither_redrive_command_takes_all_dead_letters_unasked() {
    let (_home, host) = with_queues();
    dead_letter(&host, "q", "no", b"x");
    for line in [
        "redrive",
        "redrive oncue.dead-letter",
        "redrive --max 5",
        "dlq redrive",
    ] {
        let (code, _, talk) = oncue(&host, &line.split(' ').collect::<Vec<_>>());
        assert!(code == 2 && talk.contains("--all"), "{line}: {talk}");
    }
    assert_eq!(host.depth("q"), 0);
    done(&host, &["redrive", "--all"]);
    assert_eq!(host.depth("q"), 1);
}

#[test]
fn a_command_reports_an_effect_that_does_not_apply() {
    let (_home, host) = with_queues();
    dead_letter(&host, "q", "no", b"x");
    dead_letter(&host, "r", "no", b"y");
    for (line, exit, text) in [
        ("queue alter q", 0, "is unchanged"),
        ("queue alter q backout-queue=typo", 0, "does not exist"),
        ("queue alter q backout-queue=r", 0, "is altered"),
        ("queue delete r", 0, "the deleted backout queue"),
        ("trigger on q", 0, "still held"),
        ("tasks --queue typo", 0, "does not exist"),
        ("dlq list --from typo", 0, "does not exist"),
        ("dlq redrive --from typo", 0, "does not exist"),
        (
            "dlq redrive --from q --queue oncue.dead-letter",
            0,
            "1 message redriven",
        ),
        (
            "dlq redrive --from q --queue oncue.dead-letter",
            0,
            "oncue dlq list",
        ),
        (
            "dlq redrive --all --queue oncue.dead-letter",
            4,
            "0 messages redriven, 1 skipped",
        ),
    ] {
        let (code, _, talk) = oncue(&host, &line.split(' ').collect::<Vec<_>>());
        assert!(code == exit && talk.contains(text), "{line}: {code} {talk}");
    }
}

#[test]
fn dead_letter_commands_follow_the_backout_queue() {
    let (home, host) = with_queues();
    host.define("failed", json!({ "trigger": "none" }));
    done(&host, &["queue", "alter", "q", "backout-queue=failed"]);
    let one = dead_letter(&host, "q", "broken", b"one");
    dead_letter(&host, "q", "broken", b"two");
    dead_letter(&host, "r", "late", b"three");

    let groups = json_of(&host, &["dlq", "list"])["groups"].take();
    assert_eq!(groups[0]["holder"], "oncue.dead-letter");
    assert_eq!([&groups[1]["queue"], &groups[1]["holder"]], ["q", "failed"]);
    assert_eq!(json_of(&host, &["dlq", "show", &one])["queue"], "failed");
    assert_eq!(done(&host, &["dlq", "export"]).lines().count(), 3);
    assert_eq!(oncue(&host, &["check", "queue", "q"]).0, 1);

    let discarded = json_of(&host, &["dlq", "discard", "--all", "--yes"]);
    assert_eq!(discarded["discarded"], 1);
    let (code, _, talk) = oncue(&host, &["message", "resend", "failed", &one]);
    assert_eq!(code, 0, "{talk}");
    assert!(talk.contains("is marked as resent"), "{talk}");
    let answer = json_of(&host, &["redrive", "--from", "q"]);
    assert_eq!([&answer["redriven"], &answer["skipped-resent"]], [1, 1]);
    assert_eq!((host.depth("q"), host.depth("failed")), (2, 1));
    done(&host, &["redrive", "--id", &one, "--include-resent"]);
    assert_eq!((host.depth("q"), host.depth("failed")), (3, 0));
    let last = dead_letter(&host, "r", "late", b"four");
    done(
        &host,
        &["message", "resend", "oncue.dead-letter", &last, "--remove"],
    );
    assert_eq!((host.depth("r"), host.depth("oncue.dead-letter")), (1, 0));

    let grants = ["--browse", "*", "--browse", "oncue.dead-letter"];
    let token = crate::auth::token(
        &home,
        &[&["app", "--role", "application"], &grants[..]].concat(),
    );
    crate::wait::until("the token to be required", || {
        host.get("/v1/status").status == 401
    });
    // Even with --from, the token cannot find a former backout queue.
    for source in [&[][..], &["--from", "q"]] {
        let export = [&["dlq", "export", "-q", "--url", &host.url], source].concat();
        let (code, _, errors) = crate::auth::run(&home, &export, &[("ONCUE_TOKEN", &token)]);
        assert_eq!(code, 0, "{errors}");
        assert!(errors.contains("--queue"), "{errors}");
    }
}

#[test]
fn dead_letters_are_listed_kept_redriven_and_discarded() {
    let (home, host) = with_queues();
    let one = dead_letter(&host, "q", "broken", b"one");
    let two = dead_letter(&host, "q", "broken", &[0xff, 0]);
    let three = dead_letter(&host, "r", "late", b"three");

    let out = done(&host, &["dlq", "list"]);
    let rows: Vec<&str> = out.lines().collect();
    assert_eq!(rows.len(), 3, "{out}");
    assert!(
        rows[0].contains("REASON") && rows[1].contains("consumer"),
        "{out}"
    );
    assert!(
        rows[1].contains(&two) && rows[1].ends_with("broken"),
        "{out}"
    );
    let out = done(&host, &["dlq", "list", "--messages", "--from", "r"]);
    assert!(out.contains(&three) && !out.contains(&one), "{out}");
    let out = done(&host, &["dlq", "show", &one]);
    assert!(
        out.contains("dead-letter.detail") && out.ends_with("one\n"),
        "{out}"
    );

    // Exported with their bodies, and still there.
    let out = done(&host, &["dlq", "export", "--from", "q"]);
    let lines: Vec<Value> = out
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    assert_eq!(lines.len(), 2, "{out}");
    assert_eq!(
        (&lines[0]["id"], &lines[0]["body"]),
        (&json!(one), &json!("one"))
    );
    assert_eq!(lines[1]["body-base64"], "/wA=");
    assert_eq!(lines[1]["dead-letter"]["queue"], "q");
    let file = home.path().join("letters.ndjson");
    let path = file.to_str().expect("a path");
    done(&host, &["dlq", "export", "-O", path]);
    let kept = std::fs::read_to_string(&file).expect("the file");
    assert_eq!(
        (kept.lines().count(), host.depth("oncue.dead-letter")),
        (3, 3)
    );

    // It is not overwritten: it may be the only copy.
    let (code, _, talk) = oncue(&host, &["dlq", "export", "-O", path]);
    assert!(code == 2 && talk.contains("exists"), "{code} {talk}");
    assert_eq!(std::fs::read_to_string(&file).expect("the file"), kept);

    // Nothing is meant by saying nothing.
    for verb in ["redrive", "discard"] {
        let (code, _, talk) = oncue(&host, &["dlq", verb]);
        assert!(code == 2 && talk.contains("--all"), "{code} {talk}");
    }
    done(&host, &["dlq", "redrive", &one]);
    assert_eq!(host.bodies("q"), ["one"]);
    let (code, _, talk) = oncue(&host, &["dlq", "discard", "--from", "q"]);
    assert!(code == 2 && talk.contains("--yes"), "{code} {talk}");
    done(&host, &["dlq", "discard", "--from", "q", "--yes"]);
    done(&host, &["dlq", "redrive", "--reason", "consumer"]);
    assert_eq!(host.bodies("r"), ["three"]);
    assert_eq!(host.depth("oncue.dead-letter"), 0);
    let (code, _, talk) = oncue(&host, &["dlq", "redrive", "--reason", "consumed"]);
    assert!(code == 2 && talk.contains("did you mean"), "{code} {talk}");
}

#[test]
fn the_summary_does_not_present_one_detail_as_the_cause_of_a_row() {
    let (_home, host) = with_queues();
    done(&host, &["put", "oncue.dead-letter", "direct"]);
    let (_, _, talk) = oncue(&host, &["dlq", "list"]);
    assert!(talk.contains("no dead letters were found"), "{talk}");
    dead_letter(&host, "q", "broken", b"one");
    dead_letter(&host, "q", "late", b"two");
    let (_, out, talk) = oncue(&host, &["dlq", "list"]);
    assert!(out.contains("LATEST-DETAIL"), "{out}");
    assert!(talk.contains("--messages"), "{talk}");
}

#[test]
fn a_text_filter_that_matches_nothing_gets_a_hint() {
    let (_home, host) = with_queues();
    dead_letter(&host, "q", "broken", b"one");
    for (line, has_hint) in [
        ("dlq list --search other", true),
        ("dlq list --messages --detail Broken", true),
        ("dlq redrive --detail Broken", true),
        ("dlq redrive --from r", false),
        ("dlq redrive --detail broken", false),
    ] {
        let (code, _, talk) = oncue(&host, &line.split(' ').collect::<Vec<_>>());
        assert_eq!(code, 0, "{line}: {talk}");
        assert_eq!(talk.contains("stored error"), has_hint, "{line}: {talk}");
    }
}

#[test]
fn a_redrive_or_discard_that_skips_a_forbidden_queue_fails() {
    let home = Dirs::new();
    let words = |line: &'static str| Vec::from_iter(line.split(' '));
    let admin = token(&home, &words("ops --role admin"));
    let grants = words("team --role application --browse a.* --operate a.*");
    let team = token(&home, &grants);
    let host = home.start();
    for (token, line, exit) in [
        (&admin, "queue define a.failed", 0),
        (&admin, "queue define a.q backout-queue=a.failed", 0),
        (&team, "dlq redrive --from a.q", 4),
        (&team, "dlq discard --from a.q --yes", 4),
        (&team, "dlq redrive --from a.q --queue a.failed", 0),
    ] {
        let environment = [("ONCUE_URL", &*host.url), ("ONCUE_TOKEN", &**token)];
        let (code, _, talk) = run(&home, &words(line), &environment);
        assert_eq!(code, exit, "{line}: {talk}");
    }
}

#[test]
fn naming_the_source_queue_as_the_holder_hints_at_from() {
    let (_home, host) = with_queues();
    dead_letter(&host, "q", "no", b"x");
    for (line, is_hinted) in [
        ("redrive q --all", true),
        ("dlq list --queue q", true),
        ("dlq list --queue q --messages", true),
        ("dlq export --queue q", true),
        ("dlq discard --queue q --all --yes", true),
        ("redrive --from q", false),
        ("dlq list --queue oncue.dead-letter", false),
    ] {
        let (code, _, talk) = oncue(&host, &Vec::from_iter(line.split(' ')));
        assert_eq!(
            (code, talk.contains("use --from")),
            (0, is_hinted),
            "{line}: {talk}"
        );
    }
    assert_eq!(host.depth("q"), 1);
}

#[test]
fn an_incomplete_redrive_fails_and_gives_the_reason_that_the_token_may_see() {
    let (home, host) = with_queues();
    dead_letter(&host, "q", "no", b"x");
    done(&host, &["queue", "delete", "q", "--yes"]);
    let words = |line: &'static str| Vec::from_iter(line.split(' '));
    let admin = token(&home, &words("ops --role admin"));
    let team = token(&home, &words("team --role application --operate oncue.*"));
    crate::wait::until("the token to be required", || {
        host.get("/v1/status").status == 401
    });
    let run_as = |token: &str, line: &'static str| {
        let environment = [("ONCUE_URL", &*host.url), ("ONCUE_TOKEN", token)];
        run(&home, &words(line), &environment)
    };
    for (token, reason) in [(&admin, "queue-missing"), (&team, "hidden")] {
        let (code, out, talk) = run_as(token, "dlq redrive --all -o json");
        assert_eq!(code, 4, "{talk}");
        let answer: Value = serde_json::from_str(&out).expect("JSON");
        assert_eq!(answer["stayed-reasons"], json!({ reason: 1 }));
    }
    for (line, exit, part) in [
        ("dlq discard --all --yes", 0, "1 message discarded"),
        ("dlq redrive --all", 0, "backout queues may be left out"),
        ("dlq redrive --all --queue oncue.dead-letter", 0, "redriven"),
    ] {
        let (code, _, talk) = run_as(&team, line);
        assert!(code == exit && talk.contains(part), "{line}: {code} {talk}");
    }
}

#[test]
fn a_token_without_observe_redrives_the_backout_queue_of_a_queue_that_it_sees() {
    let (home, host) = with_queues();
    host.define("q.failed", json!({ "trigger": "none" }));
    done(&host, &["queue", "alter", "q", "backout-queue=q.failed"]);
    dead_letter(&host, "q", "no", b"x");
    let grants = "team --role application --operate q* --operate oncue.dead-letter";
    let team = token(&home, &Vec::from_iter(grants.split(' ')));
    crate::wait::until("the token to be required", || {
        host.get("/v1/status").status == 401
    });
    let environment = [("ONCUE_URL", &*host.url), ("ONCUE_TOKEN", &*team)];
    let (code, _, talk) = run(&home, &["dlq", "redrive", "--all"], &environment);
    assert!(code == 0 && talk.contains("1 message redriven"), "{talk}");
}

#[test]
fn a_backout_queue_fails_a_redrive_only_if_it_may_hold_dead_letters() {
    let (home, host) = with_queues();
    for queue in ["hidden", "q.failed"] {
        host.define(queue, json!({ "trigger": "none" }));
    }
    for (queue, backout) in [("a1", "a.undefined"), ("a2", "hidden")] {
        host.define(queue, json!({ "backout-queue": backout }));
    }
    done(&host, &["queue", "alter", "q", "backout-queue=q.failed"]);
    dead_letter(&host, "q", "no", b"x");
    crate::wait::until("the dead letter to be counted", || {
        host.queue("q")["failures"]["dead-letters"] == 1
    });
    let tokens = ["one --operate a*", "two --operate q"].map(|start| {
        let grants = "--operate oncue.dead-letter --browse oncue.dead-letter";
        let line = format!("{start} --role application {grants}");
        token(&home, &Vec::from_iter(line.split(' ')))
    });
    let run_as = |token: &str, line: &str| {
        let environment = [("ONCUE_URL", &*host.url), ("ONCUE_TOKEN", token)];
        run(&home, &Vec::from_iter(line.split(' ')), &environment)
    };
    crate::wait::until("both tokens to be loaded", || {
        host.get("/v1/status").status == 401 && run_as(&tokens[1], "queue list").0 == 0
    });
    for (token, line, exit) in [
        (&tokens[0], "dlq export", 0),
        (&tokens[0], "dlq export --from a1", 0),
        (&tokens[1], "dlq export", 4),
        (&tokens[1], "dlq export --queue oncue.dead-letter", 0),
        (&tokens[0], "dlq redrive --all", 0),
        (&tokens[0], "dlq redrive --from a1", 0),
        (&tokens[1], "dlq redrive --all", 4),
    ] {
        let (code, _, talk) = run_as(token, line);
        assert_eq!(code, exit, "{line}: {talk}");
    }
}

#[test]
fn a_discard_warns_of_dead_letters_in_doubt_before_it_asks() {
    let (home, host) = with_queues();
    let record = json!({"reason": "in-doubt", "queue": "q"});
    let letter = json!({"id": "1".repeat(24), "body": "x", "dead-letter": record});
    let file = home.path().join("letters.ndjson");
    std::fs::write(&file, format!("{letter}\n")).expect("written");
    done(&host, &["dlq", "import", file.to_str().expect("a path")]);
    for (line, warns) in [
        ("dlq discard --all", true),
        ("dlq discard --from q", true),
        ("dlq discard --from r", false),
        ("dlq discard --reason rejected", false),
    ] {
        let (code, _, talk) = oncue(&host, &line.split(' ').collect::<Vec<_>>());
        let has_warned = talk.contains("reason in-doubt");
        assert_eq!((code, has_warned), (2, warns), "{line}: {talk}");
    }
}

#[test]
fn the_summary_of_a_redrive_counts_every_skipped_dead_letter() {
    let (_home, host) = with_queues();
    let resent = dead_letter(&host, "q", "no", b"x");
    dead_letter(&host, "r", "no", b"y");
    done(&host, &["message", "resend", "oncue.dead-letter", &resent]);
    done(&host, &["queue", "delete", "r"]);
    let (code, _, talk) = oncue(&host, &["redrive", "--all"]);
    assert_eq!(code, 4, "{talk}");
    assert!(talk.contains("0 messages redriven, 2 skipped"), "{talk}");
}
