//! `backup` and `restore` as an operator uses them.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use crate::auth::run;
use crate::host::{Dirs, Host};
use crate::mount::contents;

/// Runs a line in a home; it must end with that code, and say those words.
pub(crate) fn expect(home: &Dirs, line: &str, code: i32, words: &str) {
    let (ended, out, talk) = run(home, &Vec::from_iter(line.split(' ')), &[]);
    let said = out + &talk;
    assert!(
        ended == code && said.contains(words),
        "{line}: {ended} {said}"
    );
}

/// A host whose backup has several pieces, and whose restore several batches.
fn filled(home: &Dirs) -> Host {
    let host = home.start();
    host.define_plain("q");
    for letter in b'a'..=b'f' {
        host.put("q", &vec![letter; 1_000_000]);
    }
    host
}

#[test]
fn an_interrupted_backup_goes_on_with_its_moment_or_begins_again() {
    let (home, other) = (Dirs::new(), Dirs::new());
    let host = filled(&home);
    let (before, bodies) = (host.browse("q"), host.bodies("q"));
    let begun = host.post("/v1/backups", &[]).expect(201).json();
    let path = format!("/v1/backups/{}", begun["id"].as_str().unwrap());
    let mut start = host.get(&path).expect(200).body;
    // As a power cut may leave it.
    start[2_500_000..].fill(0);
    let partial = other.path().join("b.partial");
    fs::write(&partial, &start).unwrap();
    host.put("q", b"later");
    let backup = format!("backup b --url {}", host.url);
    expect(&other, &backup, 0, "resuming after 1.9 MiB");
    host.get(&path).expect(404);
    expect(
        &other,
        "restore b --data-dir data",
        0,
        "6 messages in 3 queues",
    );
    let restored = other.start();
    assert_eq!(restored.browse("q"), before);
    assert!(restored.bodies("q") == bodies && !partial.exists());

    fs::write(&partial, &start).unwrap();
    expect(&other, &backup, 4, "--force");
    expect(&other, &format!("{backup} --force"), 0, "starting over");
    expect(&other, "restore b --check -o json", 0, "\"messages\":7");
}

#[test]
fn a_resumed_backup_is_flagged_in_json_and_warns_even_when_quiet() {
    let (home, other) = (Dirs::new(), Dirs::new());
    let host = filled(&home);
    for (file, flag, output) in [
        ("a", "-q", "no later changes"),
        ("b", "-o json", "\"resumed\":true"),
    ] {
        let begun = host.post("/v1/backups", &[]).expect(201).json();
        let path = format!("/v1/backups/{}", begun["id"].as_str().unwrap());
        let start = host.get(&path).expect(200).body;
        fs::write(
            other.path().join(format!("{file}.partial")),
            &start[..2_500_000],
        )
        .unwrap();
        let backup = format!("backup {file} {flag} --url {}", host.url);
        expect(&other, &backup, 0, output);
    }
}

#[test]
fn a_stopped_host_is_backed_up_and_no_kill_or_cut_leaves_a_part_of_it_to_be_served() {
    let (home, other) = (Dirs::new(), Dirs::new());
    let host = filled(&home);
    expect(&home, "backup b --data-dir data", 4, "omit --data-dir");
    expect(&home, "backup b --data-dir typo", 3, "no store");
    assert!(!home.path().join("typo").exists() && !home.path().join("b.partial").exists());
    host.kill();
    expect(&home, "backup b --data-dir data", 0, "not included");
    expect(&home, "restore b --data-dir data", 4, "never overwrites");
    let file = home.path().join("b");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let whole = fs::read(file).unwrap();
    let cut = &whole[..whole.len() - 1];
    fs::write(other.path().join("b"), &whole).unwrap();
    fs::write(other.path().join("cut"), cut).unwrap();
    for (file, error) in [("/dev/null", "backup"), ("cut", "is truncated")] {
        expect(&other, &format!("restore {file} --data-dir data"), 1, error);
        assert!(contents(&other.data()).iter().all(|it| it.1.is_empty()));
        let log = other.try_start(&[], &[]).err().unwrap();
        assert!(log.contains("[restore-unfinished]"), "{log}");
    }

    let mut restore = Command::new(env!("CARGO_BIN_EXE_oncue"));
    restore
        .args(["restore", "-", "--data-dir"])
        .arg(other.data());
    let mut restore = restore.stdin(Stdio::piped()).spawn().unwrap();
    // A pipe holds less than the last message, so the first batch is written when this returns.
    restore.stdin.as_ref().unwrap().write_all(cut).unwrap();
    expect(&other, "restore b --data-dir data", 4, "another restore");
    restore.kill().unwrap();
    restore.wait().unwrap();
    let log = other.try_start(&[], &[]).err().unwrap();
    assert!(log.contains("[restore-unfinished]"), "{log}");
    expect(&other, "restore b --data-dir data", 0, "restored");
    assert_eq!(other.start().depth("q"), 6);
}

