//! Tests of what `verify` and `repair` find, recover and report.

use std::fs;
use std::path::{Path, PathBuf};

use oncue_core::channel::{InDoubt, Position, Progress};
use oncue_core::message::{Attempts, MessageId};
use oncue_core::unit_of_work::{
    Adopted, Disposition, RecordChange, RecordKind, StateWrite, Unit, Wait,
};
use oncue_store::backup::UNCHECKED_REPAIR_ROW;
use oncue_store::embedded::{EmbeddedStore, OpenError, Verdict};
use oncue_store::tables::{LsmTables, Space, Tables};
use oncue_store::{MessageState, Store};

use super::files::{MESSAGES, assert_sound, contents, fold, messages, tamper, try_open};
use super::upgrade::open_elsewhere;
use super::{At, Embedded, StoreDir, copy, new_home, open, options};
use crate::rig::{END, NOW, Rig, lease, queue, remove, requeue};

/// A closed and flushed store whose messages have idempotency keys. The message with the key
/// "handled" was removed.
struct Keyed {
    home: StoreDir,
    /// The ids of the messages, each of which has its index as its idempotency key. The first body
    /// is in a blob file.
    ids: Vec<MessageId>,
}

impl Keyed {
    fn new() -> Self {
        let (mut rig, home) = Embedded::rig(options());
        let q = rig.define("q");
        rig.draft(&q).key("handled", None, END).send();
        rig.take_and(&q, remove());
        let put = |index: usize| {
            let body = vec![b'x'; if index == 0 { 20_000 } else { 10 }];
            let draft = rig.draft(&q).body(body);
            draft.key(&index.to_string(), None, END).into_put()
        };
        let unit = Unit {
            puts: (0..MESSAGES).map(put).collect(),
            ..Unit::default()
        };
        let answers = rig.commit(unit).unwrap().puts;
        rig.store().close();
        fold(&home);
        let ids = answers.iter().map(|answer| answer.id).collect();
        Self { home, ids }
    }
}

pub(super) fn first_file(home: &Path, folder: &str) -> PathBuf {
    let mut files = contents(&home.join("tables").join(folder));
    files.pop_first().unwrap().0
}

pub(super) fn flip(file: &Path, at: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[at] ^= 1;
    fs::write(file, bytes).unwrap();
}

pub(super) fn has_key(store: &EmbeddedStore, key: &str) -> bool {
    store.key(&queue("q"), key, NOW).unwrap().is_some()
}

pub(super) fn read(home: &Path, file: &str) -> String {
    fs::read_to_string(home.join("damaged-1").join(file)).unwrap_or_default()
}

fn verify(home: &Path) -> Verdict {
    EmbeddedStore::verify(home, &options()).unwrap()
}

#[test]
fn a_repair_lists_lost_messages_and_drops_only_their_keys() {
    for folder in ["body/tables", "body/blobs"] {
        let Keyed { home, ids } = Keyed::new();
        flip(&first_file(&home, folder), 300);
        let store = try_open(&home, true).unwrap();
        let (left, list) = (messages(&store), read(&home, "lost.txt"));
        assert!((1..MESSAGES).contains(&left.len()));
        for (key, id) in ids.iter().enumerate() {
            assert_eq!(has_key(&store, &key.to_string()), left.contains(id));
            for entry in [
                format!("lost-message id={id} queue=q\n"),
                format!("dropped-key id={id} queue=q key=\"{key}\"\n"),
            ] {
                assert_eq!(list.contains(&entry), !left.contains(id), "{entry}");
            }
        }
        assert!(has_key(&store, "handled") && !list.contains("handled"));
        let report = read(&home, "report.txt");
        assert!(report.contains("use a new key for any that came through"));
    }
}

