//! Connecting to another manager: certificates, tokens, addresses and size limits.

use std::net::TcpListener;

use serde_json::json;

use super::site::Site;
use crate::closed_port;
use crate::work::DEAD_LETTERS;

#[test]
fn a_request_and_its_reply_cross_over_tls_and_only_where_the_token_allows() {
    let (paris, berlin) = (Site::start("paris"), Site::start("berlin"));
    paris.connect_with(&berlin, &berlin.url, &["--transfer", "orders"]);
    berlin.connect(&paris);
    paris.define_plain("replies");
    berlin.define_plain("orders");
    berlin.define_plain("payroll");
    paris.says("put payroll@berlin raise --count 2", 0, "2 messages put");
    paris.says(
        "put orders@berlin hello --reply-to replies --priority 7 --group g",
        0,
        "",
    );
    berlin.wait_for_depth("orders", 1);
    assert_eq!(["payroll", DEAD_LETTERS].map(|it| berlin.depth(it)), [0, 2]);
    let request = &berlin.browse("orders")[0];
    let fields = ["reply-to", "priority", "group"].map(|name| &request[name]);
    assert_eq!(json!(fields), json!(["replies@paris", 7, "g"]));
    let id = request["id"].as_str().unwrap();
    berlin.says(
        &format!("message resend orders {id} --to replies@paris"),
        0,
        "",
    );
    paris.wait_for_depth("replies", 1);
    assert_eq!(paris.bodies("replies"), ["hello"]);
    paris.says("put orders@rome x", 3, "oncue channel define rome");
}

#[test]
fn token_and_certificates_are_renewed_without_a_restart() {
    let (paris, berlin) = (Site::start("paris"), Site::start("berlin"));
    berlin.define_plain("orders");
    let fails = |words| paris.says("channel ping berlin", 4, words);
    let trust = |site: &Site| std::fs::copy(site.ca_file(), paris.home.path().join("ca")).unwrap();
    let attributes = "--token-secret key ca-file=ca retry-delay=50ms";
    paris.says(
        &format!("channel define berlin --to {} {attributes}", berlin.url),
        0,
        "is defined",
    );
    fails("secret \"key\" is not set");
    paris.says("doctor", 1, "its token cannot be read");
    let first = berlin.token_for("first", &["--transfer", "*"]);
    paris.set_secret("key", &first);
    fails("\"ca\" cannot be read");
    trust(&paris);
    fails("a CA in ca-file");
    trust(&berlin);
    paris.says("channel ping berlin", 0, "got a ping response");
    paris.put("orders@berlin", b"1");
    paris.wait_for_depth("to.berlin", 0);

    berlin.says("token revoke first --data-dir data", 0, "");
    fails("refuses the token in secret \"key\"");
    paris.says("channel alter berlin --timeout 5s", 2, "timeout=TIME");
    paris.set_secret("key", &berlin.token_for("second", &["--transfer", "*"]));
    paris.put("orders@berlin", b"2");
    assert_eq!(
        paris.wait_for_channel("berlin", "stopped")["cause"],
        "name-taken"
    );
    berlin.says("channel release paris", 0, "no longer bound");
    paris.says("channel start berlin", 0, "is started");
    berlin.wait_for_depth("orders", 2);
    berlin.says("channel list", 0, "second");
    assert!(!(paris.log() + &berlin.log()).contains(&first));
}

#[test]
fn a_message_above_the_body_limit_arrives_past_a_closed_and_a_silent_address() {
    let (paris, mut berlin) = (Site::start("paris"), Site::new("berlin"));
    berlin.restart(&["--body-limit", "2KiB"]);
    berlin.define_plain("orders");
    paris.connect(&berlin);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (closed, silent) = (closed_port::url(), listener.local_addr().unwrap());
    let urls = format!("--to {closed} --to http://{silent} --to {}", berlin.url);
    paris.says(
        &format!("channel alter berlin {urls} timeout=1s"),
        0,
        "is altered",
    );
    let body = "x".repeat(64 << 10);
    paris.put("orders@berlin", body.as_bytes());
    berlin.wait_for_depth("orders", 1);
    assert!(berlin.bodies("orders") == [body]);
    paris.says(
        "channel ping berlin",
        4,
        &format!("but {closed} cannot be reached"),
    );
}

#[test]
fn a_token_delivers_only_under_the_manager_name_that_it_was_given() {
    let (paris, berlin) = (Site::start("paris"), Site::start("berlin"));
    let rights = ["--transfer", "*", "--sends-as", "rome"];
    paris.connect_with(&berlin, &berlin.url, &rights);
    berlin.says("token list --data-dir data", 0, "sends-as: rome");
    crate::wait::until("the token to be read and the name refused", || {
        let (code, _, talk) = paris.oncue("channel ping berlin");
        code != 0 && talk.contains("--sends-as paris")
    });
}
