//! A store that is deleted, moved or replaced, under a running host and between its runs.

use std::fs;

use crate::backup::expect;
use crate::host::{Dirs, Host};
use crate::wait::until;
use crate::work::sample;

fn start_with_a_message(home: &Dirs) -> Host {
    let host = home.start();
    host.define_plain("q");
    host.put("q", b"first");
    host
}

fn expect_stopped(host: &Host) {
    until("the host to notice", || host.get("/readyz").status == 503);
    let refused = host.post("/v1/queues/q/messages", b"lost").expect(503);
    assert_eq!(refused.json()["code"], "store-stopped");
    assert_eq!(host.get("/v1/status").json()["store"], "missing");
}

#[test]
fn a_deleted_store_stops_its_host_and_only_accept_loss_starts_an_empty_one() {
    let home = Dirs::new();
    let host = start_with_a_message(&home);
    let store = home.data().join("store");
    fs::remove_dir_all(&store).unwrap();
    expect_stopped(&host);
    until("an alarm", || host.get("/v1/alarms").json()["active"] != 0);
    let title = host.get("/readyz").json()["title"].to_string();
    assert!(!title.contains("restart"), "{title}");
    expect(
        &home,
        &format!("doctor --url {}", host.url),
        1,
        "Do not stop the host",
    );
    assert_eq!(host.stop(), 1);

    let expect_refused = || {
        let log = home.try_start(&[], &[]).err().unwrap();
        assert!(log.contains("[store-corrupt]"), "{log}");
    };
    expect_refused();
    // A mount point without its volume.
    fs::create_dir_all(store.join("lost+found")).unwrap();
    expect_refused();
    assert_eq!(home.start_with(&["--volatile"], &[]).stop(), 0);
    assert_eq!(home.start_with(&["--accept-loss"], &[]).stop(), 0);
    home.start().get("/v1/queues/q").expect(404);
}

#[test]
fn a_store_that_returns_after_its_loss_was_accepted_is_refused() {
    let home = Dirs::new();
    let [store, old, new] = ["data/store", "old", "new"].map(|it| home.path().join(it));
    assert_eq!(start_with_a_message(&home).stop(), 0);
    fs::rename(&store, &old).unwrap();
    assert_eq!(home.start_with(&["--accept-loss"], &[]).stop(), 0);
    fs::rename(&store, &new).unwrap();
    fs::rename(&old, &store).unwrap();
    let high_water = || fs::read(home.data().join("store-high-water")).expect("readable");
    let before = high_water();
    let log = home.try_start(&[], &[]).err().unwrap();
    assert!(log.contains("given up with --accept-loss"), "{log}");
    assert_eq!(high_water(), before);
    expect(&home, "verify --data-dir data", 1, "was given up");
    fs::remove_file(home.data().join("store-ids")).unwrap();
    assert_eq!(home.start().bodies("q"), ["first"]);
}

#[test]
fn a_store_that_returns_after_a_restore_starts_only_after_a_repair() {
    let home = Dirs::new();
    let [store, old, new] = ["data/store", "old", "new"].map(|it| home.path().join(it));
    assert_eq!(start_with_a_message(&home).stop(), 0);
    expect(&home, "backup b --data-dir data", 0, "");
    fs::rename(&store, &old).expect("moved");
    expect(&home, "restore b --data-dir data", 0, "1 message");
    let host = home.start();
    host.put("q", b"second");
    assert_eq!(host.stop(), 0);
    fs::rename(&store, &new).expect("moved");
    fs::rename(&old, &store).expect("moved");
    let (log, loss) = (home.try_start(&[], &[]).err(), "replaced by a restore");
    assert!(log.expect("a refusal").contains(loss));
    expect(&home, "repair --data-dir data", 1, loss);
    expect(&home, "repair --accept-loss --data-dir data", 0, loss);
    assert_eq!(home.start().bodies("q"), ["first"]);
}

#[test]
fn a_replaced_store_stops_its_host_and_both_stores_stay_intact() {
    let (home, other) = (Dirs::new(), Dirs::new());
    assert_eq!(start_with_a_message(&other).stop(), 0);
    let host = start_with_a_message(&home);
    let [own, foreign] = [&home, &other].map(|it| it.data().join("store"));
    let aside = home.path().join("aside");
    fs::rename(&own, &aside).unwrap();
    fs::rename(&foreign, &own).unwrap();
    expect_stopped(&host);
    assert_eq!(host.stop(), 1);
    fs::rename(&aside, &foreign).unwrap();
    for dirs in [&home, &other] {
        expect(dirs, "verify --data-dir data", 0, "is sound: 1 message");
    }
}

