//! The output and exit codes of `oncue run`.

use super::*;

const ORDER: &str = r#"{"kind":"invoice","amount":12}"#;

#[test]
fn a_run_shows_outcome_puts_state_and_cost() {
    let plugin = sample("running-total").component;
    let state = "total.invoice=30";
    let run = ["run", plugin, "--text", ORDER, "--state", state];
    let words = [
        "plugin \"running-total\": committed",
        "{\"kind\":\"invoice\",\"total\":42}",
        "content-type=application/json",
        "total.invoice",
        "30",
        "42",
        "fuel",
        "peak memory",
    ];
    oncue(&run).is(0, &words);
    let told = oncue(&[run.as_slice(), &["-o", "json"]].concat()).json();
    assert_eq!(told["outcome"], "committed", "{told}");
    assert_eq!(told["puts"][0]["queue"], "totals");
    let change = json!({"before": {"text": "30"}, "after": {"text": "42"}});
    assert_eq!(told["state"]["total.invoice"], change);
    assert!(
        told["fuel"].as_u64() > Some(0) && told["peak-memory"].as_u64() > Some(0),
        "{told}"
    );
}

#[test]
fn a_run_takes_files_headers_and_several_messages() {
    let folder = Cases::new();
    folder.write("order.json", "from a file");
    let (file, plugin) = (folder.path("order.json"), sample("echo").component);
    let file = file.to_str().unwrap();
    let fields = [
        "--header",
        "oncue-property-region=eu",
        "--correlation-id",
        "c-1",
    ];
    let run = [
        "run",
        plugin,
        "--message",
        file,
        "--text",
        "from a flag",
        "-o",
        "json",
    ];
    let told = oncue(&[run.as_slice(), &fields].concat()).json();
    let puts = told["puts"].as_array().expect("puts");
    let bodies: Vec<&str> = puts.iter().filter_map(|put| put["text"].as_str()).collect();
    assert_eq!(bodies, ["from a file", "from a flag"]);
    for put in puts {
        assert_eq!(put["correlation-id"], "c-1", "{put}");
        assert_eq!(put["properties"], json!([["region", "eu"]]), "{put}");
    }
}

#[test]
fn a_message_that_expires_before_it_is_handled_is_not_committed() {
    let run = [
        "run",
        sample("echo").component,
        "--text",
        "a",
        "--expiry",
        "0s",
    ];
    oncue(&run).is(
        1,
        &["plugin \"echo\": not-handled", "the message expired before"],
    );
    let told = oncue(&[run.as_slice(), &["-o", "json"]].concat());
    let told = told.is(1, &[]).json();
    assert_eq!(told["outcome"], "not-handled", "{told}");
    assert_eq!(told["puts"], json!([]), "{told}");
    let run = [
        "run",
        sample("echo").component,
        "--text",
        "a",
        "--expiry",
        "1h",
    ];
    oncue(&run).is(0, &["committed"]);
    let run = ["run", sample("echo").component, "--priority", "12"];
    oncue(&run).is(2, &["\"priority\" is 12"]);
}

#[test]
fn a_trigger_style_handler_works_its_queue() {
    let run = [
        "run",
        sample("drain").component,
        "--trigger",
        "depth",
        "-o",
        "json",
    ];
    let texts = ["--text", "a", "--text", "b", "--text", "c"];
    let told = oncue(&[run.as_slice(), &texts].concat()).json();
    assert_eq!(told["tasks"].as_array().map(Vec::len), Some(1), "{told}");
    assert_eq!(told["puts"].as_array().map(Vec::len), Some(3), "{told}");
}

#[test]
fn a_profile_finds_the_hot_function_and_leaves_the_fuel_unchanged() {
    let run = |name: &str, options: &[&str]| {
        let run = ["run", sample(name).component, "--text", "a", "-o", "json"];
        oncue(&[run.as_slice(), options].concat()).json()
    };
    // The loop of this sample makes no calls, and is inlined into the exported function.
    let folder = tempfile::tempdir().expect("a folder");
    let manifest = folder.path().join("spins.toml");
    let patient = "[process]\nfuel = \"20 M\"\ndeadline = \"4m\"\n[queue.spins]\n";
    std::fs::write(&manifest, patient).expect("written");
    let manifest = manifest.to_str().expect("UTF-8");
    let spins = run("spins", &["--profile", "--manifest", manifest]);
    assert_eq!(spins["outcome"], "out-of-fuel", "{spins}");
    let hottest = &spins["profile"]["functions"][0];
    let name = hottest["name"].as_str().expect("a name");
    assert!(name.contains("handle"), "{spins}");
    assert!(hottest["own-fuel"].as_u64() > Some(19_000_000), "{spins}");

    let (plain, profiled) = (run("echo", &[]), run("echo", &["--profile"]));
    assert!(plain["profile"].is_null(), "{plain}");
    assert!(plain["fuel"].is_u64(), "{plain}");
    assert_eq!(plain["fuel"], profiled["fuel"], "{profiled}");
    let second = &profiled["profile"]["functions"][1];
    assert!(second["own-fuel"].as_u64() > Some(0), "{profiled}");
}

