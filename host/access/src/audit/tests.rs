//! What is written is read, in order, across files that are turned over.

use super::read::AuditEntries;
use super::*;

fn entry(number: u64) -> Entry {
    Entry {
        time: number,
        ..new_entry("queue-alter", &format!("q-{number}"), "done")
    }
}

fn objects(page: &AuditEntries) -> Vec<String> {
    let of = |entry: &serde_json::Value| entry["object"].as_str().unwrap_or_default().to_owned();
    page.entries.iter().map(of).collect()
}

fn query(max: usize) -> AuditQuery {
    AuditQuery {
        max,
        ..AuditQuery::default()
    }
}

#[test]
fn the_last_entries_are_read_across_files() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::with(folder.path().join("a"), 200).expect("opened");
    for number in 1..=9 {
        audit.note(&entry(number));
    }
    let page = read(audit.directory(), &query(4)).expect("readable");
    assert_eq!(objects(&page), ["q-6", "q-7", "q-8", "q-9"]);
    // What comes later follows at the cursor.
    audit.note(&entry(10));
    audit.note(&entry(11));
    let cursor: Cursor = page.next.to_string().parse().expect("a cursor");
    let after = AuditQuery {
        cursor: Some(cursor),
        ..query(1)
    };
    let page = read(audit.directory(), &after).expect("readable");
    assert_eq!((objects(&page), page.more), (vec!["q-10".to_owned()], true));
    let after = AuditQuery {
        cursor: Some(page.next),
        ..query(9)
    };
    let page = read(audit.directory(), &after).expect("readable");
    assert_eq!(
        (objects(&page), page.more),
        (vec!["q-11".to_owned()], false)
    );
}

#[test]
fn entries_since_a_time_are_read_from_the_first() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::with(folder.path().join("a"), 200).expect("opened");
    for number in 1..=9 {
        audit.note(&entry(number));
    }
    let since = AuditQuery {
        since: Some(5),
        ..query(2)
    };
    let page = read(audit.directory(), &since).expect("readable");
    assert_eq!(
        (objects(&page), page.more),
        (vec!["q-5".into(), "q-6".into()], true)
    );
}

/// All entries that are wanted, by going backwards some at a time.
fn backwards(audit: &Audit, mut wanted: AuditQuery) -> Vec<Vec<String>> {
    let mut pages = Vec::new();
    loop {
        let page = read(audit.directory(), &wanted).expect("readable");
        pages.push(objects(&page));
        let Some(previous) = page.previous else {
            return pages;
        };
        let point = previous.to_string().parse().expect("a cursor");
        wanted.before = Some(point);
    }
}

#[test]
fn entries_before_a_point_are_read_backwards_across_files() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::with(folder.path().join("a"), 200).expect("opened");
    for number in 1..=9 {
        audit.note(&entry(number));
    }
    let pages = backwards(&audit, query(4));
    assert_eq!(
        pages,
        [
            vec!["q-6", "q-7", "q-8", "q-9"],
            vec!["q-2", "q-3", "q-4", "q-5"],
            vec!["q-1"]
        ]
    );
    // A page that ends with the first entry is the last one.
    assert_eq!(backwards(&audit, query(3)).len(), 3);
    let since = AuditQuery {
        since: Some(8),
        before: read(audit.directory(), &query(1))
            .expect("readable")
            .previous,
        ..query(9)
    };
    assert_eq!(backwards(&audit, since), [["q-8"]]);
    // The file of the point was dropped: everything before it too.
    let gone = AuditQuery {
        before: Some(Cursor {
            file: 1,
            offset: 100,
        }),
        ..query(9)
    };
    assert_eq!(backwards(&audit, gone), [Vec::<String>::new()]);
}