#[test]
fn the_keys_of_absent_messages_are_doubtful_if_a_message_without_a_key_is_lost() {
    let (mut rig, home) = Embedded::rig(options());
    let (q, other) = (rig.define("q"), rig.define("other"));
    let copied = rig.draft(&other).key("copied", None, END).send();
    rig.take_and(&other, crate::rig::remove());
    rig.draft(&other).key("intact", None, END).send();
    let mut used = rig.store().keys(&other, "d", 1).unwrap().remove(0);
    (used.key.key, used.id.origin) = ("moved".to_owned(), used.id.origin ^ 1);
    let moved = used.id;
    let unit = Unit {
        puts: vec![rig.draft(&q).body(vec![b'x'; 20_000]).into_put()],
        adopted: Some(Box::new(Adopted {
            pasts: Vec::new(),
            keys: vec![(q, used)],
        })),
        ..Unit::default()
    };
    rig.commit(unit).unwrap();
    rig.store().close();
    fold(&home);
    flip(&first_file(&home, "body/blobs"), 300);
    assert!(has_key(&try_open(&home, true).unwrap(), "moved"));
    let list = read(&home, "lost.txt");
    for entry in [
        format!("doubtful-key id={moved} queue=q key=\"moved\"\n"),
        format!("doubtful-key id={copied} queue=other key=\"copied\"\n"),
    ] {
        assert!(list.contains(&entry), "{list}");
    }
    assert!(!list.contains("intact"), "{list}");
}

/// Returns a unit of work that stores the queue manager's row of the given `kind` about `id`.
fn row_about(kind: &str, id: MessageId) -> Unit {
    let mut unit = Unit::default();
    let mut write = |namespace: &str, key: String, value: Vec<u8>| {
        unit.writes.push(StateWrite {
            namespace: namespace.to_owned(),
            key,
            value: Some(value.into()),
        });
    };
    let batch = |members| {
        let in_doubt = Some(InDoubt {
            position: Position::default(),
            members,
            since: NOW,
        });
        let progress = Progress {
            in_doubt,
            ..Progress::default()
        };
        serde_json::to_vec(&progress).unwrap()
    };
    match kind {
        "batch" => write("oncue/sent", "berlin".to_owned(), batch(vec![id])),
        "other batch" => write("oncue/sent", "berlin".to_owned(), batch(Vec::new())),
        "request" => write("oncue/requests", id.to_string(), vec![1; 40]),
        "intent" => write("oncue/intents", format!("token/{id}"), b"{}".to_vec()),
        _ => unit.records.push(RecordChange {
            kind: RecordKind::Host,
            name: "move/q".to_owned(),
            value: Some(match kind {
                "moving" => r#"{"current":{"phase":"copying"}}"#.into(),
                _ => r#"{"current":null}"#.into(),
            }),
        }),
    }
    unit
}

#[test]
fn a_damaged_message_that_was_in_doubt_is_doubtful_and_keeps_its_key() {
    for (kind, is_doubtful) in [
        ("batch", true),
        ("intent", true),
        ("request", true),
        ("moving", true),
        ("other batch", false),
        ("moved", false),
    ] {
        let Keyed { home, ids } = Keyed::new();
        let store = try_open(&home, false).unwrap();
        store.commit(row_about(kind, ids[0])).wait().unwrap();
        store.close();
        flip(&first_file(&home, "body/blobs"), 300);
        let store = try_open(&home, true).unwrap();
        let list = read(&home, "lost.txt");
        let word = if is_doubtful { "doubtful" } else { "lost" };
        let entry = format!("{word}-message id={} queue=q\n", ids[0]);
        assert!(list.contains(&entry), "{kind}: {list}");
        assert_eq!(has_key(&store, "0"), is_doubtful, "{kind}");
    }
}

/// Puts, requeues, moves and removes a message with the key "k", and then damages the log batch of
/// the step with the index `lost`.
fn lose_step(lost: usize) -> StoreDir {
    let (mut rig, home) = Embedded::rig(options());
    let (q, dead) = (rig.define("q"), rig.define("dead"));
    let log = home.join("0000000000000001.wal");
    let end = || {
        fs::read(&log)
            .unwrap()
            .iter()
            .rposition(|it| *it != 0)
            .unwrap()
    };
    let mut ends = vec![end()];
    rig.draft(&q).key("k", None, END).send();
    ends.push(end());
    let move_to = |name: &str| Disposition::Move {
        to: queue(name),
        record: None,
        attempts: Attempts::default(),
    };
    for (from, step) in [
        (&q, requeue()),
        (&q, move_to("dead")),
        (&dead, move_to("q")),
        (&q, remove()),
    ] {
        rig.take_and(from, step);
        ends.push(end());
    }
    rig.put(&dead);
    rig.store().close();
    flip(&log, ends[lost].midpoint(ends[lost + 1]));
    home
}