#[test]
fn a_request_is_answered() {
    let plugin = sample("request-reply").component;
    let run = [
        "run",
        plugin,
        "--text",
        "how much?",
        "--reply",
        "quotes=17",
        "-o",
        "json",
    ];
    let said = oncue(&run);
    let told = said.is(0, &[]).json();
    assert_eq!(told["requests"][0]["text"], "how much?", "{told}");
    assert_eq!(told["puts"][0]["text"], "17", "{told}");
}

#[test]
fn hostile_samples_end_as_they_do_on_a_host() {
    let check = |name: &str, outcome: &str, words: &[&str]| {
        let said = oncue(&["run", sample(name).component, "--text", "hello"]);
        let head = format!("plugin \"{name}\": {outcome}");
        said.is(i32::from(outcome != "committed"), words)
            .is(said.code, &[&head]);
    };
    check(
        "spins",
        "out-of-fuel",
        &["20 M of 20 M", "moved to \"oncue.dead-letter\""],
    );
    check("hoards", "over-memory", &["raise memory"]);
    check("traps", "trapped", &["cannot handle", "backtrace", "log"]);
    check("backs-out", "retry", &["attempt 1 failed"]);
    check("leaks-handles", "handle-limit", &[]);
    check("floods-puts", "output-limit", &[]);
    check("sleeps", "past-deadline", &[]);
    check("idle", "not-handled", &["backing off"]);
    check("traps-before-get", "trapped", &["no wish to work"]);
    check("reaches-out", "committed", &["not granted"]);
    check("writes-to-itself", "committed", &["hop"]);
}

#[test]
fn a_refused_plugin_is_told_with_every_fault() {
    let wrong = sample("wrong-world").component;
    oncue(&["run", wrong]).is(4, &["is refused", "exports acme:weather/forecast@1.0.0"]);
    let unknown = sample("unknown-import").component;
    oncue(&["run", unknown]).is(4, &["acme:secret/vault@1.0.0"]);
    let folder = Cases::new();
    folder.write("bad.toml", "[process]\nfuel = \"lots\"\nmemori = 1\n");
    let bad = folder.path("bad.toml");
    let faults = [
        "bad.toml:2:",
        "bad.toml:3:",
        "exports acme:weather/forecast@1.0.0",
    ];
    oncue(&["run", wrong, "--manifest", bad.to_str().unwrap()]).is(4, &faults);
    oncue(&["run", "/nowhere/a.wasm"]).is(3, &["does not exist"]);
    oncue(&["run", wrong, "--trigger", "never"]).is(2, &["depth=NUMBER"]);
}

#[test]
fn only_the_first_run_compiles() {
    let cache = tempfile::tempdir().expect("a folder");
    let run = ["run", sample("echo").component, "--text", "a"];
    oncue_with(cache.path(), &run).is(0, &["compiled in"]);
    let again = oncue_with(cache.path(), &run);
    assert!(
        !again.is(0, &[]).err.contains("compiled in"),
        "{}",
        again.err
    );
}

#[test]
fn a_run_is_kept_as_a_case() {
    let cases = Cases::new();
    let folder = cases.path("kept");
    let plugin = sample("running-total").component;
    let run = [
        "run",
        plugin,
        "--text",
        ORDER,
        "--state",
        "total.invoice=30",
        "--save",
    ];
    oncue(&[run.as_slice(), &[folder.to_str().unwrap()]].concat()).is(0, &["saved the test case"]);
    oncue(&[run.as_slice(), &[folder.to_str().unwrap()]].concat()).is(0, &["this replaced"]);
    assert_eq!(
        cases.json("kept/expected.json")["state"]["total.invoice"]["text"],
        "42"
    );
    cases.test("running-total", &[]).is(0, &["1 case passed"]);
}

#[test]
fn a_run_shows_a_put_to_another_manager() {
    let (echo, folder) = (sample("echo"), Cases::new());
    let plugin = folder.path("echo.wasm");
    std::fs::copy(echo.component, &plugin).unwrap();
    folder.write(
        "echo.toml",
        "[process.grants]\nput = [\"*@paris\"]\n[queue.echo]\n",
    );
    let run = [
        "run",
        plugin.to_str().unwrap(),
        "--text",
        "m",
        "--reply-to",
        "r@paris",
        "-o",
        "json",
    ];
    let told = oncue(&run).json();
    assert_eq!(told["puts"][0]["queue"], "r@paris", "{told}");
}

#[test]
fn a_run_shows_the_expiry_of_a_put() {
    let plugin = sample("route-orders").component;
    let order = r#"{"order":"o-1","kind":"invoice","amount":12}"#;
    let run = ["run", plugin, "--text", order, "--expiry", "1h"];
    oncue(&run).is(0, &["expiry="]);
    let told = oncue(&[run.as_slice(), &["-o", "json"]].concat()).json();
    assert!(told["puts"][0]["expiry"].is_string(), "{told}");
}