#[test]
fn a_long_file_is_read_backwards_in_parts() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::with(folder.path().join("a"), 64 << 20).expect("opened");
    // Several times what is read at once, with lines across its edges.
    let count = 9_000;
    for number in 1..=count {
        audit.note(&entry(number));
    }
    let pages = backwards(&audit, query(1_000));
    let mut all: Vec<String> = pages.into_iter().rev().flatten().collect();
    let wanted: Vec<String> = (1..=count).map(|number| format!("q-{number}")).collect();
    assert_eq!(all.len(), wanted.len());
    assert_eq!(all, wanted);
    // One that is rare is found all the same.
    let rare = AuditQuery {
        wanted: AuditFilter {
            object: "q-7".to_owned(),
            ..AuditFilter::default()
        },
        ..query(2_000)
    };
    all = backwards(&audit, rare).concat();
    assert_eq!((all.len(), all[0].as_str()), (1_111, "q-7"));
}

#[test]
fn only_wanted_entries_are_read() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::with(folder.path().join("a"), 200).expect("opened");
    let by = |who: &str, action: &str, object: &str, result: &str| {
        audit.note(&new_entry(action, object, result).by(Some(who), None));
    };
    by("ops", "queue-alter", "orders", "done");
    by("ops", "queue-clear", "Orders.eu", "not-permitted");
    by("shop", "queue-clear", "orders", "done");
    by("shop", "login", "", "done");
    let check = |identity: &str, action: &str, object: &str, refused, wanted: &[&str]| {
        let texts = [identity, action, object].map(str::to_owned);
        let [identity, action, object] = texts;
        let which = AuditQuery {
            wanted: AuditFilter {
                identity,
                action,
                object,
                refused,
            },
            ..query(9)
        };
        let page = read(audit.directory(), &which).expect("readable");
        assert_eq!(objects(&page), wanted, "{which:?}");
        let forward = AuditQuery {
            since: Some(0),
            ..which
        };
        let page = read(audit.directory(), &forward).expect("readable");
        assert_eq!(objects(&page), wanted, "{forward:?}");
    };
    check("OPS", "", "", false, &["orders", "Orders.eu"]);
    check("", "clear", "", false, &["Orders.eu", "orders"]);
    check("", "", "ORDERS", false, &["orders", "Orders.eu", "orders"]);
    check("", "", "", true, &["Orders.eu"]);
    check("shop", "log", "", false, &[""]);
    check("shop", "clear", "", true, &[]);
}

#[test]
fn what_it_takes_is_bounded() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::with(folder.path().join("a"), 200).expect("opened");
    for number in 1..=100 {
        audit.note(&entry(number));
    }
    let files: Vec<_> = std::fs::read_dir(audit.directory())
        .expect("the directory")
        .map(|file| file.expect("a file").metadata().expect("known").len())
        .collect();
    // The additional file is the inventory.
    assert_eq!(files.len(), FILES + 1);
    assert!(files.iter().all(|length| *length <= 200), "{files:?}");
    // A log that is opened again goes on.
    drop(audit);
    let audit = Audit::with(folder.path().join("a"), 200).expect("opened");
    audit.note(&entry(101));
    let page = read(audit.directory(), &query(2)).expect("readable");
    assert_eq!(objects(&page), ["q-100", "q-101"]);
}

#[test]
fn a_line_that_is_no_entry_is_passed_over() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::with(folder.path().join("a"), 1 << 20).expect("opened");
    audit.note(&entry(1));
    let path = audit.directory().join(FILE);
    let mut file = File::options().append(true).open(path).expect("opened");
    file.write_all(b"nonsense\n{\"time\":").expect("written");
    let page = read(audit.directory(), &query(9)).expect("readable");
    assert_eq!(objects(&page), ["q-1"]);
}

