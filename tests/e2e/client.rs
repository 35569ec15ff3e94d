//! What the command line lets out: to a terminal, and to the host that it is pointed at.

use serde_json::json;

use crate::auth::run;
use crate::host::{Home, oncue};
use crate::wait::until;

#[test]
fn json_exports_and_logs_escape_what_a_terminal_would_obey() {
    let (text, escaped) = ("a\u{9b}2J\u{202e}z", r"a\u009b2J\u202ez");
    let home = Home::new();
    let host = home.start_with(
        &["--log-format", "json"],
        &[(&format!("ONCUE_{text}"), "1")],
    );
    host.define("q", json!({ "description": text, "backout-threshold": 1 }));
    host.put("q", text.as_bytes());
    let got = host.post("/v1/queues/q/get", &[]).expect(200);
    let lease = got.header("oncue-lease").unwrap();
    host.post(&format!("/v1/leases/{lease}/nack"), &[])
        .expect(204);
    for line in [
        "export",
        "export -o json",
        "dlq export",
        "get oncue.dead-letter -o json",
    ] {
        let (_, out, talk) = oncue(&host, &line.split(' ').collect::<Vec<_>>());
        assert!(
            out.is_ascii() && out.contains(escaped),
            "{line}: {out:?} {talk}"
        );
    }
    until("the warning", || host.log().contains("is no setting"));
    assert!(host.log().contains(escaped));
}

#[test]
fn a_password_in_a_url_is_never_printed() {
    let home = Home::new();
    let host = home.start();
    let url = host.url.replace("://", "://me:sesame@");
    let unknown_scheme = url.replace("http", "htp");
    std::fs::write(home.path().join("open.toml"), format!("url = \"{url}\n")).unwrap();
    let grant = format!("[process.p]\ngrants.http = ['{url}']");
    std::fs::write(home.path().join("grant.toml"), grant).unwrap();
    for (arguments, wanted) in [
        (&["config", "show", "--otlp-endpoint", &url][..], "***@"),
        (&["config", "show", "-o", "json"], "***@"),
        (&["status"], "***@"),
        (&["status", "--url", &unknown_scheme], "***@"),
        (&["apply", "-f", "grant.toml"], "***@"),
        (&["status", "--config", "open.toml"], "line 1"),
    ] {
        let (_, out, talk) = run(&home, arguments, &[("ONCUE_URL", &url)]);
        let said = out + &talk;
        assert!(
            said.contains(wanted) && !said.contains("sesame"),
            "{arguments:?}: {said}"
        );
    }
}