#[test]
fn a_handled_message_is_not_reported_as_lost_whichever_batch_is_damaged() {
    for step in 0..5 {
        for point in ["", "fold.keyspace.abort:3", "commit.after-sync.abort:2"] {
            let home = lose_step(step);
            assert!(point.is_empty() || !open_elsewhere(&home, point, true));
            let store = try_open(&home, true).unwrap();
            let list = read(&home, "lost.txt");
            assert_eq!(has_key(&store, "k"), step > 0, "{step} {point}");
            let mut entries = list.lines().filter(|it| !it.starts_with("doubtful-key"));
            let is_removed = |line: &str| line.starts_with("removed-message");
            assert!(entries.all(is_removed), "{step} {point}: {list}");
        }
    }
}

#[test]
fn a_message_whose_removal_may_be_lost_keeps_its_key() {
    let Keyed { home, ids } = Keyed::new();
    let slow_copy = new_home();
    let slow_copy = slow_copy.path();
    copy(&home, slow_copy);
    Rig::new(At(home.to_path_buf(), options())).take_and(&queue("q"), remove());
    fold(&home);
    fs::remove_dir_all(slow_copy.join("tables/body")).unwrap();
    copy(&home.join("tables/body"), &slow_copy.join("tables/body"));
    assert!(has_key(&try_open(slow_copy, true).unwrap(), "0"));
    let list = read(slow_copy, "lost.txt");
    for kind in ["doubtful-message", "doubtful-key"] {
        assert!(list.contains(&format!("{kind} id={}", ids[0])), "{list}");
    }
}

#[test]
fn a_repair_says_whether_it_lost_data_or_only_rebuilt_an_index() {
    for (folders, summary) in [
        (&["ready/tables"][..], "only indexes had to be rebuilt"),
        (
            &["ready/tables", "dedup/tables"][..],
            "the store was damaged or incomplete",
        ),
    ] {
        let Keyed { home, .. } = Keyed::new();
        for folder in folders {
            fs::remove_file(first_file(&home, folder)).expect("the table file exists");
        }
        let store = try_open(&home, true).expect("the store is repaired");
        let lines = store.accepted_losses();
        assert!(lines[0].starts_with(summary), "{lines:?}");
        assert_eq!(store.may_have_lost_data(), folders.len() > 1);
    }
}

#[test]
fn a_lost_message_is_listed_with_its_group() {
    let (mut rig, home) = Embedded::rig(options());
    let q = rig.define("q");
    rig.draft(&q).body(vec![b'x'; 20_000]).group("a b").send();
    rig.store().close();
    fold(&home);
    flip(&first_file(&home, "body/blobs"), 300);
    drop(try_open(&home, true).expect("the store is repaired"));
    let list = read(&home, "lost.txt");
    assert!(list.ends_with(" queue=q group=\"a b\"\n"), "{list}");
}

#[test]
fn keys_of_messages_that_are_lost_with_their_index_are_kept_and_listed() {
    let Keyed { home, ids } = Keyed::new();
    for folder in ["body/tables", "ready/tables"] {
        fs::remove_file(first_file(&home, folder)).unwrap();
    }
    assert!(has_key(&try_open(&home, true).unwrap(), "7"));
    let entry = format!("doubtful-key id={} queue=q key=\"7\"", ids[7]);
    assert!(read(&home, "lost.txt").contains(&entry));
}

#[test]
fn an_outdated_index_does_not_cost_a_handled_message_its_key() {
    let Keyed { home, .. } = Keyed::new();
    let earlier = new_home();
    copy(&home.join("tables/ready"), earlier.path());
    Rig::new(At(home.to_path_buf(), options())).take_and(&queue("q"), remove());
    fold(&home);
    fs::remove_dir_all(home.join("tables/ready")).unwrap();
    copy(earlier.path(), &home.join("tables/ready"));
    let store = try_open(&home, true).unwrap();
    assert_sound(&store, MESSAGES - 1);
    assert!(has_key(&store, "0"));
    assert_eq!(read(&home, "lost.txt"), "");
    assert!(read(&home, "report.txt").starts_with("only indexes"));
}

