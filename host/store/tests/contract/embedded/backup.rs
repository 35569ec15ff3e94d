//! Tests of backups: what a restore brings back, which files it refuses, and resuming an
//! interrupted download.

use oncue_core::message::{Attempts, Message};
use oncue_core::unit_of_work::{
    Disposition, LeaseToken, RecordChange, RecordKind, StateWrite, TaskRow, Unit, Wait,
};
use oncue_store::MessageState;
use oncue_store::backup::{Backup, FileError, Reader};
use oncue_store::random::Random;

use super::*;
use crate::rig::{END, NOW, later, lease, queue, remove, requeue};

pub(super) fn begin(store: &dyn Store) -> Backup {
    Backup::new(store.snapshot().unwrap().unwrap(), NOW, &Random::default())
}

/// Reads the rest of a backup and appends it to the partial `file`.
pub(super) fn finish(backup: &mut Backup, mut file: Vec<u8>) -> Vec<u8> {
    loop {
        let piece = backup.read_at(file.len() as u64).unwrap().unwrap();
        assert!(
            piece.len() < 4 << 20,
            "a piece is bounded whatever the bodies"
        );
        if piece.is_empty() {
            return file;
        }
        file.extend_from_slice(&piece);
    }
}

fn check(file: &[u8]) -> Result<(), FileError> {
    let mut reader = Reader::open(file)?;
    while reader.read()?.is_some() {}
    Ok(())
}

struct Restored(TempDir);

impl Harness for Restored {
    fn open(&self) -> Arc<dyn Store> {
        Arc::new(open(self.0.path()))
    }
}

pub(super) fn restore(file: &[u8]) -> Rig {
    let (home, mut reader) = (new_home(), Reader::open(file).unwrap());
    EmbeddedStore::restore(home.path(), &options(), &mut reader, |_| ()).unwrap();
    Rig::new(Restored(home))
}

fn messages(rig: &Rig) -> Vec<(Message, MessageState)> {
    let all = ["a", "b"]
        .into_iter()
        .flat_map(|name| rig.everything(&queue(name)));
    all.map(|found| (found.message, found.state)).collect()
}

/// Creates a store with two queues that hold a random mix of messages in every state, with and
/// without groups.
fn filled(count: u32) -> Rig {
    let mut rig = Rig::new(Embedded::new());
    let [b, a] = ["b", "a"].map(|name| rig.define(name));
    rig.reopen(Ending::Close);
    let attempts = Attempts {
        backout_count: 2,
        interrupted_count: 0,
        deferred_since: Some(NOW),
    };
    let suspect = Attempts {
        interrupted_count: 1,
        ..attempts
    };
    let mut chance = fastrand::Rng::with_seed(17);
    for number in 0..count {
        let text = number.to_string();
        let mut draft = rig.draft(&a).body(text.clone()).priority(chance.u8(..3));
        if chance.bool() {
            draft = draft.group(&chance.u8(..30).to_string()).expires(END);
        }
        let id = draft.correlation(&text).key(&text, Some(7), END).send();
        let disposition = match number % 14 {
            0 => remove(),
            1 => lease(number.into(), END),
            2 => Disposition::Park(suspect),
            3 => Disposition::Requeue(attempts),
            4 => requeue(),
            5 => later(Wait::Delay, END),
            6 => later(Wait::Retry, END),
            7 => later(Wait::Defer, END),
            8 => Disposition::Move {
                to: b.clone(),
                record: Some(crate::moves::dead_letter("a")),
                attempts,
            },
            _ => continue,
        };
        let owner = rig.owner();
        rig.store().take_any(owner, &a, id).unwrap();
        rig.settle(owner, &a, id, disposition).unwrap();
    }
    rig
}

#[test]
fn every_message_comes_back_in_its_state_and_is_taken_in_the_same_order() {
    let old = filled(200);
    let new = restore(&finish(&mut begin(old.store()), Vec::new()));
    assert_eq!(messages(&new), messages(&old));
    for (queue, counts) in new.store().recovered().counts {
        assert_eq!(counts, old.counts(&queue));
    }
    let use_up = |rig: &Rig| {
        let (a, owner, store) = (queue("a"), rig.owner(), rig.store());
        let key_of_removed = store.key(&a, "0", NOW).unwrap().unwrap();
        let leased = store.take_leased(owner, LeaseToken(1)).unwrap();
        let mut order = Vec::new();
        while let Some(id) = rig.take_ids(&a, owner, 1).pop() {
            rig.settle(owner, &a, id, remove()).unwrap();
            order.push(id);
        }
        let due = rig.claim(owner, END.after(1)).into_iter();
        let due: Vec<_> = due.map(|due| (due.message.header.id, due.what)).collect();
        assert!(order.len() > 40 && due.len() > 40);
        (key_of_removed, leased, order, due)
    };
    assert_eq!(use_up(&new), use_up(&old));
}