#[test]
fn a_flood_from_one_caller_displaces_only_its_own_entries() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::with(folder.path().join("a"), 2_000).expect("opened");
    let by = |who, object: &str, result| {
        audit.note(&new_entry("queue-clear", object, result).by(who, None));
    };
    by(Some("ops"), "by-ops", DONE);
    by(None, "anonymous", "not-authorized");
    by(Some("noisy"), "refused", "not-permitted");
    for number in 0..900 {
        by(Some("noisy"), &format!("q-{number}"), DONE);
    }
    let kept = objects(&read(audit.directory(), &query(1_000)).expect("readable"));
    assert_eq!(kept[..3], ["by-ops", "anonymous", "refused"]);
    // The flood has gone through all files several times, and its newest entries have no gap.
    let newest: Vec<_> = (903 - kept.len()..900).map(|n| format!("q-{n}")).collect();
    assert!(newest.len() < 300, "{}", newest.len());
    assert_eq!(kept[3..], newest);
}

#[test]
fn a_forward_query_resumes_where_it_reached_the_scan_limit() {
    let folder = tempfile::tempdir().expect("a directory");
    // The first two files together exceed what one query scans.
    for (number, padding, time) in [(2, 9 << 20, 1), (1, 9 << 20, 2), (0, 0, 3)] {
        let file = File::create(path_of(folder.path(), number)).expect("created");
        let line = serde_json::to_string(&entry(time)).expect("encoded");
        file.write_all_at(format!("\n{line}\n").as_bytes(), padding)
            .expect("written");
    }
    let mut wanted = AuditQuery {
        since: Some(0),
        ..query(9)
    };
    let first = read(folder.path(), &wanted).expect("readable");
    assert_eq!(objects(&first), ["q-1"]);
    assert!(first.more);
    wanted.cursor = Some(first.next);
    let second = read(folder.path(), &wanted).expect("readable");
    assert_eq!(objects(&second), ["q-2", "q-3"]);
    assert!(!second.more);
}

#[test]
fn a_cursor_skips_nothing_after_its_inode_is_reused() {
    let folder = tempfile::tempdir().expect("a directory");
    // Writing to an existing file keeps its inode.
    let write = |number, times: &[u64]| {
        let line = |time: &u64| serde_json::to_string(&entry(*time)).expect("encoded") + "\n";
        let text: String = times.iter().map(line).collect();
        std::fs::write(path_of(folder.path(), number), text).expect("written");
    };
    write(0, &[1]);
    let after = AuditQuery {
        cursor: Some(read(folder.path(), &query(9)).expect("readable").next),
        ..query(9)
    };
    write(1, &[2]);
    write(0, &[3, 4]);
    let page = read(folder.path(), &after).expect("readable");
    assert_eq!(objects(&page), ["q-2", "q-3", "q-4"]);
}

#[test]
fn an_entry_after_a_partial_line_is_readable() {
    let folder = tempfile::tempdir().expect("a directory");
    std::fs::write(folder.path().join(FILE), "{\"time\":").expect("written");
    let audit = Audit::with(folder.path().to_owned(), 1 << 20).expect("opened");
    audit.note(&entry(1));
    let page = read(audit.directory(), &query(9)).expect("readable");
    assert_eq!(objects(&page), ["q-1"]);
}

#[test]
fn an_interrupted_rotation_does_not_shift_the_files_again() {
    let folder = tempfile::tempdir().expect("a directory");
    let rotated = path_of(folder.path(), 1);
    std::fs::write(&rotated, "{}\n").expect("written");
    rotate(folder.path(), 200).expect("rotated");
    assert!(rotated.exists());
    assert!(folder.path().join(FILE).exists());
}

#[test]
fn a_rotation_that_could_not_rename_the_current_file_drops_nothing_when_repeated() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = |number| path_of(folder.path(), number);
    // The failed attempt has moved every rotated file, which left number 1 unused.
    for number in (0..FILES).filter(|number| *number != 1) {
        std::fs::write(path(number), format!("{number}\n")).expect("written");
    }
    rotate(folder.path(), 2).expect("rotated");
    let text = |number| std::fs::read_to_string(path(number)).expect("readable");
    assert_eq!(text(1), "0\n");
    for number in 2..FILES {
        assert_eq!(text(number), format!("{number}\n"));
    }
}

