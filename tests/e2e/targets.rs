//! An outage of a real handler's target, as shown by the command line, metrics and the console.

use serde_json::json;

use crate::host::{Dirs, oncue};
use crate::operate::with_input;
use crate::wait::until;
use crate::work::sample;

#[test]
fn an_open_circuit_is_shown_everywhere_and_obeys_the_command_line() {
    let home = Dirs::new();
    home.drop_sample(sample("traps"));
    let host = home.start();
    host.wait_for_plugin("traps", "ready");
    let says = |line: &str, code: i32, wanted: &str| {
        let (ended, out, error) = oncue(&host, &line.split(' ').collect::<Vec<_>>());
        let text = out + &error;
        assert!(
            ended == code && text.contains(wanted),
            "{line}: {ended} {text}"
        );
    };
    let page = |path| String::from_utf8_lossy(&host.get(path).expect(200).body).into_owned();
    host.define("mail", json!({"trigger": "none", "receives-alarms": "on"}));
    let target = json!({"name": "bank", "breaker": "on", "pause": "1h", "max-pause": "1h"});
    host.alter("traps", &json!({ "target": target }));
    host.put_together("traps", &["m"; 6]);
    until("the hold", || host.reason("traps") == "circuit-open");
    says("explain traps", 0, "oncue target probe bank");
    says("target list", 0, "0 failed probes since the last restart");
    assert!(page("/metrics").contains("oncue_target_circuit_open{target=\"bank\"} 1"));
    says("target probe bnak", 3, "[unknown-target]");
    says("target probe bank", 0, "will be sent as a probe");
    until("the probe", || page("/ledger").contains("1 failed probe"));
    // The six have failed and wait for an hour, so the next probe needs another message.
    host.put("traps", b"m");
    let ledger = page("/ledger");
    assert!(ledger.contains("/targets/bank/probe") && ledger.contains("/targets/bank/close"));
    let (_, csrf) = ledger.split_once("name=\"csrf\" value=\"").expect("a form");
    let form = format!("csrf={}", csrf.split('"').next().expect("its token"));
    let headers = [("content-type", "application/x-www-form-urlencoded")];
    host.request("POST", "/targets/bank/probe", &headers, form.as_bytes())
        .expect("the host answers");
    until("the second probe", || {
        page("/ledger").contains("2 failed probes")
    });
    says("target close bank", 0, "is closed");
    host.wait_for_depth("mail", 2);
    assert_eq!(host.depth("traps"), 7);
}

#[test]
fn a_queue_that_leaves_a_shared_target_warns_of_the_limits_that_it_takes_along() {
    let home = Dirs::new();
    let host = home.start();
    host.define(
        "refunds",
        json!({"target": {"name": "bank", "max-tasks": 2}}),
    );
    let limits = json!({"name": "bank", "breaker": "on", "rate": "5/s", "max-tasks": 4});
    for (target, line, is_warned) in [
        (&limits, "queue delete payments", true),
        (&json!({"name": "bank"}), "queue delete payments", false),
        (&limits, "queue define payments target.name=post", true),
        (&limits, "queue alter payments target.name=shop", true),
    ] {
        host.define("payments", json!({ "target": target }));
        let (code, _, talk) = oncue(&host, &Vec::from_iter(line.split(' ')));
        let warning = "(rate, breaker). This affects these queues: refunds";
        assert_eq!((code, talk.contains(warning)), (0, is_warned), "{talk}");
    }
    host.define("payments", json!({ "target": limits }));
    let file = "[queue.payments]\ntarget.name = \"bank\"\n";
    let (code, _, talk) = with_input(&host, &["apply", "-f", "-"], file);
    assert_eq!(
        (code, talk.contains("(rate, breaker)")),
        (0, true),
        "{talk}"
    );
}