#[test]
fn a_keyspace_that_is_newer_than_the_log_is_refused() {
    for space in ["body", "dedup", "ready"] {
        let Keyed { home, .. } = Keyed::new();
        let (slow_copy, tree) = (new_home(), Path::new("tables").join(space));
        let slow_copy = slow_copy.path();
        copy(&home, slow_copy);
        let rig = Rig::new(At(home.to_path_buf(), options()));
        rig.draft(&queue("q")).key("late", None, END).send();
        drop(rig);
        fold(&home);
        fs::remove_dir_all(slow_copy.join(&tree)).unwrap();
        copy(&home.join(&tree), &slow_copy.join(&tree));

        let cause = format!("\"tables/{space}\" is newer than the log");
        assert!(verify(slow_copy).faults[0].contains(&cause));
        let refusal = try_open(slow_copy, false).err().unwrap();
        assert!(matches!(refusal, OpenError::Lost { what, .. } if what.contains(&cause)));
        try_open(slow_copy, true).unwrap().close();
        assert_eq!(verify(slow_copy).faults, [""; 0]);
        let is_listed = read(slow_copy, "lost.txt").contains("key=\"late\"");
        assert_eq!(is_listed, space == "dedup");
    }
}

/// Compacts the `Meta` keyspace into one table, and returns that table's path.
fn merged_meta(home: &Path) -> PathBuf {
    let tables = LsmTables::open(&home.join("tables"), 0).unwrap();
    assert!(tables.reclaim(Space::Meta).unwrap());
    drop(tables);
    assert_eq!(contents(&home.join("tables/meta/tables")).len(), 1);
    first_file(home, "meta/tables")
}

#[test]
fn a_flipped_bit_in_the_only_table_of_meta_costs_no_message_and_one_row_at_most() {
    let Keyed { home: original, .. } = Keyed::new();
    let table = merged_meta(&original);
    let table = table.strip_prefix(&*original).unwrap();
    for at in (0..220).step_by(11) {
        let home = new_home();
        copy(&original, home.path());
        flip(&home.path().join(table), at);
        let recovered = try_open(home.path(), true).unwrap().recovered();
        let mut counts = recovered.counts.iter();
        let (name, _) = counts.find(|(_, it)| it.depth() > 0).unwrap();
        let is_defined = recovered.records.iter().any(|it| it.0 == RecordKind::Queue);
        assert!(*name == queue("q") || is_defined, "byte {at}");
        let verdict = verify(home.path());
        assert_eq!(verdict.faults, [""; 0], "byte {at}");
        assert_eq!(verdict.messages, MESSAGES as u64, "byte {at}");
    }
}

#[test]
fn without_meta_the_tables_and_the_log_still_give_all_messages() {
    for has_high_water in [true, false] {
        let Keyed { home, ids } = Keyed::new();
        let in_log = Rig::new(At(home.to_path_buf(), options())).put(&queue("q"));
        fs::remove_dir_all(home.join("tables/meta")).unwrap();
        if !has_high_water {
            fs::remove_file(home.join("high-water")).unwrap();
        }
        let refusal = try_open(&home, false).err().unwrap();
        assert!(matches!(refusal, OpenError::Damaged { .. }));
        assert!(refusal.to_string().contains("leftover files"), "{refusal}");
        let store = try_open(&home, true).unwrap();
        assert_eq!(messages(&store), [ids, vec![in_log]].concat());
        assert!(store.next_id().sequence > in_log.sequence);
        assert_eq!(read(&home, "lost.txt"), "lost-definition queue=q\n");
        assert!(!read(&home, "report.txt").contains("another copy"));
        store.close();
        assert_sound(&open(&home), MESSAGES + 1);
    }
}

#[test]
fn files_in_the_wrong_folder_are_found() {
    for (one, other, is_swapped) in [
        ("body/tables", "ready/tables", true),
        ("body/blobs", "dedup/tables", true),
        ("body/tables", "body/blobs", true),
        ("dedup/tables", "ready/tables", false),
    ] {
        let has_doubts = (one, other) == ("body/tables", "ready/tables");
        let Keyed { home, .. } = Keyed::new();
        let (one, other) = (first_file(&home, one), first_file(&home, other));
        let spare = other.with_file_name("999");
        fs::rename(&one, &spare).unwrap();
        if is_swapped {
            fs::rename(&other, &one).unwrap();
            fs::rename(&spare, &other).unwrap();
        }
        assert!(try_open(&home, false).is_err() && !verify(&home).faults.is_empty());
        let store = try_open(&home, true).unwrap();
        assert_sound(&store, MESSAGES);
        assert!(has_key(&store, "handled") && has_key(&store, "0"));
        // With damage to both the bodies and an index, a handled message looks like a lost one.
        let list = read(&home, "lost.txt");
        assert_eq!(list.lines().count(), usize::from(has_doubts), "{list}");
        let is_expected = |it: &str| it.starts_with("doubtful-key") && it.ends_with("\"handled\"");
        assert!(list.lines().all(is_expected), "{list}");
    }
}

