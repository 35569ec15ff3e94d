//! Tests that a partly written end of the log is dropped, and that any other damage prevents a
//! start until the loss is accepted.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use oncue_core::message::MessageId;
use oncue_store::embedded::{EmbeddedOptions, OpenError};
use tempfile::TempDir;

use super::files::{contents, messages, try_open};
use super::{At, Embedded, StoreDir, copy, log_files, new_home, open, options, rounds};
use crate::rig::{Rig, queue};

/// A number of puts that fills three log files without causing a flush.
const PUTS: usize = 12;
const BODY_BYTES: usize = 2000;

fn small_files() -> EmbeddedOptions {
    EmbeddedOptions {
        layer_bytes: 20_000,
        guard_interval: Duration::from_secs(3600),
        ..options()
    }
}

fn put(rig: &Rig) -> MessageId {
    rig.draft(&queue("q")).body(vec![b'x'; BODY_BYTES]).send()
}

/// The files of a store whose process was killed.
struct Killed {
    home: StoreDir,
    puts: Vec<MessageId>,
    /// An outdated version of the `high-water` file, as a power cut may leave it.
    stale_high_water: Vec<u8>,
}

/// A copy of a killed store, with the file and byte range of each put's log frame.
struct Trial {
    home: TempDir,
    frames: Vec<(PathBuf, std::ops::Range<usize>)>,
}

impl Killed {
    fn new() -> Self {
        let (mut rig, home) = Embedded::rig(small_files());
        rig.define("q");
        let stale_high_water = fs::read(home.join("high-water")).unwrap();
        let puts = (0..PUTS).map(|_| put(&rig)).collect();
        assert_eq!(log_files(&home).len(), 3);
        Self {
            home,
            puts,
            stale_high_water,
        }
    }

    fn trial(&self) -> Trial {
        let home = new_home();
        copy(&self.home, home.path());
        let mut frames = Vec::new();
        for file in log_files(home.path()) {
            let (bytes, mut at) = (fs::read(&file).unwrap(), 0);
            while bytes[at..].starts_with(b"onc3") {
                let length =
                    33 + u64::from_le_bytes(bytes[at + 12..at + 20].try_into().unwrap()) as usize;
                frames.push((file.clone(), at..at + length));
                at += length;
            }
        }
        // The first two frames record the startup and the queue's definition.
        Trial {
            home,
            frames: frames.split_off(2),
        }
    }

    fn after_power_cut(&self) -> Trial {
        let trial = self.trial();
        fs::write(trial.home.path().join("high-water"), &self.stale_high_water).unwrap();
        trial
    }
}

impl Trial {
    fn change(&self, put: usize, change: impl FnOnce(&mut Vec<u8>, std::ops::Range<usize>)) {
        let (file, frame) = &self.frames[put];
        let mut bytes = fs::read(file).unwrap();
        change(&mut bytes, frame.clone());
        fs::write(file, bytes).unwrap();
    }

    /// Acts as an operator would: sees the start refused, accepts the loss, and starts normally.
    /// Returns the remaining messages.
    fn refuse_then_accept(&self, cause: &str) -> Vec<MessageId> {
        let home = self.home.path();
        let (before, log) = (contents(home), read_log(home));
        let Err(error @ OpenError::Lost { .. }) = try_open(home, false) else {
            panic!("not refused for: {cause}");
        };
        let text = error.to_string();
        assert!(
            text.contains(cause) && text.contains("--accept-loss"),
            "{cause}: {text}"
        );
        assert!(contents(home) == before);
        let left = messages(&try_open(home, true).unwrap());
        assert_eq!(messages(&open(home)), left);
        assert!(read_log(&home.join("damaged-1")) == log);
        assert!(
            fs::read_to_string(home.join("damaged-1/report.txt"))
                .unwrap()
                .contains(cause)
        );
        left
    }
}

fn read_log(folder: &Path) -> Vec<Vec<u8>> {
    log_files(folder)
        .iter()
        .map(|file| fs::read(file).unwrap())
        .collect()
}

#[test]
fn a_flipped_bit_in_any_frame_costs_that_batch_alone_and_never_goes_unsaid() {
    let killed = Killed::new();
    for round in rounds(2 * PUTS as u64) {
        let mut random = fastrand::Rng::with_seed(round);
        let (trial, hit) = (killed.after_power_cut(), round as usize / 2 % PUTS);
        trial.change(hit, |bytes, frame| {
            let within = if round % 2 == 0 { 32 } else { frame.len() };
            bytes[frame.start + random.usize(..within)] ^= 1 << random.u8(..8);
        });
        let mut expected = killed.puts.clone();
        expected.remove(hit);
        let cause = format!("damaged (after byte {} of", trial.frames[hit].1.start);
        assert_eq!(trial.refuse_then_accept(&cause), expected, "round {round}");
    }
}

