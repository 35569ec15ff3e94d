//! Tests that damage in any legacy journal prevents a start, and that an accepted loss is reported
//! in full.

use std::fs;
use std::path::PathBuf;

use oncue_core::message::MessageId;
use oncue_store::Store as _;
use oncue_store::backup::UNCHECKED_REPAIR_ROW;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore, OpenError};
use tempfile::TempDir;

use super::unpack;
use crate::embedded::files::messages;
use crate::embedded::{copy, new_home, open, options, rounds};

const JOURNALS: usize = 3;
/// The number of batches in each journal.
const BATCHES: usize = 6;

/// The bytes of each batch in each journal.
type Journals = Vec<Vec<Vec<u8>>>;

/// A legacy store that was killed before its `high-water` file recorded any commit. fjall starts a
/// new journal only at 64 MB, so the test splits a short one into three files.
struct Killed {
    home: TempDir,
    journals: Journals,
    /// The id of the message that each batch puts, if any.
    puts: Vec<Option<MessageId>>,
}

impl Killed {
    fn new() -> Self {
        // The first two batches record the startup and the queue's definition.
        let mut puts = vec![None, None];
        puts.extend(
            messages(&open(unpack("killed").path()))
                .into_iter()
                .map(Some),
        );
        let home = unpack("killed");
        let first = home.path().join("engine/0.jnl");
        let bytes = fs::read(&first).unwrap();
        fs::remove_file(first).unwrap();
        let mut rest = bytes.as_slice();
        let mut batch = || {
            let end = rest.windows(4).position(|it| it == b"FJL\x03").unwrap() + 4;
            rest.split_off(..end).unwrap().to_vec()
        };
        let journals = (0..JOURNALS)
            .map(|_| (0..BATCHES).map(|_| batch()).collect())
            .collect();
        Self {
            home,
            journals,
            puts,
        }
    }

    /// Creates a copy of the store with modified journals. A journal without batches gets no file.
    fn with(&self, change: impl FnOnce(&mut Journals)) -> TempDir {
        let home = new_home();
        copy(self.home.path(), home.path());
        let mut journals = self.journals.clone();
        change(&mut journals);
        for (number, batches) in journals.iter().enumerate() {
            if !batches.is_empty() {
                fs::write(
                    home.path().join(format!("engine/{number}.jnl")),
                    batches.concat(),
                )
                .unwrap();
            }
        }
        home
    }

    fn puts_without(&self, lost: std::ops::Range<usize>) -> Vec<MessageId> {
        let kept = self.puts[..lost.start].iter().chain(&self.puts[lost.end..]);
        kept.flatten().copied().collect()
    }
}

fn journals_in(folder: PathBuf) -> Vec<Option<Vec<u8>>> {
    (0..JOURNALS)
        .map(|number| fs::read(folder.join(format!("{number}.jnl"))).ok())
        .collect()
}

/// Acts as an operator would: sees the start refused, accepts the loss, and starts normally.
/// Returns the remaining messages and the report.
fn refuse_then_accept(home: &TempDir, cause: &str) -> (Vec<MessageId>, String) {
    let home = home.path();
    let originals = journals_in(home.join("engine"));
    let Err(error @ OpenError::Lost { .. }) = EmbeddedStore::open(home, options()) else {
        panic!("not refused for: {cause}");
    };
    let text = error.to_string();
    assert!(
        text.contains(cause) && text.contains("--accept-loss"),
        "{cause}: {text}"
    );
    assert!(journals_in(home.join("engine")) == originals);

    let accepting = EmbeddedOptions {
        accept_loss: true,
        ..options()
    };
    let left = messages(&EmbeddedStore::open(home, accepting).unwrap());
    assert_eq!(messages(&open(home)), left);
    let records = open(home).recovered().records;
    assert!(records.iter().any(|it| it.1 == UNCHECKED_REPAIR_ROW));
    assert!(journals_in(home.join("damaged-1")) == originals);
    let report = fs::read_to_string(home.join("damaged-1/report.txt")).unwrap();
    assert!(report.contains(cause), "{report}");
    (left, report)
}