/// Replaces text in every frame of a backup, and corrects lengths and checksums.
fn rewritten(file: &[u8], from: &str, to: &str) -> Vec<u8> {
    let start = file.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    let (mut out, mut rest) = (file[..start].to_vec(), &file[start..]);
    // The checksum runs through all frames.
    let mut frames = Vec::new();
    while let Some((head, tail)) = rest.split_first_chunk::<8>() {
        let length = |at: usize| u32::from_be_bytes(head[at..at + 4].try_into().unwrap()) as usize;
        let (record, tail) = tail.split_at(length(0));
        let (data, tail) = tail.split_at(length(4));
        rest = &tail[4..];
        let parts = [record, data].map(|part| str::from_utf8(part).unwrap().replace(from, to));
        let lengths = parts.iter().flat_map(|it| (it.len() as u32).to_be_bytes());
        let frame: Vec<u8> = lengths.chain(parts.concat().into_bytes()).collect();
        frames.extend_from_slice(&frame);
        out.extend_from_slice(&frame);
        out.extend_from_slice(&oncue_store::checksum(&frames).to_be_bytes());
    }
    out
}

#[test]
fn check_and_restore_accept_only_backups_that_a_host_can_start_from() {
    let (home, other) = (Dirs::new(), Dirs::new());
    let host = home.start();
    host.define_plain("q");
    host.put("q", b"kept");
    expect(&home, &format!("backup b --url {}", host.url), 0, "");
    let whole = fs::read(home.path().join("b")).unwrap();
    let write = |from, to| fs::write(other.path().join("b"), rewritten(&whole, from, to)).unwrap();
    for (from, to, code) in [
        (r#""trigger""#, r#""later":1,"trigger""#, "[backup-version]"),
        (r#""queue":"q""#, r#""queue":"other""#, "[unknown-queue]"),
    ] {
        write(from, to);
        expect(&other, "restore b --check", 1, code);
        expect(&other, "restore b --data-dir data", 1, code);
        assert!(!other.data().join("store").exists());
    }
    write("kept", "same");
    expect(&other, "restore b --check", 0, "is intact");
    expect(&other, "restore b --data-dir data", 0, "restored");
    assert_eq!(other.start().bodies("q"), ["same"]);
}

#[test]
fn an_abandoned_backup_is_listed_and_cancelled() {
    let home = Dirs::new();
    let host = home.start();
    let [abandoned, _] = [(); 2].map(|()| host.post("/v1/backups", &[]).expect(201).json());
    let id = abandoned["id"].as_str().unwrap();
    let backup = |rest: &str| format!("backup {rest} --url {}", host.url);
    expect(&home, &backup("--list"), 0, id);
    expect(&home, &backup(&format!("--cancel {id}")), 0, "cancelled");
    expect(
        &home,
        &backup(&format!("--cancel {id}")),
        3,
        "[unknown-backup]",
    );
    expect(&home, &backup("b"), 0, "backed up");
    expect(&home, "backup", 2, "FILE");
}