#[test]
fn an_entry_is_readable_after_the_file_was_truncated() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::with(folder.path().to_owned(), 1 << 20).expect("opened");
    audit.note(&entry(1));
    std::fs::write(folder.path().join(FILE), "{\"time\":").expect("written");
    audit.note(&entry(2));
    let page = read(audit.directory(), &query(9)).expect("readable");
    assert_eq!(objects(&page), ["q-2"]);
}

#[test]
fn entries_are_readable_after_the_file_was_replaced_or_deleted() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::with(folder.path().join("a"), 1 << 20).expect("opened");
    let all = || objects(&read(audit.directory(), &query(9)).expect("readable"));
    let (path, copy) = (audit.directory().join(FILE), folder.path().join("copy"));
    audit.note(&entry(1));
    std::fs::copy(&path, &copy).expect("copied");
    std::fs::rename(&copy, &path).expect("renamed");
    audit.note(&entry(2));
    assert_eq!(all(), ["q-1", "q-2"]);
    std::fs::remove_dir_all(audit.directory()).expect("removed");
    audit.note(&entry(3));
    assert_eq!(all(), ["q-3"]);
}

#[test]
fn the_number_of_entries_that_could_not_be_written_is_recorded() {
    let folder = tempfile::tempdir().expect("a directory");
    let data = folder.path().join("data");
    let audit = Audit::open(&data).expect("opened");
    std::fs::remove_dir_all(&data).expect("removed");
    audit.note(&entry(1));
    audit.note(&entry(2));
    std::fs::create_dir(&data).expect("created");
    audit.note(&entry(3));
    audit.note(&entry(4));
    let page = read(audit.directory(), &query(9)).expect("readable");
    assert_eq!(page.entries[0]["action"], "entries-missed");
    assert_eq!(objects(&page), ["2", "q-3", "q-4"]);
}

#[test]
fn a_change_that_a_crash_interrupted_is_recorded_once_at_the_next_start() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::open(folder.path()).expect("opened");
    drop(audit.begin(&entry(1)));
    let _interrupted = audit.begin(&entry(2).by(Some("ops"), None));
    for _ in 0..2 {
        let restarted = Audit::open(folder.path()).expect("opened");
        let page = read(restarted.directory(), &query(9)).expect("readable");
        assert_eq!(objects(&page), ["q-2"]);
        assert_eq!(page.entries[0]["identity"], "ops");
        assert_eq!(page.entries[0]["result"], "commit-unknown");
    }
}

#[test]
fn a_sync_covers_earlier_entries_and_the_name_of_a_rotated_file() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::with(folder.path().join("a"), 1).expect("opened");
    let unsynced = || {
        let open = audit.0.open.lock().expect("not poisoned");
        (open.has_unsynced_entries, open.has_unsynced_name)
    };
    for number in 1..=2 {
        audit.note(&entry(number));
        assert_eq!(unsynced(), (true, true));
        audit.sync().expect("synced");
        assert_eq!(unsynced(), (false, false));
    }
}

#[test]
fn a_query_counts_the_damaged_lines_that_it_skips() {
    let folder = tempfile::tempdir().expect("a directory");
    let audit = Audit::with(folder.path().to_owned(), 1 << 20).expect("opened");
    audit.note(&entry(1));
    std::fs::write(folder.path().join(FILE), "{\"time\":").expect("truncated");
    audit.note(&entry(2));
    for since in [None, Some(0)] {
        let page = read(audit.directory(), &AuditQuery { since, ..query(9) }).expect("readable");
        assert_eq!(objects(&page), ["q-2"]);
        assert_eq!(page.damaged, 1);
    }
}

