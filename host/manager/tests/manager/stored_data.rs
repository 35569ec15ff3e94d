//! Stores that earlier versions left (`tests/fixtures/make-data-v2.sh`), opened at the time at
//! which they were made, so that their leases, delays and keys hold whenever the test runs.

use std::fs;
use std::process::Command;
use std::sync::Arc;

use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{LeaseToken, Wait};
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::{ManagerConfig, ManualClock};
use oncue_store::backup::Reader;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::memory::MemoryStore;
use oncue_store::{MessageState, Store};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::rig::Rig;
use crate::values::{name, plain, process_name, request};

fn unpack(format: u32) -> TempDir {
    let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures");
    let packed = &format!("{fixtures}/data-v{format}.tar.gz");
    let home = tempfile::tempdir().unwrap();
    let status = Command::new("tar")
        .args(["-xzf", packed, "-C"])
        .arg(home.path())
        .status();
    assert!(status.unwrap().success());
    home
}

fn read(home: &TempDir, file: &str) -> Value {
    serde_json::from_slice(&fs::read(home.path().join(file)).unwrap()).unwrap()
}

fn start(home: &TempDir, accept_loss: bool) -> (Rig, Arc<EmbeddedStore>) {
    let options = EmbeddedOptions {
        accept_loss,
        ballast_bytes: 0,
        reserve_bytes: 0,
        ..EmbeddedOptions::default()
    };
    let store = Arc::new(EmbeddedStore::open(&home.path().join("data/store"), options).unwrap());
    let clock = Arc::new(ManualClock::with_real_timers(Timestamp(
        read(home, "made-at").as_u64().unwrap(),
    )));
    let unused = Arc::new(MemoryStore::new(1, 0));
    (
        Rig::over(ManagerConfig::default(), store.clone(), unused, clock),
        store,
    )
}

#[test]
fn a_store_of_the_second_format_opens_whole() {
    check_whole(unpack(2));
}

#[test]
fn a_store_of_the_third_format_opens_whole() {
    check_whole(unpack(3));
}

#[test]
fn a_backup_of_the_first_format_is_restored_whole() {
    let packed = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/fixtures/backup-v1.gz"
    );
    let file = Command::new("gzip")
        .args(["-dc", packed])
        .output()
        .unwrap()
        .stdout;
    let home = unpack(2);
    let path = home.path().join("data/store");
    fs::remove_dir_all(&path).unwrap();
    let options = EmbeddedOptions {
        ballast_bytes: 0,
        reserve_bytes: 0,
        ..EmbeddedOptions::default()
    };
    EmbeddedStore::restore(
        &path,
        &options,
        &mut Reader::open(&file[..]).unwrap(),
        |_| (),
    )
    .unwrap();
    check_whole(home);
}

fn check_whole(home: TempDir) {
    let (mut rig, store) = start(&home, false);
    let handle = rig.handle.clone();

    assert_eq!(
        rig.bodies("orders"),
        ["urgent", "keyed", "expiring", "leased", "delayed", "behind"]
    );
    let orders = rig.browse("orders");
    assert!(matches!(
        orders[4].state,
        MessageState::Waiting(Wait::Delay, _)
    ));
    assert_eq!(orders[5].state, MessageState::GroupHeld);
    assert!(orders[2].message.header.expires.is_some());
    let large = handle
        .messages()
        .body(&rig.browse("large")[0].message.body)
        .unwrap();
    assert!(large == vec![b'x'; 1_500_000]);
    assert_eq!(
        store
            .state("running-total", "default\x1ftotal.tea")
            .unwrap()
            .unwrap()
            .0,
        "42"
    );
    assert!(
        rig.records()
            .iter()
            .any(|record| json!(record)["outcome"] == "rejected")
    );

    assert!(rig.queue("orders").paused);
    let next = rig.queue("ticks").next_scheduled.unwrap();
    assert_eq!(next.0 % (24 * 3_600_000), 12 * 3_600_000);
    let served = json!(rig.queue("running-total"));
    assert_eq!(served["attributes"]["max-depth"], 60);
    assert_eq!(served["attributes"]["backout-threshold"], 3);
    assert_ne!(
        served["origins"]["max-depth"],
        served["origins"]["backout-threshold"]
    );
    let process = rig
        .ask(handle.processes().get(process_name("running-total")))
        .unwrap();
    assert_eq!(json!(process)["attributes"]["user-data"], "altered");

    let keyed = &orders[1].message.header;
    assert_eq!(keyed.properties, [("region".to_owned(), "eu".to_owned())]);
    let again = PutOptions {
        idempotency_key: Some("k-1".to_owned()),
        correlation_id: Some("c-1".to_owned()),
        properties: keyed.properties.clone(),
        content_type: keyed.content_type.clone(),
        ..PutOptions::default()
    };
    let answers = rig.drive(handle.put(vec![request("orders", "keyed", again)], None));
    assert_eq!(answers.unwrap()[0].id, keyed.id);
    let lease = read(&home, "lease.json");
    let token = u128::from_str_radix(lease["lease"]["token"].as_str().unwrap(), 16).unwrap();
    rig.drive(handle.leases().ack(LeaseToken(token))).unwrap();
    let rejected = DeadLetterFilter {
        from: Some(name("running-total")),
        reason: Some("rejected".to_owned()),
        ..DeadLetterFilter::default()
    };
    let discarded = rig.drive(
        handle
            .dead_letters()
            .discard(&name("oncue.dead-letter"), &rejected),
    );
    assert_eq!(discarded.unwrap().done, 1);

    // Tables of the older version under a log of this one.
    store.close();
    let (rig, _) = start(&home, false);
    assert_eq!(
        rig.bodies("orders"),
        ["urgent", "behind", "keyed", "expiring", "delayed"]
    );
}

#[test]
fn a_queue_whose_definition_went_with_an_accepted_loss_is_paused_and_keeps_its_messages() {
    let home = unpack(2);
    let (mut rig, store) = start(&home, false);
    let log = home.path().join("data/store/0000000000000001.wal");
    let length = || {
        fs::read(&log)
            .unwrap()
            .iter()
            .rposition(|byte| *byte != 0)
            .unwrap()
            + 1
    };
    let before = length();
    rig.define("late", &[]);
    let definition = before..length();
    let handle = rig.handle.clone();
    rig.drive(handle.put(vec![plain("late", "kept")], None))
        .unwrap();
    store.close();
    let mut bytes = fs::read(&log).unwrap();
    bytes.drain(definition);
    fs::write(&log, bytes).unwrap();

    let (mut rig, _) = start(&home, true);
    assert!(rig.queue("late").paused);
    rig.define("late", &[("max-depth", "5")]);
    assert_eq!(
        (rig.depth("late"), rig.bodies("late")),
        (1, vec!["kept".to_owned()])
    );
}