#[test]
fn a_torn_last_batch_is_cut_off_unless_it_is_known_to_have_been_acknowledged() {
    let killed = Killed::new();
    for round in rounds(8) {
        let tear = |bytes: &mut Vec<u8>, frame: std::ops::Range<usize>| {
            let at = fastrand::Rng::with_seed(round).usize(frame.clone());
            let sector = if round % 4 == 2 { frame.start } else { at } / 512 * 512;
            match round % 4 {
                0 => bytes.truncate(at),
                1 => bytes[at..].fill(0),
                _ => bytes[sector.max(frame.start)..frame.end.min(sector + 512)].fill(0),
            }
        };
        let torn = killed.after_power_cut();
        torn.change(PUTS - 1, tear);
        for _ in 0..2 {
            assert_eq!(messages(&open(torn.home.path())), killed.puts[..PUTS - 1]);
        }
        let known = killed.trial();
        known.change(PUTS - 1, tear);
        assert_eq!(
            known.refuse_then_accept("batch 14 of the log"),
            killed.puts[..PUTS - 1]
        );
    }
    let unknown = killed.trial();
    unknown.change(PUTS - 1, |bytes, frame| bytes.truncate(frame.end - 5));
    fs::remove_file(unknown.home.path().join("high-water")).unwrap();
    unknown.refuse_then_accept("last batch is damaged");
}

#[test]
fn a_file_of_the_log_that_is_missing_emptied_or_replaced_by_another_is_noticed() {
    let killed = Killed::new();
    for (number, way) in (0..3).flat_map(|number| (0..3).map(move |way| (number, way))) {
        let trial = killed.trial();
        let files = log_files(trial.home.path());
        let file = &files[number];
        match way {
            0 => fs::remove_file(file).unwrap(),
            1 => fs::write(file, "").unwrap(),
            _ => drop(fs::copy(&files[(number + 1) % 3], file).unwrap()),
        }
        let kept = killed
            .puts
            .iter()
            .zip(&trial.frames)
            .filter(|(_, frame)| frame.0 != *file);
        let kept: Vec<_> = kept.map(|(id, _)| *id).collect();
        assert_eq!(
            trial.refuse_then_accept("of the log are missing"),
            kept,
            "{number} {way}"
        );
    }
}

#[test]
fn the_loss_of_the_newest_file_is_noticed_although_the_high_water_file_is_stale() {
    let killed = Killed::new();
    let trial = killed.after_power_cut();
    let newest = log_files(trial.home.path()).pop().unwrap();
    fs::remove_file(&newest).unwrap();
    let kept = trial.frames.iter().filter(|frame| frame.0 != newest);
    let name = newest.file_name().unwrap().to_str().unwrap();
    assert_eq!(trial.refuse_then_accept(name), killed.puts[..kept.count()]);
}

#[test]
fn a_file_from_a_copy_that_has_gone_its_own_way_is_noticed() {
    let killed = Killed::new();
    let [ours, theirs] = ["ours", "thei"].map(|body| {
        let trial = killed.trial();
        let options = EmbeddedOptions {
            layer_bytes: 40_000,
            ..small_files()
        };
        let rig = Rig::new(At(trial.home.path().to_owned(), options));
        for _ in 0..4 {
            rig.draft(&queue("q")).body(body.repeat(BODY_BYTES)).send();
        }
        trial
    });
    let newest = |trial: &Trial| log_files(trial.home.path()).pop().unwrap();
    fs::copy(newest(&theirs), newest(&ours)).unwrap();
    ours.refuse_then_accept("belongs to another copy of this store");
}

#[test]
fn a_torn_put_is_no_damage_although_its_body_holds_a_longer_log() {
    let inner = read_log(&Killed::new().home).concat();
    let (mut rig, home) = Embedded::rig(options());
    let q = rig.define("q");
    let kept = rig.put(&q);
    let high_water = fs::read(home.join("high-water")).unwrap();
    rig.draft(&q).body(inner.clone()).send();
    drop(rig);
    fs::write(home.join("high-water"), high_water).unwrap();
    let file = log_files(&home).remove(0);
    fs::write(&file, &fs::read(&file).unwrap()[..inner.len()]).unwrap();
    assert_eq!(messages(&open(&home)), [kept]);
}
