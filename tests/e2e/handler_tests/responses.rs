//! Recorded HTTP and SQL responses in golden cases, and `--database`.

use super::*;
use crate::shared::database::Database;
use crate::web::Web;

const SECRET: &str = "sesame-5f1c9e";

/// A case named `one` for a sample with a changed manifest.
struct Recorded {
    cases: Cases,
    name: &'static str,
}

impl Recorded {
    fn new(name: &'static str, changes: &[(&str, &str)]) -> Self {
        let cases = Cases::new();
        cases.write("plugin.toml", &manifest(sample(name), changes));
        Self { cases, name }
    }

    fn input(&self, bodies: &[&str]) {
        let input = json!({"messages": texts(bodies)});
        self.cases.write("one/input.json", &input.to_string());
    }

    fn path(&self, file: &str) -> String {
        self.cases.path(file).display().to_string()
    }

    fn oncue(&self, command: &str, more: &[&str], environment: &[(&str, &str)]) -> Said {
        let (component, manifest) = (sample(self.name).component, self.path("plugin.toml"));
        let arguments = [&[command, component, "--manifest", &manifest], more].concat();
        oncue_in(
            Path::new(env!("CARGO_TARGET_TMPDIR")),
            &arguments,
            environment,
        )
    }

    fn test(&self, more: &[&str]) -> Said {
        self.oncue(
            "test",
            &[&["--case", &self.path("one")], more].concat(),
            &[],
        )
    }
}

