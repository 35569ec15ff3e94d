//! Common authoring mistakes that `oncue test` finds before deployment.

use super::*;

/// The echo puts to a message's reply-to; only `echo.out` is granted.
fn echoes_to(queue: &str) -> Cases {
    Cases::with(
        "one",
        &json!({"messages": [{"text": "a", "reply-to": queue}]}),
    )
}

#[test]
fn a_wrong_queue_name_or_a_missing_grant_is_not_blessed() {
    for (queue, cure) in [
        ("echo.otu", "did you mean \"echo.out\"?"),
        ("invoices", "add \"invoices\" to grants.put"),
    ] {
        let cases = echoes_to(queue);
        cases.test("echo", &["--bless"]).is(1, &[cure]);
        assert!(!cases.path("one/expected.json").exists());
    }
    let cases = echoes_to("echo.out");
    cases.test("echo", &["--bless"]).is(0, &[]);
    assert_eq!(cases.json("one/expected.json")["refused"], json!([]));
}

#[test]
fn a_refusal_fails_a_case_whose_list_lacks_it_and_warns_where_there_is_no_list() {
    let cases = echoes_to("invoices");
    let test = |refused: Value, flags: &[&str]| {
        let expected = json!({"messages": [{"outcome": "retry"}], "refused": refused});
        cases.write("one/expected.json", &expected.to_string());
        cases.test("echo", &[&["--faults", "none"], flags].concat())
    };
    test(json!([]), &[]).is(1, &["\"refused\": [\"put invoices\"]"]);
    test(Value::Null, &[]).is(0, &["warning", "not granted: put invoices"]);
    let said = test(json!(["put invoices"]), &["--bless"]);
    assert!(!said.is(0, &[]).err.contains("warning"), "{}", said.err);
    assert_eq!(
        cases.json("one/expected.json")["refused"][0],
        "put invoices"
    );
}

#[test]
fn a_queue_that_the_manifest_does_not_serve_is_warned_of() {
    let cases = Cases::with("one", &json!({"queue": "ecoh", "messages": texts(&["a"])}));
    let said = cases.test("echo", &["--bless", "--faults", "none"]);
    said.is(0, &["queues [\"echo\"], not \"ecoh\""]);
}

#[test]
fn a_component_that_is_older_than_its_sources_is_warned_of() {
    let project = Cases::with("cases/one", &json!({"messages": texts(&["a"])}));
    let settings = "[project]\nname='echo'\nbuild='make'\ncomponent='echo.wasm'\ncases='cases'";
    project.write("oncue-project.toml", settings);
    project.write(
        "echo.toml",
        "[process.grants]\nput=['echo.out']\n[queue.echo]",
    );
    project.write("src/lib.rs", "");
    let component = project.path("echo.wasm");
    std::fs::copy(sample("echo").component, &component).expect("copied");
    let folder = project.0.path().to_str().expect("a path");
    let test = || oncue(&["test", folder, "--bless", "--faults", "none"]);
    assert!(!test().is(0, &[]).err.contains("warning"));
    let file = std::fs::File::open(component).expect("opened");
    file.set_modified(std::time::UNIX_EPOCH).expect("dated");
    test().is(0, &["is newer than the component", "run: make"]);
}

/// A task's record lists only 32 messages, and its outcome is that of its latest failure.
#[test]
fn each_message_of_a_large_case_has_its_own_outcome() {
    let order = r#"{"order":"o-1","kind":"invoice","amount":1}"#;
    let mut messages = vec![json!({"text": order}); 32];
    messages.extend([
        json!({"text": "not JSON"}),
        json!({"text": "{}"}),
        json!({"text": order, "delay": 5000}),
    ]);
    let cases = Cases::with("one", &json!({"messages": messages}));
    let said = cases.test("route-orders", &["--bless", "--faults", "none"]);
    said.is(0, &[]);
    let expected = cases.json("one/expected.json");
    let saved = &expected["messages"];
    assert_eq!(saved[31]["outcome"], "committed", "{saved}");
    for (index, words) in [(32, "no JSON object"), (33, "is missing")] {
        assert_eq!(saved[index]["outcome"], "rejected", "{saved}");
        let reason = saved[index]["reason"].as_str().expect("a reason");
        assert!(reason.contains(words), "{reason}");
    }
    assert_eq!(saved[34]["outcome"], "not-handled", "{saved}");
}