#[test]
fn a_damaged_last_line_is_counted_and_spares_the_next_entry() {
    for is_rotated in [false, true] {
        let folder = tempfile::tempdir().expect("a directory");
        let audit = Audit::with(folder.path().to_owned(), 1 << 20).expect("opened");
        audit.note(&entry(1));
        let path = folder.path().join(FILE);
        let length = std::fs::read(&path).expect("readable").len();
        std::fs::write(&path, vec![0_u8; length]).expect("overwritten");
        if is_rotated {
            rotate(audit.directory(), FILE_BYTES).expect("rotated");
        }
        audit.note(&entry(2));
        for since in [None, Some(0)] {
            let wanted = AuditQuery { since, ..query(9) };
            let page = read(audit.directory(), &wanted).expect("readable");
            assert_eq!(objects(&page), ["q-2"]);
            assert_eq!(page.damaged, 1);
        }
    }
}

#[test]
fn a_file_that_was_cut_at_a_line_end_is_reported_at_the_next_start() {
    let folder = tempfile::tempdir().expect("a directory");
    let restart = || {
        let audit = Audit::open(folder.path()).expect("opened");
        assert_eq!(audit.maintain(), None);
        objects(&read(audit.directory(), &query(9)).expect("readable"))
    };
    let audit = Audit::open(folder.path()).expect("opened");
    audit.note(&entry(1));
    let first = std::fs::read(audit.directory().join(FILE)).expect("readable");
    audit.note(&entry(2));
    assert!(audit.needs_maintenance());
    assert_eq!(audit.maintain(), None);
    assert!(!audit.needs_maintenance());
    rotate(audit.directory(), FILE_BYTES).expect("rotated");
    assert_eq!(restart(), ["q-1", "q-2"]);
    std::fs::write(path_of(audit.directory(), 1), first).expect("cut");
    for _ in 0..2 {
        assert_eq!(restart(), ["q-1", FILE, "audit.jsonl.1"]);
    }
}

#[test]
fn a_crash_during_a_merge_neither_repeats_nor_loses_entries() {
    for is_oldest_removed in [false, true] {
        let folder = tempfile::tempdir().expect("a directory");
        let directory = folder.path().join(DIRECTORY);
        std::fs::create_dir(&directory).expect("created");
        let [oldest, newer] = oldest_two(&directory);
        for (path, time) in [(&oldest, 1), (&newer, 2)] {
            let line = serde_json::to_string(&entry(time)).expect("encoded") + "\n";
            std::fs::write(path, line).expect("written");
        }
        retention::merge(&oldest, &newer, FILE_BYTES).expect("merged");
        if is_oldest_removed {
            std::fs::remove_file(&oldest).expect("removed");
        }
        Audit::open(folder.path()).expect("opened");
        let page = read(&directory, &query(9)).expect("readable");
        assert_eq!(objects(&page), ["q-1", "q-2"]);
    }
}

#[test]
fn a_failing_rotation_is_reported_before_entries_are_missed() {
    let folder = tempfile::tempdir().expect("a directory");
    let line = serde_json::to_vec(&entry(1)).expect("encoded").len() as u64 + 1;
    let audit = Audit::with(folder.path().to_owned(), line).expect("opened");
    for number in 1..FILES - 1 {
        File::create(path_of(folder.path(), number)).expect("created");
    }
    // No file can be renamed over a directory.
    let obstacle = path_of(folder.path(), FILES - 1);
    std::fs::create_dir(&obstacle).expect("created");
    let fault = || audit.maintain().expect("a fault");
    audit.note(&entry(1));
    audit.note(&entry(2));
    assert!(fault().contains("cannot be rotated"), "{}", fault());
    audit.note(&entry(3));
    assert!(fault().contains("cannot be written"), "{}", fault());
    std::fs::remove_dir(&obstacle).expect("removed");
    assert_eq!(audit.maintain(), None);
    let page = read(audit.directory(), &query(9)).expect("readable");
    assert_eq!(objects(&page), ["q-1", "q-2", "1"]);
}
