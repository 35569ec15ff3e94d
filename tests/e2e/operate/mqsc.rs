//! `oncue mqsc` runs an IBM MQ script and reports the result of each command.

use serde_json::{Value, json};

use super::with_input;
use crate::host::{Dirs, oncue};

#[test]
fn a_script_of_mq_is_brought_over() {
    let home = Dirs::new();
    let host = home.start();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/queues.mqsc");
    let (code, dry, talk) = oncue(&host, &["mqsc", "-f", script, "--dry-run"]);
    assert_eq!(code, 4, "{dry}{talk}");
    assert_eq!(host.get("/v1/queues/ORDERS.IN").status, 404);
    let (code, out, talk) = oncue(&host, &["mqsc", "-f", script]);
    assert_eq!(code, 4, "{out}{talk}");
    assert!(talk.contains("8 commands done, 3 refused"), "{talk}");
    for wanted in [
        "queue \"ORDERS.IN\" is defined",
        "ignored   INITQ(SYSTEM.DEFAULT.INITIATION.QUEUE)  oncue needs no initiation queue",
        "ignored   APPLTYPE(UNIX)",
        "  QDPLOEV(DISABLED) turns the alarm off",
        "  the queue-full alarm is always on",
        "  service-interval = 60000ms",
        "accepted  TRIGTYPE(FIRST)",
        "the name \"orders/alias\" contains \"/\"",
        "usage = transmission",
        "oncue has only local queues",
        "queue \"NO.SUCH.QUEUE\" does not exist",
        "QUEUE(ORDERS.IN) TYPE(QLOCAL)\n     MAXDEPTH(60000)",
    ] {
        assert!(out.contains(wanted), "{wanted} in\n{out}");
    }
    let queue = host.queue("ORDERS.IN");
    let attributes = &queue["attributes"];
    assert_eq!(attributes["process"], "ROUTE.ORDERS");
    assert_eq!(attributes["max-message-length"], "4 MiB");
    assert_eq!(attributes["backout-threshold"], 3);
    assert_eq!(attributes["description"], "Orders; it's triggered");
    let alarms = ["alarm-depth-high", "alarm-depth-low", "service-interval"];
    let alarms = alarms.map(|name| attributes[name].clone());
    assert_eq!(alarms, [json!(75), json!("never"), json!("1m")]);
    assert_eq!(host.queue("orders.batch")["attributes"]["trigger-depth"], 4);
    let process = host.get("/v1/processes/ROUTE.ORDERS").expect(200).json();
    assert_eq!(process["attributes"]["component"], "route-orders.wasm");

    // Again: what is there is not defined a second time, unless it is to be replaced.
    let (_, out, _) = oncue(&host, &["mqsc", "-f", script]);
    assert!(out.contains("already exists; add REPLACE"), "{out}");
    assert!(
        out.contains("process \"ROUTE.ORDERS\" is replaced"),
        "{out}"
    );
    host.put("ORDERS.IN", b"x");
    let show = "DISPLAY QLOCAL(*) WHERE(CURDEPTH GT 0)\n";
    let (code, out, _) = with_input(&host, &["mqsc"], show);
    assert_eq!(code, 0, "{out}");
    assert!(
        out.contains("QUEUE(ORDERS.IN)") && !out.contains("BATCH"),
        "{out}"
    );
    // Levels and switches as MQ shows them, and a switch by itself keeps the level.
    let off = "ALTER QLOCAL(ORDERS.IN) QSVCIEV(NONE) QDPHIEV(ENABLED)\n\
               DISPLAY QLOCAL(ORDERS.IN) QDEPTHHI QDPHIEV QDPLOEV QSVCINT QSVCIEV\n";
    let (code, out, _) = with_input(&host, &["mqsc", "-o", "json"], off);
    assert_eq!(code, 0, "{out}");
    let told: Value = serde_json::from_str(&out).expect("JSON");
    let shown = told["commands"][1]["objects"][0]
        .as_str()
        .expect("an object");
    for wanted in [
        "QDEPTHHI(75)",
        "QDPHIEV(ENABLED)",
        "QDPLOEV(DISABLED)",
        "QSVCIEV(NONE)",
    ] {
        assert!(shown.contains(wanted), "{wanted} in {shown}");
    }
    let replace = "DEFINE QLOCAL(ORDERS.IN) REPLACE TRIGGER\n";
    assert_eq!(with_input(&host, &["mqsc"], replace).0, 0);
    assert_eq!(host.queue("ORDERS.IN")["attributes"]["process"], "");
    let (code, out, _) = with_input(&host, &["mqsc"], "DELETE QLOCAL(ORDERS.IN)\n");
    assert!(code == 4 && out.contains("queue-not-empty"), "{out}");
    let (code, out, _) = with_input(&host, &["mqsc"], "DELETE QLOCAL(ORDERS.IN) PURGE\n");
    assert_eq!(code, 0, "{out}");
}

#[test]
fn a_scope_or_filter_that_cannot_be_applied_is_refused() {
    let home = Dirs::new();
    let host = home.start();
    let folder = tempfile::tempdir().unwrap();
    let script = folder.path().join("script.mqsc");
    for (command, wanted) in [
        ("DEFINE QLOCAL(A) CMDSCOPE(' ')", 0),
        ("DELETE QLOCAL(A) CMDSCOPE(QM2) PURGE", 4),
        ("DISPLAY QLOCAL(A*) WHERE(CURDEPHT GT 0)", 4),
        ("DISPLAY QLOCAL(A*) WHERE(CURDEPTH GT 0)", 0),
        ("DISPLAY QUEUE(A*) TYPE(QREMOTE)", 4),
        ("DISPLAY QLOCAL(A)", 0),
    ] {
        std::fs::write(&script, command).unwrap();
        let (code, out, errors) = oncue(&host, &["mqsc", "-f", script.to_str().unwrap()]);
        assert_eq!(code, wanted, "{command}: {out}{errors}");
    }
}