/// Corrupts one byte of a different batch in each round, and checks the outcome. `choose` picks the
/// byte, given the batch's length.
fn check_changed_bytes(choose: impl Fn(&mut fastrand::Rng, usize) -> usize) {
    let killed = Killed::new();
    for round in rounds(4) {
        let mut random = fastrand::Rng::with_seed(round);
        // Start with the first batch and one in an older journal. Later rounds cover the others.
        let number = round as usize * 7 % (JOURNALS * BATCHES);
        let journal = number / BATCHES;
        let home = killed.with(|journals| {
            let batch = &mut journals[journal][number % BATCHES];
            let at = choose(&mut random, batch.len());
            batch[at] ^= random.u8(4..);
        });
        let (left, _) = refuse_then_accept(&home, &format!("\"{journal}.jnl\" is unreadable"));
        assert_eq!(
            left,
            killed.puts_without(number..(journal + 1) * BATCHES),
            "round {round}"
        );
    }
}

#[test]
fn a_changed_tag_in_any_journal_refuses_the_start_and_deletes_nothing() {
    check_changed_bytes(|_, _| 0);
}

#[test]
fn an_accepted_loss_cuts_whichever_journal_has_a_wrong_checksum_and_keeps_the_originals() {
    check_changed_bytes(|random, length| random.usize(13..length));
}

#[test]
fn a_changed_batch_number_is_noticed_although_no_checksum_covers_it() {
    let killed = Killed::new();
    for (batch, sequence) in [(0, 0), (2, 0), (2, 1_u64 << 40), (BATCHES - 1, 1 << 40)] {
        let home = killed
            .with(|journals| journals[1][batch][5..13].copy_from_slice(&sequence.to_le_bytes()));
        let (left, _) = refuse_then_accept(&home, "\"1.jnl\" is unreadable");
        assert_eq!(left, killed.puts_without(BATCHES + batch..2 * BATCHES));
    }
}

#[test]
fn batches_and_journals_that_are_missing_whole_are_noticed() {
    let killed = Killed::new();
    let shortened = killed.with(|journals| journals[0].truncate(4));
    let (left, report) = refuse_then_accept(&shortened, "commits 6 to 9 cannot be replayed");
    assert_eq!(left, killed.puts_without(4..BATCHES));
    assert!(
        report.contains("\"q\" has 14 messages after the repair; its last readable count was 16"),
        "{report}"
    );
    let deleted = killed.with(|journals| journals[1].clear());
    let (left, _) = refuse_then_accept(&deleted, "\"1.jnl\" is missing");
    assert_eq!(left, killed.puts_without(BATCHES..2 * BATCHES));
}

#[test]
fn only_the_end_of_the_newest_journal_may_be_torn() {
    let killed = Killed::new();
    let (all, last) = (JOURNALS * BATCHES, BATCHES - 1);
    for round in rounds(2) {
        let length = fastrand::Rng::with_seed(round).usize(1..killed.journals[2][last].len());
        let torn = killed.with(|journals| journals[2][last][length..].fill(0));
        assert_eq!(
            messages(&open(torn.path())),
            killed.puts_without(all - 1..all)
        );
    }
    let sealed = killed.with(|journals| journals[1][last].truncate(40));
    refuse_then_accept(&sealed, "\"1.jnl\" is unreadable");
    let hole = killed.with(|journals| journals[2][2] = vec![0; 4096]);
    refuse_then_accept(&hole, "\"2.jnl\" is unreadable");
    let written_whole = killed.with(|journals| journals[2][last][40] ^= 1);
    refuse_then_accept(&written_whole, "\"2.jnl\" is unreadable");
}

#[test]
fn an_oldest_journal_that_was_emptied_is_noticed() {
    let emptied = Killed::new().with(|journals| journals[0] = vec![Vec::new()]);
    refuse_then_accept(&emptied, "\"0.jnl\" is empty");
}

#[test]
fn a_torn_put_is_no_damage_although_its_body_holds_a_journal() {
    let inner = Killed::new().journals.concat().concat();
    for behind in [0, 500] {
        let home = unpack("nested");
        let file = home.path().join("engine/0.jnl");
        let bytes = fs::read(&file).unwrap();
        let start = bytes
            .windows(inner.len())
            .position(|it| it == inner)
            .unwrap();
        fs::write(file, &bytes[..start + inner.len() + behind]).unwrap();
        assert_eq!(messages(&open(home.path())).len(), 1);
    }
}

#[test]
fn an_opening_that_was_killed_while_it_copied_a_journal_is_begun_again() {
    let home = unpack("killed");
    let journal = home.path().join("engine/0.jnl");
    fs::hard_link(&journal, journal.with_extension("kept")).unwrap();
    assert_eq!(messages(&open(home.path())).len(), 16);
}