#[test]
fn recorded_http_needs_no_server_and_a_different_request_fails_the_case() {
    let web = Web::start();
    let origin = web.origin();
    let case = Recorded::new("http-client", &[("http://127.0.0.1:8080", &origin)]);
    let (get, post) = (format!("{origin}/hello"), format!("{origin}/echo post=one"));
    case.input(&[&get, &post]);
    case.test(&["--record", "--bless"]).is(0, &["cut-off"]);
    case.test(&[]).is(0, &["redelivery", "1 case passed"]);
    assert_eq!(web.requests().len(), 2, "each request is sent only once");
    assert_eq!(
        case.cases.json("one/expected.json")["puts"][1]["text"],
        "200 3 one"
    );

    case.input(&[&get, &post.replace("=one", "=two")]);
    let words = ["no response for this request", r#"["one"]"#, r#"["two"]"#];
    case.test(&["--bless"]).is(1, &words);
    case.input(&[&get, &format!("{post} times=2")]);
    case.test(&["--bless"]).is(1, &["(nothing more)"]);
    case.input(&[&get]);
    case.test(&["--bless"]).is(
        1,
        &["lists a request that the handler did not make", "/echo"],
    );

    let by_hand = json!({"http": [{"request": "GET {{any}}/hello", "status": 503, "json": [1]}]});
    case.cases.write("one/responses.json", &by_hand.to_string());
    case.test(&["--bless"]).is(0, &[]);
    assert_eq!(
        case.cases.json("one/expected.json")["puts"][0]["text"],
        "503 3 [1]"
    );
    assert_eq!(web.requests().len(), 2);
}

#[test]
fn a_response_whose_body_fails_is_replayed_with_its_status() {
    let web = Web::start();
    let origin = web.origin();
    let case = Recorded::new("http-client", &[("http://127.0.0.1:8080", &origin)]);
    case.input(&[&format!("{origin}/cut")]);
    case.test(&["--record", "--bless"]).is(0, &[]);
    assert_eq!(
        case.cases.json("one/responses.json")["http"][0]["status"],
        200
    );
    case.test(&[]).is(0, &[]);
    let expected = case.cases.json("one/expected.json").to_string();
    assert!(expected.contains("HttpProtocolError"), "{expected}");
}

#[test]
fn an_abandoned_request_is_recorded_and_gets_no_response() {
    let web = Web::start();
    let origin = web.origin();
    let case = Recorded::new("http-client", &[("http://127.0.0.1:8080", &origin)]);
    let (body, folder) = (format!("{origin}/hello abandon=/slow"), case.path("one"));
    case.oncue("run", &["--text", &body, "--save", &folder], &[])
        .is(0, &[]);
    let abandoned = json!({"request": format!("GET {origin}/slow"), "error": "abandoned"});
    let saved = case.cases.json("one/responses.json");
    let exchanges = saved["http"].as_array().unwrap();
    assert!(exchanges.contains(&abandoned), "{saved}");
    case.test(&[]).is(0, &[]);
    case.test(&["--record"]).is(0, &[]);

    // A handler that waits for the response reaches its own timeout.
    let by_hand = json!({"http": [abandoned]});
    case.cases.write("one/responses.json", &by_hand.to_string());
    case.input(&[&format!("{origin}/slow first-byte=1")]);
    case.test(&["--bless"]).is(0, &[]);
    let expected = case.cases.json("one/expected.json").to_string();
    assert!(expected.contains("ConnectionReadTimeout"), "{expected}");
}

#[test]
fn a_recording_has_no_credentials_and_plays_without_them() {
    let web = Web::start();
    let origin = web.origin();
    let changes = [
        ("http://127.0.0.1:8080", origin.as_str()),
        ("put = [", "secrets = ['key']\nput = ["),
    ];
    let case = Recorded::new("http-client", &changes);
    let requests = |secret: &str| {
        let login = format!(r#"{origin}/echo post={{"access_token":"t-{secret}-0ken"}}"#);
        [format!("{origin}/{secret}?api_key=hunter2"), login]
    };
    case.input(&requests(SECRET).each_ref().map(String::as_str));
    let record = ["--case", &case.path("one"), "--record", "--bless"];
    case.oncue("test", &record, &[("ONCUE_SECRET_KEY", SECRET)])
        .is(0, &["differ from the live results"]);
    let saved = ["one/responses.json", "one/expected.json"].map(|it| case.cases.json(it));
    let saved = json!(saved).to_string();
    for credential in [SECRET, "hunter2", "0ken"] {
        assert!(!saved.contains(credential), "{saved}");
    }
    // This sample takes the secret from its message. A real handler gets the placeholder by itself.
    case.input(&requests("oncue-secret-key").each_ref().map(String::as_str));
    case.test(&[]).is(0, &[]);

    // Without the secret, the handler cannot start, and the saved files must survive.
    case.test(&["--record", "--bless"])
        .is(1, &["the handler did not run", "ONCUE_SECRET_KEY"]);
    case.test(&[]).is(0, &[]);

    // A value that is written in place of `redacted` is compared.
    let file = "one/responses.json";
    let recorded = case.cases.json(file).to_string();
    for (value, exit) in [("api_key=hunter2", 0), ("api_key=other", 1)] {
        let edited = recorded.replace("api_key=redacted", value);
        case.cases.write(file, &edited);
        case.test(&["--faults", "none"]).is(exit, &[]);
    }

    let ([_, login], folder) = (requests("x"), case.path("saved"));
    let run = ["--text", &login, "--save", &folder];
    case.oncue("run", &run, &[("ONCUE_SECRET_KEY", SECRET)])
        .is(0, &[]);
    let saved = case.cases.json("saved/expected.json").to_string();
    assert!(saved.contains("redacted"), "{saved}");
    assert!(!saved.contains("0ken"), "{saved}");
}

fn sql_case() -> Recorded {
    Recorded::new("runs-sql", &[("put = [", "database = 'main'\nput = [")])
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn sql_is_rolled_back_and_its_recording_needs_no_server() {
    let (database, case) = (Database::start(), sql_case());
    database.psql("CREATE TABLE notes (id integer PRIMARY KEY)");
    let url = format!("main={}", database.url());
    let insert = |id: u8| format!("INSERT INTO notes VALUES ({id})");
    let count = "SELECT count(*), 1.50, '\\x00ff'::bytea, ARRAY[0.5::float8, NULL] FROM notes";
    let bodies = [
        json!([insert(1), count]),
        json!([insert(2), "@reject"]),
        json!(["@begin", insert(1), "@rollback", insert(3), count]),
        json!([insert(1)]),
    ]
    .map(|steps| steps.to_string());
    case.input(&bodies.each_ref().map(String::as_str));
    case.test(&[]).is(1, &["--record --database"]);
    case.test(&["--record", "--bless", "--database", &url])
        .is(0, &[]);
    let expected = case.cases.json("one/expected.json");
    let outcomes = expected["messages"].as_array().unwrap().iter();
    let outcomes: Vec<&Value> = outcomes.map(|it| &it["outcome"]).collect();
    assert_eq!(outcomes, ["committed", "rejected", "committed", "retry"]);
    let report: Value =
        serde_json::from_str(expected["puts"][1]["text"].as_str().unwrap()).unwrap();
    let row = json!([
        "integer:2",
        "numeric:1.50",
        "bytes:[0, 255]",
        ["float:0.5", null]
    ]);
    assert_eq!(
        (&report[1]["error"], &report[4]["rows"][0]),
        (&json!("23505"), &row)
    );

    let saved = case.path("saved");
    let run = ["--text", &bodies[0], "--database", &url, "--save", &saved];
    case.oncue("run", &run, &[]).is(0, &["integer:1"]);
    let left = "SELECT count(*), to_regclass('oncue_inbox') FROM notes";
    assert_eq!(database.psql(left), "0|");

    database.crash();
    case.test(&[]).is(0, &["redelivery", "cut-off"]);
    case.oncue("test", &["--case", &saved], &[]).is(0, &[]);
    case.test(&["--database", &url])
        .is(1, &["database \"main\""]);
}

#[test]
fn a_wrong_database_option_is_refused_without_showing_a_password() {
    let case = sql_case();
    let address = crate::closed_port::address();
    for (option, hint) in [
        (
            format!("main=postgres://app:{SECRET}@{address}/db"),
            "ONCUE_SECRET_MAIN_PASSWORD",
        ),
        (
            format!("postgres://app:{SECRET}@{address}/db?a=b"),
            "a name and a URL",
        ),
        (format!("other=postgres://app@{address}/db"), "no grant"),
    ] {
        let said = case.oncue("run", &["--database", &option], &[]);
        assert!(!said.is(2, &[hint]).err.contains(SECRET), "{}", said.err);
    }
    let said = case.oncue("run", &["--text", r#"["SELECT 1"]"#], &[]);
    said.is(1, &["add --database main=URL"]);
}