#[test]
fn a_backup_has_its_own_moment_whatever_is_committed_while_it_is_read() {
    let (old, a) = (filled(20), queue("a"));
    let write = |value: &'static str| {
        let write = StateWrite {
            namespace: "p".into(),
            key: "größe".into(),
            value: Some(value.into()),
        };
        let note = RecordChange {
            kind: RecordKind::Host,
            name: "checkpoint".into(),
            value: Some(value.into()),
        };
        let task = Some(TaskRow {
            id: 5,
            value: value.into(),
        });
        old.commit(Unit {
            writes: vec![write],
            records: vec![note],
            task,
            ..Unit::default()
        })
        .unwrap();
    };
    write("before");
    let before = messages(&old);
    let (owner, in_flight) = old.take_one(&a);
    old.draft(&a).volatile().send();
    let mut backup = begin(old.store());
    old.settle(owner, &a, in_flight.header.id, remove())
        .unwrap();
    old.put(&a);
    write("after");
    let new = restore(&finish(&mut backup, Vec::new()));
    assert_eq!(messages(&new), before);
    let note = (RecordKind::Host, "checkpoint".into(), "before".into());
    assert!(new.store().recovered().records.contains(&note));
    assert_eq!(
        new.store().state("p", "größe").unwrap().unwrap().0,
        "before"
    );
    assert_eq!(new.store().tasks(None, 9).unwrap(), [(5, "before".into())]);
}

#[test]
fn a_restored_store_has_a_new_origin_and_puts_behind_the_old_messages() {
    let mut rig = filled(0);
    let (a, mut ids) = (queue("a"), Vec::new());
    for _ in 0..3 {
        rig.reopen(Ending::Close);
    }
    for _ in 0..2 {
        ids.push(rig.put(&a));
        rig = restore(&finish(&mut begin(rig.store()), Vec::new()));
        assert!(
            ids.iter()
                .all(|id| id.origin != rig.store().next_id().origin)
        );
    }
    ids.push(rig.put(&a));
    assert_eq!(rig.take_ids(&a, rig.owner(), 9), ids);
}

#[test]
fn a_restored_store_skips_the_sequence_numbers_of_the_later_runs_of_the_original() {
    let mut old = filled(0);
    let file = finish(&mut begin(old.store()), Vec::new());
    for _ in 0..5 {
        old.reopen(Ending::Close);
    }
    let new = restore(&file);
    assert!(new.store().next_id().sequence > old.store().next_id().sequence);
}

#[test]
fn a_backup_goes_on_from_any_byte_also_within_a_large_body() {
    let (old, a) = (filled(20), queue("a"));
    let bodies = [(5 << 20) + 3, 2 << 20, 1 << 20, 1 << 20, 0].map(|size| {
        let mut body = vec![0; size];
        fastrand::Rng::with_seed(1).fill(&mut body);
        (old.draft(&a).body(body.clone()).send(), body)
    });
    let mut backup = begin(old.store());
    assert_eq!(backup.read_at(1), Ok(None));
    let file = finish(&mut backup, Vec::new());
    for length in [0, 1, 3 << 20, 7 << 20, file.len() - 1, file.len()] {
        assert!(
            finish(&mut backup, file[..length].to_vec()) == file,
            "{length}"
        );
    }
    assert_eq!(backup.read_at(file.len() as u64 + 1), Ok(None));
    let new = restore(&file);
    for (id, body) in bodies {
        let found = new.store().find(&a, id).unwrap().unwrap().message.body;
        assert!(new.store().read_body(&found, 0, u64::MAX).unwrap() == body);
    }
}

#[test]
fn every_cut_every_changed_byte_and_every_missing_record_is_refused() {
    let file = finish(&mut begin(filled(3).store()), Vec::new());
    check(&file).unwrap();
    for at in 0..file.len() {
        assert!(matches!(check(&file[..at]), Err(FileError::Cut(_))), "{at}");
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert!(check(&changed).is_err(), "{at}");
    }
    let mut reader = Reader::open(&file[..]).unwrap();
    while let (start, Some(_)) = (reader.offset() as usize, reader.read().unwrap()) {
        let without = [&file[..start], &file[reader.offset() as usize..]].concat();
        assert!(matches!(check(&without), Err(FileError::Damaged(..))));
    }
    assert!(matches!(
        check(&file.repeat(2)),
        Err(FileError::Damaged(..))
    ));
}

#[test]
fn a_file_written_by_the_documentation_is_read_with_new_fields_but_not_with_new_records() {
    let file = |middle: &str| {
        let begin = r#"{"begin": {"id": "x", "time": 1, "version": "9", "queues": 0, "new": 1,
            "next-id": "00c0ffee0000000000000042", "messages": 0, "body-bytes": 0}}"#;
        let (mut file, mut covered) = (b"oncue backup 1\n".to_vec(), Vec::new());
        for json in [begin, middle, r#"{"end": {}}"#] {
            let frame = [
                &(json.len() as u32).to_be_bytes()[..],
                &[0; 4],
                json.as_bytes(),
            ]
            .concat();
            covered.extend(&frame);
            file.extend(frame);
            file.extend(crc32c::crc32c(&covered).to_be_bytes());
        }
        file
    };
    check(&file(r#"{"task": {"id": 1, "new": []}}"#)).unwrap();
    assert!(matches!(
        check(&file(r#"{"new": {}}"#)),
        Err(FileError::Unknown(_))
    ));
    assert!(matches!(
        check(b"oncue backup 2\n"),
        Err(FileError::Format(2))
    ));
}
