//! Values and errors on their way between a handler and PostgreSQL.

use serde_json::{Value, json};

use super::scene::{QUEUE, REPORTS, Scene, errors, succeed};

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn values_and_errors_arrive_unchanged_whatever_the_users_settings() {
    let scene = Scene::start("", &[]);
    scene.server.psql(
        "ALTER ROLE app SET DateStyle = 'German'; ALTER ROLE app SET TimeZone = 'Asia/Kolkata';
         ALTER ROLE app SET bytea_output = 'escape'; ALTER ROLE app SET extra_float_digits = -5;
         ALTER ROLE app SET IntervalStyle = 'iso_8601'; ALTER ROLE app SET array_nulls = off;
         CREATE TYPE mood AS ENUM ('calm'); CREATE DOMAIN blob AS bytea;
         CREATE DOMAIN label AS text; CREATE DOMAIN document AS jsonb;
         CREATE DOMAIN report AS document; CREATE DOMAIN documents AS jsonb[];
         CREATE DOMAIN tenant AS uuid; CREATE DOMAIN tenants AS uuid[];
         CREATE DOMAIN price AS money; CREATE DOMAIN lifetime AS interval;
         CREATE DOMAIN local_time AS timestamp;
         CREATE TABLE offers (price price, lifetime lifetime, ends local_time);
         GRANT ALL ON offers TO app;
         SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'app'",
    );
    for setting in ["extra_float_digits", "DateStyle", "IntervalStyle", "ALL"] {
        let reset = scene.try_step(json!(format!("RESET {setting}")));
        assert_eq!(reset["error"], "refused", "{setting}");
    }
    // Outside a savepoint, an error also undoes the host's settings.
    for (step, cause) in [("SELECT 1 / 0", "22012"), ("RESET DateStyle", "DateStyle")] {
        let letter = scene.attempt(json!([step])).expect_err("an ignored error");
        assert!(letter.to_string().contains(cause), "{letter}");
    }
    every_type_makes_the_round_trip(&scene);
    other_types_arrive_as_text(&scene);
    bytes_take_the_expected_type(&scene);
    only_strings_are_read_as_text(&scene);
    a_value_is_not_read_as_a_narrower_type(&scene);
    a_value_is_not_read_in_another_syntax(&scene);
    each_use_of_a_timestamp_reads_the_same_value(&scene);
    a_real_parameter_keeps_its_digits(&scene);
    results_and_errors_are_described(&scene);

    // A batch passes its inbox rows as arrays.
    succeed(&scene.host, &["process", "alter", QUEUE, "batch=2"]);
    scene.host.put_together(QUEUE, &[r#"["SELECT 1"]"#; 2]);
    scene.host.wait_for_depth(REPORTS, 2);
}

fn every_type_makes_the_round_trip(scene: &Scene) {
    let cases = [
        ("boolean", "boolean:true"),
        ("smallint", "integer:-32768"),
        ("bigint", "integer:-9223372036854775808"),
        ("oid", "integer:4294967295"),
        ("real", "float:1.5"),
        ("float8", "float:0.30000000000000004"),
        ("float8", "float:1.7976931348623157e308"),
        ("float8", "float:-inf"),
        ("float8", "float:NaN"),
        ("numeric", "numeric:-123456789012345678901234567890.50"),
        ("numeric", "numeric:Infinity"),
        ("text", "text:"),
        ("varchar", "text:NULL"),
        ("text", "text:{é, \"\\ 😀'; --"),
        ("bytea", "bytes:[0, 92, 34, 65, 255]"),
        ("date", "date:2026-01-31"),
        ("date", "date:-infinity"),
        ("time", "time:23:59:59.000001"),
        ("timestamp", "timestamp:2026-01-31T23:59:59.5"),
        ("timestamptz", "timestamptz:2026-01-31T23:59:59.123456Z"),
        ("timestamptz", "timestamptz:1850-01-01T00:00:00Z"),
        ("timestamptz", "timestamptz:infinity"),
        ("uuid", "uuid:123e4567-e89b-12d3-a456-426614174000"),
        ("json", "json:{\"a\" :[1.50]}"),
        ("jsonb", "json:{\"a\": null}"),
    ];
    let row = |value: &str| json!([value, [value, null], null, []]);
    let steps = cases.map(|(kind, value)| {
        let sql = format!("SELECT $1::{kind}, $2::{kind}[], $3::{kind}, $4::{kind}[]");
        json!({ "sql": sql, "parameters": row(value) })
    });
    for (step, (_, value)) in scene.run(json!(steps)).iter().zip(cases) {
        assert_eq!(step["rows"], json!([row(value)]), "{step}");
    }
}

fn other_types_arrive_as_text(scene: &Scene) {
    let cases = [
        ("interval", "1 day 02:00:00"),
        ("inet", "192.0.2.1/24"),
        ("mood", "calm"),
        ("mood[]", "{calm}"),
        ("int4range", "[1,5)"),
        ("integer[]", "{{1,2},{3,4}}"),
        ("date", "0044-03-15 BC"),
    ];
    let steps = cases.map(|(kind, text)| {
        json!({ "sql": format!("SELECT $1::{kind}"), "parameters": [format!("text:{text}")] })
    });
    for (step, (_, text)) in scene.run(json!(steps)).iter().zip(cases) {
        assert_eq!(step["rows"], json!([[format!("text:{text}")]]), "{step}");
    }
}

fn bytes_take_the_expected_type(scene: &Scene) {
    let bytes = |text: &str| json!(format!("bytes:{:?}", text.as_bytes()));
    let uuid = "uuid:30303030-3030-3030-3030-303030303030";
    let sixteen = || bytes("0000000000000000");
    let cases = [
        ("text", bytes("é\\"), json!("text:é\\")),
        ("label", bytes("hi"), json!("text:hi")),
        ("jsonb", bytes("[1]"), json!("json:[1]")),
        ("jsonb", json!([]), json!("json:[]")),
        ("document", json!([]), json!("json:[]")),
        ("report", json!([]), json!("json:[]")),
        ("documents", json!([]), json!([])),
        ("integer", bytes("1234"), json!("integer:1234")),
        ("uuid", sixteen(), json!(uuid)),
        ("uuid[]", json!([sixteen(), null]), json!([uuid, null])),
        ("tenant", sixteen(), json!(uuid)),
        ("tenants", json!([sixteen()]), json!([uuid])),
        ("label", sixteen(), json!("text:0000000000000000")),
        ("blob", bytes("\\x41"), bytes("\\x41")),
        ("text[]", json!([bytes("hi")]), json!(["text:hi"])),
    ];
    let step = |kind: &str, value: &Value| {
        let sql = format!("SELECT $1::{kind}");
        json!({ "sql": sql, "parameters": [value] })
    };
    let steps = cases.iter().map(|(kind, value, _)| step(kind, value));
    for (report, (_, _, expected)) in scene.run(steps.collect()).iter().zip(&cases) {
        assert_eq!(report["rows"], json!([[expected]]), "{report}");
    }
    for (kind, value) in [("text", "bytes:[255]"), ("integer", "bytes:[0, 0, 0, 1]")] {
        let step = step(kind, &json!(value));
        let report = scene.run(json!(["@begin", step, "SELECT 1", "@rollback", "SELECT 1"]));
        assert_eq!(errors(&report), ["ok", "refused", "25P02", "ok", "ok"]);
    }
}

fn only_strings_are_read_as_text(scene: &Scene) {
    let step = |sql: &str, value: &Value| json!({ "sql": sql, "parameters": [value] });
    for (condition, value, cast) in [
        ("$1 > '500'", json!("integer:1000"), "$1::integer"),
        ("$1 = '1.5'", json!("numeric:1.50"), "$1::numeric"),
        ("$1 > '2026-1-9'", json!("date:2026-01-10"), "$1::date"),
        (
            "'[7]'::jsonb ->> $1 = '7'",
            json!("integer:0"),
            "$1::integer",
        ),
        (
            "'007' = ANY($1)",
            json!([null, "integer:7"]),
            "$1::integer[]",
        ),
        (
            "'[\"a\"]'::jsonb - $1 = '[]'",
            json!(["text:a"]),
            "$1::text[]",
        ),
    ] {
        let sql = format!("SELECT {condition}");
        let report = scene.try_step(step(&sql, &value));
        assert_eq!(report["error"], "42804", "{sql}");
        let message = report["message"].as_str().unwrap();
        assert!(message.contains(cast), "{message}");
        let report = scene.try_step(step(&sql.replace("$1", cast), &value));
        assert_eq!(report["rows"], json!([["boolean:true"]]), "{sql}");
    }
    for value in [json!("text:1000"), json!(null), json!([])] {
        let report = scene.try_step(step("SELECT $1::text", &value));
        assert!(report["error"].is_null(), "{report}");
    }
    let path = json!(["text:items", "integer:0"]);
    let report = scene.try_step(step("SELECT '{\"items\":[7]}'::jsonb #>> $1", &path));
    assert_eq!(report["rows"], json!([["text:7"]]), "{report}");
    // The statement has run when the host detects the mismatch, so its changes must be undone.
    let sql = "INSERT INTO notes SELECT 9 WHERE $1 <= '500'";
    let insert = step(sql, &json!("integer:1000"));
    let report = scene.run(json!(["@begin", insert, "SELECT 1", "@rollback"]));
    assert_eq!(errors(&report), ["ok", "42804", "25P02", "ok"]);
    let ignored = scene.attempt(json!([insert]));
    ignored.expect_err("an ignored error");
    assert_eq!(scene.notes(), "");
}

fn a_value_is_not_read_as_a_narrower_type(scene: &Scene) {
    let run = |sql: &str, value: &str| scene.try_step(json!({ "sql": sql, "parameters": [value] }));
    let (large, noon) = ("integer:9007199254740993", "timestamp:2026-01-31T12:00:00");
    let ahead = "timestamptz:2026-02-01T00:30:00+01:00";
    let both_zones = "SELECT timestamp '2026-01-01' < $1 AND timestamptz '2026-02-01 00:00Z' > $1";
    let outer_cast = "SELECT (0.5::float8 * $1)::numeric > 0 AND 0.3 + $1 - 1 = 0.3";
    let zoned = "SELECT $1 AT TIME ZONE 'Europe/Berlin' = timestamptz '2026-01-31 11:00Z'";
    let noon_text = "text:2026-01-31T12:00:00Z";
    let single = "SELECT ($1 * 0.5::real)::numeric = 1234567";
    let fallback = "SELECT $1 + 1::real > 0 AND coalesce($1, 0.5::real)::numeric = 1234567.89";
    let reused = "SELECT $1 * interval '1 day' > '1 hour' AND 0.3 + $1 - 1 = 0.3";
    for (sql, value, cast) in [
        ("SELECT 1000 / $1 > 333", "numeric:3", "$1::numeric"),
        ("SELECT round($1) = 3", "numeric:2.5", "$1::numeric"),
        ("SELECT abs($1) > 9007199254740992", large, "$1::bigint"),
        (
            "SELECT 0.3 + ABS( $1) - 1 = 0.3",
            "integer:1",
            "$1::integer",
        ),
        ("SELECT 0.3 + (@ $1) - 1 = 0.3", "integer:1", "$1::integer"),
        ("SELECT 0.3 + (+$1) - 1 = 0.3", "integer:1", "$1::integer"),
        (reused, "integer:1", "$1::integer"),
        (reused, "text:1", "$1::numeric"),
        (outer_cast, "integer:1", "$1::integer"),
        ("SELECT round($1) = 3", "text:2.50", "$1::numeric"),
        (
            "SELECT 7.5 > $1 AND 10 / $1 = 1",
            "integer:6",
            "$1::integer",
        ),
        (both_zones, ahead, "$1::timestamptz"),
        ("SELECT $1::date < $1", ahead, "$1::timestamptz"),
        (zoned, noon, "$1::timestamp"),
        (
            "SELECT timezone('Europe/Berlin', $1) = timestamptz '2026-01-31 11:00Z'",
            noon,
            "$1::timestamp",
        ),
        ("SELECT $1::date < $1", noon_text, "$1::timestamptz"),
        (single, "integer:2469134", "$1::integer"),
        (fallback, "text:1234567.89", "$1::float8"),
        ("SELECT date '2026-02-01' < $1", ahead, "$1::timestamp"),
        ("SELECT date '2026-01-31' < $1", noon, "$1::timestamp"),
    ] {
        let report = run(sql, value);
        assert_eq!(report["error"], "42804", "{sql}");
        assert!(
            report["message"].as_str().unwrap().contains(cast),
            "{report}"
        );
        let report = run(&sql.replace("$1", cast), value);
        assert_eq!(report["rows"], json!([["boolean:true"]]), "{sql}");
    }
    assert_eq!(run("SELECT now() + $1", "integer:30")["error"], "42804");
    for (sql, value) in [
        ("SELECT $1 * interval '1 day' = '2 days'", "integer:2"),
        ("SELECT 0.5::float8 + $1 = 2.5", "integer:2"),
        ("SELECT abs($1::float8) = $1::float8", "integer:2"),
        ("SELECT 7.5 > $1 AND 7.5 - $1 = 1.5", "integer:6"),
        ("SELECT $1::date = '2026-02-01'", ahead),
        ("SELECT CAST($1 AS float8) = 1.5", "numeric:1.5"),
        (
            "SELECT date '2026-01-31' = $1",
            "timestamptz:2026-01-31T00:00:00+01:00",
        ),
    ] {
        assert_eq!(run(sql, value)["rows"], json!([["boolean:true"]]), "{sql}");
    }
    let insert = "INSERT INTO days VALUES ($1) RETURNING day = '2026-02-01'";
    let report = scene.run(json!([
        "CREATE TABLE days (day date)",
        { "sql": insert, "parameters": [ahead] },
        "DROP TABLE days",
    ]));
    assert_eq!(report[1]["rows"], json!([["boolean:true"]]), "{report:?}");
}

fn a_value_is_not_read_in_another_syntax(scene: &Scene) {
    let run =
        |sql: &str, value: Value| scene.try_step(json!({ "sql": sql, "parameters": [value] }));
    let insert = |column: &str| format!("INSERT INTO offers ({column}) VALUES ($1)");
    let (amount, document) = (json!("numeric:12.50"), json!(r#"json:"C:\\new""#));
    let amounts = json!(["text:1.5"]);
    let reused = "INSERT INTO offers (ends) VALUES ($1) RETURNING greatest(now(), $1)";
    for (sql, value, advice) in [
        ("SELECT 100::money - $1", &amount, "$1::numeric::money"),
        ("SELECT $1::money", &json!("float:5"), "$1::numeric::money"),
        ("SELECT $1::money[]", &amounts, "$1::numeric[]::money[]"),
        (&insert("price"), &json!("text:(12.50)"), "money"),
        (&insert("price"), &json!("json:12.5"), "money"),
        (&insert("price"), &json!("bytes:[49, 46, 53, 10]"), "money"),
        (&insert("lifetime"), &json!("integer:30"), "a unit"),
        ("SELECT $1::bytea", &document, "as bytes"),
        (
            "SELECT $1::bytea[]",
            &json!(r#"text:{"a\\101"}"#),
            "as bytes",
        ),
        (
            reused,
            &json!("text:2026-01-01T10:00:00+05:00"),
            "UTC offset",
        ),
        ("SELECT $1::blob", &json!(r"text:a\101b"), "as bytes"),
    ] {
        let report = run(sql, value.clone());
        assert_eq!(report["error"], "42804", "{sql}");
        assert!(report["message"].as_str().unwrap().contains(advice));
    }
    for (sql, value) in [
        ("SELECT $1::numeric::money = 12.5::money", amount),
        ("SELECT $1 = 12::money", json!("integer:12")),
        ("SELECT $1::label = '7'", json!("integer:7")),
        ("SELECT $1::bytea = 'hi'", json!(r"text:\x6869")),
        ("SELECT $1::blob[] = '{hi}'", json!(r#"text:{"\\x6869"}"#)),
    ] {
        assert_eq!(run(sql, value)["rows"], json!([["boolean:true"]]), "{sql}");
    }
    let report = scene.run(json!([
        "SET array_nulls = off",
        { "sql": "SELECT ($1::text[])[1] IS NULL", "parameters": [[null]] },
    ]));
    assert_eq!(report[1]["rows"], json!([["boolean:true"]]), "{report:?}");
}

fn each_use_of_a_timestamp_reads_the_same_value(scene: &Scene) {
    let run = |sql: &str, value: &str| scene.try_step(json!({ "sql": sql, "parameters": [value] }));
    let (local, zoned) = ("timestamp '2026-01-01'", "timestamptz '2026-01-01 00:00Z'");
    let ahead = "2026-02-01T00:00:00+01:00";
    for (first, second, is_refused) in [
        (local, zoned, true),
        (zoned, local, true),
        (zoned, "date '2026-01-01'", true),
        (zoned, zoned, false),
    ] {
        for value in [format!("text:{ahead}"), format!("timestamptz:{ahead}")] {
            let sql = format!("SELECT {first} < $1 AND {second} < $1 AND $1 IS NOT NULL");
            let report = run(&sql, &value);
            assert_eq!(report["error"] == "42804", is_refused, "{sql}: {report}");
            let report = run(&sql.replace("$1", "$1::timestamptz"), &value);
            assert_eq!(report["rows"], json!([["boolean:true"]]), "{sql}");
        }
    }
    let value = format!("timestamptz:{ahead}");
    for (rest, is_refused) in [
        ("$1::timestamptz > $1::date", true),
        ("$1 BETWEEN zoned AND local", true),
        ("DISTINCT (SELECT 1 WHERE $1 < zoned AND $1 < local)", true),
        ("zoned < $1, (local, 1) < ($1, 0)", true),
        ("$1 NOT BETWEEN zoned AND zoned", false),
        ("zoned BETWEEN $1 AND $1 + interval '1 day'", false),
        ("zoned < $1, date_trunc('day', $1), to_jsonb($1)", false),
        ("zoned > $1", false),
    ] {
        let table = format!("(SELECT {zoned} AS zoned, {local} AS local) t");
        let tail = rest
            .strip_suffix("> $1")
            .map_or("", |_| "GROUP BY zoned > $1");
        let report = run(&format!("SELECT {rest} FROM {table} {tail}"), &value);
        assert_eq!(
            report["error"].as_str(),
            is_refused.then_some("42804"),
            "{report}"
        );
    }
    for (rest, is_refused) in [
        ("local < $1, age(zoned, $1)", true),
        ("local < $1, ROW($1, 0) < ROW(zoned, 0)", true),
        ("local < $1, $1 IS NOT NULL, local <> $1", false),
        ("zoned < $1, tstzrange(zoned, NULL) @> $1", false),
    ] {
        let sql = format!("SELECT {rest} FROM (SELECT {zoned} AS zoned, {local} AS local) t");
        let report = run(&sql, &format!("text:{ahead}"));
        assert_eq!(
            report["error"].as_str(),
            is_refused.then_some("42804"),
            "{sql}"
        );
    }
    let sql = format!("SELECT {local} >= $1 AND {local} < $1 + interval '1 day'");
    let step = json!({ "sql": sql, "parameters": ["text:2026-01-01T00:00:00.000Z"] });
    for (zone, outcome) in [("UTC", "ok"), ("Europe/Berlin", "42804")] {
        let set = format!("SET LOCAL timezone = '{zone}'");
        let report = scene.run(json!(["@begin", set, step, "@rollback"]));
        assert_eq!(errors(&report), ["ok", "ok", outcome, "ok"]);
    }
    for rest in ["to_json($1)", "($1 + interval '1 day') AT TIME ZONE 'CET'"] {
        let report = run(
            &format!("SELECT {local} < $1, {rest}"),
            "text:2026-01-01T00:00:00Z",
        );
        assert_eq!(report["error"], "42804", "{rest}");
    }
    let sql = format!("SELECT {zoned} < $1, {local} < $1");
    let step = json!({ "sql": sql, "parameters": [value] });
    let report = scene.run(json!(["@begin", step, "SELECT 1", "@rollback", "SELECT 1"]));
    assert_eq!(errors(&report), ["ok", "42804", "25P02", "ok", "ok"]);
}

fn a_real_parameter_keeps_its_digits(scene: &Scene) {
    let sql = "SELECT coalesce($1, 0.5::real) > 0";
    for (value, is_refused) in [
        ("text:1234567.89", true),
        ("float:1234567.89", true),
        ("float:0.33333334", false),
    ] {
        let report = scene.try_step(json!({ "sql": sql, "parameters": [value] }));
        assert_eq!(report["error"] == "42804", is_refused, "{report}");
    }
    let array = ["text:{NULL,\"19.9899999\"}"];
    let step = json!({ "sql": "SELECT 19.99::real = ANY($1)", "parameters": array });
    assert_eq!(scene.try_step(step)["error"], "42804");
}

fn results_and_errors_are_described(scene: &Scene) {
    let report = scene.run(json!([
        "INSERT INTO notes VALUES (1), (2)",
        "SELECT id AS number FROM notes WHERE false",
        "-- nothing",
    ]));
    assert_eq!(
        report[0],
        json!({ "columns": [], "rows": [], "affected": 2 })
    );
    assert_eq!(report[1]["columns"], json!([["number", 23]]));
    assert_eq!(errors(&report), ["ok"; 3]);

    let duplicate = scene.try_step(json!("INSERT INTO notes VALUES (1)"));
    let fields = ["error", "table", "constraint", "detail"].map(|field| &duplicate[field]);
    let detail = "Key (id)=(1) already exists.";
    assert_eq!(fields, ["23505", "notes", "notes_pkey", detail]);
    let with = |sql: &str, parameters: Value| {
        scene.try_step(json!({ "sql": sql, "parameters": parameters }))["error"].take()
    };
    assert_eq!(with("SELECT $1::integer", json!(["text:x"])), "22P02");
    // A float must not silently become the divisor of an integer division.
    assert_eq!(with("SELECT 10 / $1", json!(["float:4"])), "22P02");
    assert_eq!(with("SELECT $1::text", json!(["text:\0"])), "22021");
    // A wrong number of parameters is the handler's mistake, although its class is 08.
    assert_eq!(with("SELECT $1, $2", json!([null])), "08P01");
    assert_eq!(with("SELECT 1", json!(vec![(); 70_000])), "too-large");
}
