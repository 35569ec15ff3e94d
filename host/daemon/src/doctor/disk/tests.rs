use super::*;

#[test]
fn the_hint_for_a_failed_write_fits_its_cause() {
    let hint = |kind: io::ErrorKind, inodes| write_hint(&kind.into(), Some(inodes));
    assert!(hint(io::ErrorKind::StorageFull, 0).contains("inodes"));
    assert!(hint(io::ErrorKind::StorageFull, 9).contains("space"));
    assert!(hint(io::ErrorKind::PermissionDenied, 9).contains("chown"));
    assert!(!hint(io::ErrorKind::ReadOnlyFilesystem, 9).contains("chown"));
}

fn check(line: &Line, wanted: FindingState) {
    assert_eq!(line.state, wanted, "{line:?}");
    assert_eq!(line.cure.is_empty(), wanted == FindingState::Ok, "{line:?}");
}

#[test]
fn modes_that_let_others_in_are_told() {
    check(
        &judge_mode("data directory", "d", 0o40_700, 1),
        FindingState::Ok,
    );
    check(
        &judge_mode("data directory", "d", 0o40_755, 1),
        FindingState::Warn,
    );
    check(
        &judge_mode("data directory", "d", 0o40_777, 1),
        FindingState::Fail,
    );
    check(
        &judge_mode("plugins directory", "p", 0o40_755, 1),
        FindingState::Ok,
    );
    check(
        &judge_mode("plugins directory", "p", 0o40_777, 1),
        FindingState::Fail,
    );
}

#[test]
fn file_systems_are_told_apart() {
    check(&judge_kind("k", 0xef53, true), FindingState::Ok);
    check(&judge_kind("k", 0x0102_1994, true), FindingState::Warn);
    check(&judge_kind("k", 0x0102_1994, false), FindingState::Ok);
    check(&judge_kind("k", OVERLAY, true), FindingState::Warn);
    check(&judge_kind("k", 0x6969, true), FindingState::Warn);
    check(&judge_kind("k", 0x6969, false), FindingState::Warn);
}

#[test]
fn space_and_syncs_are_judged() {
    check(&judge_space(1 << 40, 320 << 20), FindingState::Ok);
    check(&judge_space(1 << 30, 320 << 20), FindingState::Warn);
    check(&judge_space(320 << 20, 320 << 20), FindingState::Fail);
    let syncs = |micros: u64| {
        judge_syncs(&Syncs {
            usual: Duration::from_micros(micros),
            fact: short(Duration::from_micros(micros)),
        })
    };
    check(&syncs(900), FindingState::Ok);
    check(&syncs(30_000), FindingState::Warn);
    check(&syncs(1), FindingState::Warn);
    assert_eq!(syncs(1_250).fact, "1.2ms");
    let mut measured = Distribution {
        micros: 40_000,
        ..Distribution::default()
    };
    measured.classes[3] = 38;
    measured.classes[6] = 2;
    let bound = short(Duration::from_micros(BOUNDS[6]));
    let wanted =
        format!("40 syncs since the host started, 1.0ms on average, none longer than {bound}");
    assert_eq!(recorded_syncs(&measured).fact, wanted);
    let refused = io::Error::other("too many");
    check(
        &judge_watching(Err(refused), None, None, "5s"),
        FindingState::Warn,
    );
    check(
        &judge_watching(Ok(()), Some(128), None, "5s"),
        FindingState::Ok,
    );
}

#[test]
fn a_directory_that_is_not_there_yet_is_looked_for_above() {
    let place = tempfile::tempdir().expect("a directory");
    let path = place.path().join("a").join("b");
    let there = nearest(&path);
    assert_eq!(there, fs::canonicalize(place.path()).expect("a path"));
    check(
        &directory("data directory", &path, &there),
        FindingState::Ok,
    );
    let file = place.path().join("file");
    fs::write(&file, "x").expect("written");
    check(
        &directory("data directory", &file, &nearest(&file)),
        FindingState::Fail,
    );
    let times = time_syncs(place.path()).expect("syncs");
    assert_eq!(times.len(), SYNCS);
    assert_eq!(fs::read_dir(place.path()).expect("a list").count(), 1);
}