#[test]
fn an_interrupted_repair_ends_with_the_same_report_and_list() {
    let Keyed { home: original, .. } = Keyed::new();
    flip(&first_file(&original, "body/tables"), 300);
    let outcome = |point: &str| {
        let home = new_home();
        let home = home.path();
        copy(&original, home);
        assert!(point.is_empty() || !open_elsewhere(home, point, true));
        let mut lines = try_open(home, true).unwrap().accepted_losses();
        assert!(lines.remove(0).contains("damaged-1") && !home.join("damaged-2").exists());
        (lines, read(home, "lost.txt"))
    };
    let uninterrupted = outcome("");
    for point in [
        "salvage.step.abort",
        "fold.keyspace.abort",
        "commit.after-sync.abort",
    ] {
        for count in 1..=3 {
            let point = format!("{point}:{count}");
            assert_eq!(outcome(&point), uninterrupted, "{point}");
        }
    }
}

#[test]
fn verify_names_a_message_without_a_body_and_one_without_an_index_entry() {
    for (space, fault) in [
        (Space::Body, "its body is missing"),
        (Space::Ready, "in no queue's index"),
    ] {
        let Keyed { home, ids } = Keyed::new();
        tamper(&home, space, |_| Some(None));
        let is_it = |it: &String| it.contains(&ids[0].to_string()) && it.contains(fault);
        assert!(verify(&home).faults.iter().any(is_it));
    }
}

#[test]
fn lost_and_outdated_state_rows_are_recovered_from_the_indexes() {
    for is_outdated in [false, true] {
        let (mut rig, home) = Embedded::rig(options());
        let (dead, q) = (rig.define("dead"), rig.define("q"));
        rig.put(&q);
        let moved = rig.take_and(&q, requeue());
        rig.store().close();
        fold(&home);
        let (earlier, tree) = (new_home(), home.join("tables/place"));
        copy(&tree, earlier.path());

        let rig = Rig::new(At(home.to_path_buf(), options()));
        let attempts = Attempts::default();
        let away = || Disposition::Move {
            to: dead.clone(),
            record: None,
            attempts,
        };
        rig.take_and(&q, away());
        let delayed = MessageState::Waiting(Wait::Delay, END);
        let mut expected = vec![
            (&dead, moved, MessageState::Ready),
            (&q, rig.draft(&q).due(END).send(), delayed),
        ];
        for (group, disposition, queue, state) in [
            ("a", away(), &dead, MessageState::Ready),
            ("a", away(), &dead, MessageState::Ready),
            ("b", lease(1, END), &q, delayed),
            ("c", Disposition::Park(attempts), &q, MessageState::Parked),
        ] {
            rig.draft(&q).group(group).send();
            expected.push((queue, rig.take_and(&q, disposition), state));
        }
        rig.draft(&q).group("untouched").send();
        rig.store().close();
        fold(&home);
        fs::remove_dir_all(&tree).unwrap();
        if is_outdated {
            copy(earlier.path(), &tree);
        }

        let store = try_open(&home, true).unwrap();
        let list = read(&home, "lost.txt");
        assert_eq!(list.lines().count(), expected.len(), "{list}");
        for (queue, id, state) in expected {
            assert_eq!(store.find(queue, id).unwrap().unwrap().state, state);
            assert!(list.contains(&format!("recovered-state id={id} queue={queue}\n")));
        }
        store.close();
        assert_eq!(verify(&home).faults, [""; 0]);
    }
}

#[test]
fn a_repair_that_loses_plugin_state_must_be_checked_by_an_operator() {
    let (rig, home) = Embedded::rig(options());
    let write = StateWrite {
        namespace: "ledger".to_owned(),
        key: "balance".to_owned(),
        value: Some(vec![b'1'; 100].into()),
    };
    let unit = Unit {
        writes: vec![write],
        ..Unit::default()
    };
    rig.commit(unit).unwrap();
    rig.store().close();
    fold(&home);
    flip(&first_file(&home, "state/tables"), 50);
    let store = try_open(&home, true).unwrap();
    assert!(store.state("ledger", "balance").unwrap().is_none());
    let records = store.recovered().records;
    assert!(records.iter().any(|it| it.1 == UNCHECKED_REPAIR_ROW));
}