#[test]
fn suggested_commands_name_the_data_directory() {
    let home = Dirs::new();
    let [store, older] = ["data/store", "older"].map(|it| home.path().join(it));
    assert_eq!(start_with_a_message(&home).stop(), 0);
    expect(
        &home,
        "token create ops --role admin --data-dir data",
        0,
        "",
    );
    expect(&home, "backup b --data-dir data", 0, "");
    expect(&home, "restore b --data-dir x", 0, "admin --data-dir \"x\"");
    expect(&home, "restore b --data-dir y", 0, "list --data-dir \"y\"");

    fs::rename(&store, &older).unwrap();
    assert_eq!(home.start_with(&["--accept-loss"], &[]).stop(), 0);
    fs::remove_dir_all(&store).unwrap();
    fs::rename(&older, &store).unwrap();
    fs::rename(home.data(), home.path().join("z")).unwrap();
    for command in ["verify", "repair", "backup c"] {
        let hint = "oncue repair --accept-loss --data-dir \"z\"";
        expect(&home, &format!("{command} --data-dir z"), 1, hint);
    }
}

#[test]
fn a_replaced_log_file_stops_its_host() {
    let home = Dirs::new();
    let host = start_with_a_message(&home);
    let entries = fs::read_dir(home.data().join("store")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let logs = paths.filter(|path| path.extension().is_some_and(|it| it == "wal"));
    let (active, copy) = (logs.max().unwrap(), home.path().join("copy"));
    fs::copy(&active, &copy).unwrap();
    fs::rename(&copy, &active).unwrap();
    expect_stopped(&host);
    assert_eq!(host.stop(), 1);
}

#[test]
fn a_data_directory_that_never_had_a_store_starts() {
    let home = Dirs::new();
    assert_eq!(home.start_with(&["--volatile"], &[]).stop(), 0);
    expect(
        &home,
        "token create ops --role admin --data-dir data",
        0,
        "",
    );
    assert_eq!(home.start().stop(), 0);
}

#[test]
fn offline_commands_are_refused_while_a_host_runs_without_the_lock_file_of_its_store() {
    let home = Dirs::new();
    let host = start_with_a_message(&home);
    fs::remove_file(home.data().join("store/lock")).unwrap();
    for command in ["verify", "repair --accept-loss", "backup b"] {
        let command = format!("{command} --data-dir data");
        expect(&home, &command, 4, "[store-in-use]");
    }
    host.kill();
    expect(&home, "verify --data-dir data", 0, "");
}

#[test]
fn a_restore_is_refused_while_a_host_runs_on_the_store_that_was_moved_aside() {
    let home = Dirs::new();
    start_with_a_message(&home).kill();
    let host = home.start();
    expect(&home, &format!("backup b --url {}", host.url), 0, "");
    fs::rename(home.data().join("store"), home.path().join("aside")).unwrap();
    expect(&home, "restore b --data-dir data", 4, "[store-in-use]");
    assert!(!home.data().join("store").exists());
    expect(
        &home,
        "token create ops --role admin --data-dir data",
        0,
        "",
    );
    host.kill();
    expect(&home, "restore b --data-dir data", 0, "1 message");
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    let mut command = std::process::Command::new("cp");
    assert!(
        command
            .arg("-a")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

fn expect_older_copy(home: &Dirs) {
    let log = home.try_start(&[], &[]).err().unwrap();
    assert!(log.contains("older copy") && log.contains("[store-corrupt]"));
    expect(home, "verify --data-dir data", 1, "older copy");
}

#[test]
fn a_store_that_was_replaced_by_an_older_copy_starts_only_after_a_repair() {
    let home = Dirs::new();
    let [store, older, newer] = ["data/store", "older", "newer"].map(|it| home.path().join(it));
    assert_eq!(start_with_a_message(&home).stop(), 0);
    copy(&store, &older);
    let host = home.start();
    host.put("q", b"second");
    fs::rename(&store, &newer).unwrap();
    copy(&older, &store);
    expect_stopped(&host);
    host.kill();
    expect_older_copy(&home);

    // The newer store is accepted again, but not with the older log and its high-water file.
    fs::remove_dir_all(&store).unwrap();
    fs::rename(&newer, &store).unwrap();
    expect(&home, "verify --data-dir data", 0, "2 messages");
    let witness = home.data().join("store-high-water");
    let record = fs::read(&witness).unwrap();
    fs::write(&witness, [7; 16]).unwrap();
    expect(&home, "verify --data-dir data", 0, "cannot check whether");
    fs::write(&witness, record).unwrap();
    for file in fs::read_dir(&older).unwrap().map(|it| it.unwrap().path()) {
        if file.ends_with("high-water") || file.extension().is_some_and(|it| it == "wal") {
            copy(&file, &store);
        }
    }
    expect_older_copy(&home);
    expect(&home, "repair --accept-loss --data-dir data", 0, "");
    assert_eq!(home.start().bodies("q"), ["first"]);
}

#[test]
fn a_damaged_file_that_weakens_a_check_is_reported_by_verify_and_the_host() {
    let home = Dirs::new();
    assert_eq!(start_with_a_message(&home).stop(), 0);
    for name in ["store-ids", "store-place"] {
        fs::write(home.data().join(name), "").unwrap();
        expect(&home, "verify --data-dir data", 0, name);
        let host = home.start();
        until("the warning", || host.log().contains(name));
        assert_eq!(host.stop(), 0);
    }
}

#[test]
fn a_host_whose_store_was_deleted_advises_a_backup() {
    let home = Dirs::new();
    let host = start_with_a_message(&home);
    fs::remove_dir_all(home.data().join("store")).unwrap();
    expect_stopped(&host);
    until("the advice", || host.log().contains("try oncue backup"));
}

#[test]
fn an_older_copy_of_the_whole_directory_is_refused_if_the_witness_is_a_link() {
    let home = Dirs::new();
    let [older, outside] = ["older", "witness"].map(|it| home.path().join(it));
    assert_eq!(start_with_a_message(&home).stop(), 0);
    let witness = home.data().join("store-high-water");
    fs::rename(&witness, &outside).unwrap();
    std::os::unix::fs::symlink(&outside, &witness).unwrap();
    copy(&home.data(), &older);
    let host = home.start();
    host.put("q", b"second");
    assert_eq!(host.stop(), 0);
    fs::remove_dir_all(home.data()).unwrap();
    fs::rename(&older, home.data()).unwrap();
    expect_older_copy(&home);
    fs::remove_file(&outside).unwrap();
    let log = home.try_start(&[], &[]).err().unwrap();
    assert!(log.contains("mount the volume"), "{log}");
    assert!(!log.contains("has free space"), "{log}");
    assert!(!outside.exists());
}

#[test]
fn a_linked_witness_is_refused_to_a_copy_and_follows_a_moved_directory() {
    let (home, other) = (Dirs::new(), Dirs::new());
    let (witness, outside) = (
        home.data().join("store-high-water"),
        home.path().join("witness"),
    );
    assert_eq!(start_with_a_message(&home).stop(), 0);
    fs::rename(&witness, &outside).unwrap();
    std::os::unix::fs::symlink(&outside, &witness).unwrap();
    let record = fs::read(&outside).unwrap();
    copy(&home.data().join("."), &other.data());
    let log = other.try_start(&[], &[]).err().unwrap();
    assert!(log.contains("belongs to the data directory"), "{log}");
    assert!(!log.contains("has free space"), "{log}");
    assert_eq!(fs::read(&outside).unwrap(), record);

    fs::remove_dir_all(home.data()).unwrap();
    assert_eq!(other.start().bodies("q"), ["first"]);
    assert_ne!(fs::read(&outside).unwrap(), record);
}

/// Starts a host that has the queue `q`, puts a message and sets a state key. Returns the message's
/// id and the key's revision.
fn put_and_set(home: &Dirs, flags: &[&str]) -> (String, u64) {
    home.drop_sample(sample("running-total"));
    let host = home.start_with(flags, &[]);
    host.define_plain("q");
    let id = host.put("q", b"next");
    host.wait_for_plugin("running-total", "ready");
    let path = "/v1/plugins/running-total/state/n";
    let set = host.send_json("PUT", path, &serde_json::json!({ "value": "1" }));
    let revision = set.expect(200).json()["revision"].as_u64().unwrap();
    assert_eq!(host.stop(), 0);
    (id, revision)
}

#[test]
fn copies_of_a_directory_do_not_issue_the_same_ids_and_revisions() {
    let (home, other) = (Dirs::new(), Dirs::new());
    assert_eq!(start_with_a_message(&home).stop(), 0);
    copy(&home.data().join("."), &other.data());
    let [original, copied] = [&home, &other].map(|it| put_and_set(it, &[]));
    assert_ne!(original.0, copied.0);
    assert!(original.1.abs_diff(copied.1) > 20);
}

#[test]
fn revisions_do_not_repeat_after_a_loss_was_accepted() {
    let home = Dirs::new();
    let [first, second] = [(); 2].map(|()| {
        assert_eq!(home.start().stop(), 0);
        fs::remove_dir_all(home.data().join("store")).unwrap();
        put_and_set(&home, &["--accept-loss"]).1
    });
    // The number of commits that a start makes varies a little.
    assert!(first.abs_diff(second) > 20);
}

/// Starts a host and returns the id of its store, with which every new message id begins.
fn store_id(home: &Dirs) -> String {
    let host = home.start();
    assert_eq!(host.bodies("q")[0], "first");
    let id = host.put("q", b"next");
    assert_eq!(host.stop(), 0);
    id[..8].to_owned()
}

#[test]
fn a_copy_that_is_put_back_becomes_a_restored_store_and_a_moved_directory_does_not() {
    let (home, other) = (Dirs::new(), Dirs::new());
    let created = fs::metadata(home.path()).unwrap().created();
    assert!(
        created.is_ok_and(|time| time > std::time::UNIX_EPOCH),
        "this test needs creation times; set TMPDIR to a file system that has them, such as ext4"
    );
    let older = home.path().join("older");
    assert_eq!(start_with_a_message(&home).stop(), 0);
    copy(&home.data(), &older);
    let original = store_id(&home);
    assert_eq!(store_id(&home), original);

    fs::remove_dir_all(home.data()).unwrap();
    fs::rename(&older, home.data()).unwrap();
    let restored = store_id(&home);
    assert_ne!(restored, original);
    assert_eq!(store_id(&home), restored);
    expect(&home, "verify --data-dir data", 0, "3 messages");

    copy(&home.data().join("."), &other.data());
    assert_eq!(store_id(&other), restored);
    // Another disk, which is mounted at the same path.
    let old_disk = home.path().join("old-disk");
    fs::rename(other.path(), &old_disk).unwrap();
    copy(&old_disk, other.path());
    assert_eq!(store_id(&other), restored);
}

#[test]
fn a_marker_copied_from_a_running_host_reveals_a_restore_that_overwrites_files_in_place() {
    let home = Dirs::new();
    let marker = home.data().join("store-place");
    let host = start_with_a_message(&home);
    let copied = fs::read(&marker).unwrap();
    let id = host.put("q", b"second");
    assert_eq!(host.stop(), 0);
    fs::write(&marker, copied).unwrap();
    assert_ne!(store_id(&home), id[..8]);
}

#[test]
fn a_volatile_host_warns_that_it_ignores_a_store() {
    let home = Dirs::new();
    let warns = || {
        let host = home.start_with(&["--volatile"], &[]);
        host.signal("TERM");
        host.wait().1.contains("ignores the store")
    };
    assert!(!warns());
    assert_eq!(start_with_a_message(&home).stop(), 0);
    assert!(warns());
}

#[test]
fn a_backup_is_not_written_into_a_store() {
    let home = Dirs::new();
    assert_eq!(start_with_a_message(&home).stop(), 0);
    std::os::unix::fs::symlink("data/store/tables", home.path().join("link")).unwrap();
    for file in ["data/store/format", "link/new"] {
        let line = format!("backup {file} --force --data-dir data");
        expect(&home, &line, 4, "inside the store directory");
    }
    for file in ["data/store-high-water", "data/tokens.toml"] {
        let line = format!("backup {file} --force --data-dir data");
        expect(&home, &line, 4, "a state file of the host");
    }
    expect(&home, "backup store-ids --data-dir data", 0, "1 message");
    expect(&home, "backup data/out --data-dir data", 0, "1 message");
}

#[cfg(target_os = "linux")]
#[test]
fn a_put_beyond_the_file_size_limit_is_refused_and_the_host_keeps_running() {
    use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

    let home = Dirs::new();
    let host = start_with_a_message(&home);
    let process = Pid::from_raw(host.id().try_into().unwrap()).unwrap();
    let lowered = Rlimit {
        current: Some(1),
        maximum: getrlimit(Resource::Fsize).maximum,
    };
    let original = prlimit(Some(process), Resource::Fsize, lowered).unwrap();
    let refused = host.post("/v1/queues/q/messages", b"refused").expect(503);
    assert_eq!(refused.json()["code"], "store-full");
    until("the log to name the limit", || {
        host.log()
            .contains("refusing puts until the file size limit")
    });
    prlimit(Some(process), Resource::Fsize, original).unwrap();
    until("puts to resume", || {
        host.post("/v1/queues/q/messages", b"second").status == 201
    });
    assert_eq!(host.stop(), 0);
    expect(&home, "verify --data-dir data", 0, "2 messages");
}

#[test]
fn a_token_is_not_created_in_the_store_directory() {
    let home = Dirs::new();
    start_with_a_message(&home).kill();
    let command = "token create ops --role admin --data-dir data/store";
    expect(&home, command, 2, "[invalid-configuration]");
}
