//! Fault injection finds a handler bug that a normal run does not reveal.

use super::*;

/// A case that the handler passes as it is.
fn case() -> Cases {
    let cases = Cases::with("one", &json!({"messages": texts(&["to and fro"])}));
    cases
        .test("commits-half", &["--bless", "--faults", "none"])
        .is(0, &["NEW   one"]);
    let expected = cases.json("one/expected.json");
    assert_eq!(expected["messages"][0]["outcome"], "committed");
    assert_eq!(expected["puts"].as_array().map(Vec::len), Some(2));
    cases
}

#[test]
fn what_commits_half_passes_without_faults() {
    case()
        .test("commits-half", &["--faults", "none"])
        .is(0, &["1 case passed"]);
}

#[test]
fn a_cut_off_finds_what_commits_half() {
    let lost = [
        "FAIL  cut-off",
        "put to \"commits-half.out\"",
        "puts[1]",
        "got       (nothing)",
    ];
    case()
        .test("commits-half", &["--faults", "cut-off"])
        .is(1, &lost);
}

#[test]
fn a_refused_put_finds_what_commits_half() {
    let lost = [
        "FAIL  refused-put",
        "at put 2",
        "partial commit",
        "lost:",
        "d fro",
    ];
    case()
        .test("commits-half", &["--faults", "refused-put"])
        .is(1, &lost);
}

#[test]
fn a_case_may_say_which_faults_are_tried() {
    let cases = case();
    let input = json!({"messages": texts(&["to and fro"]), "faults": ["redelivery"]});
    cases.write("one/input.json", &input.to_string());
    let said = cases.test("commits-half", &["-o", "json"]);
    let trials = said.json()["cases"][0]["trials"].clone();
    let names: Vec<&str> = trials
        .as_array()
        .expect("trials")
        .iter()
        .filter_map(|trial| trial["trial"].as_str())
        .collect();
    assert_eq!(names, ["plain", "redelivery"]);
}

#[test]
fn a_handler_that_puts_to_its_own_queue_is_judged_unit_by_unit() {
    let input = json!({"messages": texts(&["again"]), "trigger": {"hop-limit": 2}});
    let passed = ["ok    refused-put", "ok    cut-off", "1 case passed"];
    Cases::with("one", &input)
        .test("writes-to-itself", &["--bless"])
        .is(0, &passed);
}

#[test]
fn a_failed_follow_up_fails_a_case_that_does_not_expect_it() {
    // The sample copies its input to its own queue. It may not put the copy to `echo.out`.
    let input = json!({"messages": [{"text": "a", "reply-to": "echo"}]});
    let cases = Cases::with("one", &input);
    let text = "[process.grants]\nput = ['echo']\n[queue.echo]";
    cases.write("echo.toml", text);
    let manifest = cases.path("echo.toml");
    let manifest = ["--manifest", manifest.to_str().expect("a path")];
    let mut expected = json!({
        "messages": [{"outcome": "committed"}],
        "puts": [{"queue": "echo", "text": "a", "correlation-id": "{{message 1}}"}],
        "refused": ["put echo.out"],
    });
    cases.write("one/expected.json", &expected.to_string());
    let report = ["follow-up from put 1: retry", "failed-follow-ups"];
    cases.test("echo", &manifest).is(1, &report);

    expected["failed-follow-ups"] = json!([{"put": 1, "outcome": "retry"}]);
    cases.write("one/expected.json", &expected.to_string());
    cases.test("echo", &manifest).is(0, &["1 case passed"]);
    let bless = [&manifest[..], &["--bless", "--faults", "none"]].concat();
    let remark = "expects a failure for the follow-up from put 1";
    cases.test("echo", &bless).is(0, &[remark]);

    let run = ["run", sample("echo").component, "--reply-to", "echo"];
    let said = oncue(&[&run[..], &manifest].concat());
    let row = said.out.lines().find(|line| line.contains("put 1"));
    assert!(
        row.is_some_and(|row| row.contains("echo.out")),
        "{}",
        said.out
    );
}

/// Returns queue attributes with which a failed message is retried at once.
fn no_retry_delay() -> Value {
    json!({"retry": {"initial": "0s", "max": "0s"}})
}

#[test]
fn a_retry_without_a_delay_is_not_mistaken_for_a_partial_commit() {
    let input = json!({"messages": texts(&["a", "b"]), "trigger": no_retry_delay()});
    Cases::with("one", &input)
        .test("echo", &["--bless"])
        .is(0, &["ok    cut-off", "ok    fuel", "1 case passed"]);
}

#[test]
fn a_partial_commit_is_found_although_retries_have_no_delay() {
    let input = json!({"messages": texts(&["to and fro"]), "trigger": no_retry_delay()});
    Cases::with("one", &input)
        .test("commits-half", &["--bless"])
        .is(1, &["FAIL  refused-put", "FAIL  cut-off"]);
}

#[test]
fn run_and_test_warn_of_a_put_past_the_hop_limit() {
    let warning = ["warning: ", "[hop-limit]"];
    oncue(&["run", sample("writes-to-itself").component]).is(0, &warning);
    Cases::with("one", &json!({"messages": texts(&["again"])}))
        .test("writes-to-itself", &["--bless", "--faults", "none"])
        .is(0, &warning);
}
