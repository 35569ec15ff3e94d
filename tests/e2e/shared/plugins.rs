//! Plugins and definitions reach all hosts, and survive the loss of the host that introduced them.

use std::fs::{self, File, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use super::database::Database;
use super::hosts::{join, owner, start, wait_for_followers};
use crate::host::{Dirs, Host, oncue};
use crate::plugins::guarded::{pair, sign};
use crate::plugins::{MANIFEST, digest, handles, plugin_view, quarantined, serves, version};
use crate::wait::until;
use crate::work::sample;

/// Long enough for the owner to stay on a busy machine.
pub const STEADY: [&str; 2] = ["--store-lease", "30s"];

pub fn run(host: &Host, line: &str) {
    let (code, said, error) = oncue(host, &Vec::from_iter(line.split(' ')));
    assert_eq!(code, 0, "{line}: {said}{error}");
}

fn arrives(home: &Dirs, name: &str, bytes: Option<&[u8]>) {
    until(&format!("{name} to be written back"), || {
        fs::read(home.plugins().join(name)).ok().as_deref() == bytes
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_signed_plugin_and_definitions_from_a_follower_outlive_it_and_are_compiled_ahead() {
    let database = Database::start();
    let (keys, author) = (pair(), Dirs::new());
    let public = keys.pk.to_base64();
    let flags = [&STEADY[..], &["--plugin-keys", &public]].concat();
    let (homes, [a, b]) = start(&database.url(), &flags);
    b.define_plain("echo.out");
    for (name, bytes) in [("p.toml", MANIFEST.into()), ("p.wasm", version(1))] {
        author.write(name, bytes);
        sign(&keys, &author.plugins().join(name));
        homes[1].copy(&author.plugins().join(name), name);
    }
    assert!(quarantined(&b, "p").contains("[signature-missing]"));
    for name in ["p.toml.minisig", "p.wasm.minisig"] {
        homes[1].copy(&author.plugins().join(name), name);
    }
    run(&b, "plugin wait p");
    run(&b, "process alter p description=altered");
    b.kill();

    let image = Dirs::new();
    fs::set_permissions(image.plugins(), Permissions::from_mode(0o555)).unwrap();
    let c = join(&image, &database.url(), "c", &flags);
    until("a compilation ahead", || c.log().contains("compiled ahead"));
    run(&a, "handover --to c");
    serves(&c, "p", &version(1));
    assert!(plugin_view(&c, "p").to_string().contains("from the cache"));
    assert!(
        c.get("/v1/processes/p")
            .json()
            .to_string()
            .contains("altered")
    );
    assert_eq!(image.plugins().read_dir().unwrap().count(), 0);

    arrives(&homes[0], "p.wasm", Some(&version(1)));
    homes[0].remove("p.wasm");
    homes[0].remove("p.toml");
    until("the plugin to be gone", || plugin_view(&c, "p").is_null());
    let _b = join(&homes[1], &database.url(), "b", &flags);
    arrives(&homes[1], "p.wasm", None);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_rollout_a_rollback_and_the_last_good_version_hold_under_the_next_owner() {
    let database = Database::start();
    let (homes, [a, b]) = start(&database.url(), &["--store-lease", "4s"]);
    a.define_plain("echo.out");
    homes[0].write("p.toml", MANIFEST);
    homes[0].write("p.wasm", version(1));
    run(&a, "plugin wait p");
    run(&a, "process alter p rollout.share=50 rollout.time=never");
    homes[0].write("p.wasm", version(2));
    run(&a, "plugin wait p");
    until("a follower", || b.log().contains("compiled ahead"));
    run(&a, "handover --to b");
    run(&b, "plugin wait p");
    let view = plugin_view(&b, "p");
    assert_eq!(
        view["rollout"]["next"]["digest"],
        digest(&version(2)),
        "{view}"
    );

    run(&b, "plugin rollback p");
    b.kill();
    owner([&a]);
    serves(&a, "p", &version(1));
    assert!(plugin_view(&a, "p")["rollout"].is_null());

    homes[0].write("p.wasm", "no component");
    let reason = quarantined(&a, "p");
    assert_eq!(a.stop(), 0);
    let fresh = Dirs::new();
    let c = join(&fresh, &database.url(), "c", &STEADY);
    assert_eq!(quarantined(&c, "p"), reason);
    handles(&c, "p", &version(1));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_large_file_travels_once_it_is_whole_and_is_pruned_after_its_removal() {
    let database = Database::start();
    let (homes, [a, _b]) = start(&database.url(), &[]);
    // Exactly two parts.
    let bytes = vec![7; 2 << 20];
    let mut writer = File::create(homes[1].plugins().join("large.wasm")).unwrap();
    writer.write_all(&bytes[..1000]).unwrap();
    homes[1].write("later.toml", "");
    arrives(&homes[0], "later.toml", Some(b""));
    assert!(!homes[0].plugins().join("large.wasm").exists());
    writer.write_all(&bytes[1000..]).unwrap();
    drop(writer);
    arrives(&homes[0], "large.wasm", Some(&bytes));
    homes[0].remove("large.wasm");
    homes[1].write("huge.toml", &bytes);
    database.psql("UPDATE oncue.contents SET uploaded = uploaded - interval '2 hours'");
    until("only what is needed to be left", || {
        database.psql("SELECT digest FROM oncue.contents").trim() == digest(b"")
    });
    until("an alarm", || {
        a.get("/v1/alarms").json().to_string().contains("huge.toml")
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_wait_and_a_redrive_do_not_pass_over_a_drop_that_has_not_arrived() {
    let database = Database::start();
    let (homes, hosts) = start::<2>(&database.url(), &STEADY);
    for (home, host) in homes.iter().zip(&hosts) {
        home.write("huge.toml", vec![b'#'; 2 << 20]);
        let (code, _, error) = oncue(host, &["plugin", "wait"]);
        assert!(code == 4 && error.contains("huge.toml"), "{error}");
        home.remove("huge.toml");
        run(host, "plugin wait");
    }
    let mut writer = File::create(homes[1].plugins().join("slow.wasm")).unwrap();
    writer.write_all(b"half").unwrap();
    let redrive = "/v1/queues/oncue.dead-letter/redrive";
    for (method, path) in [("GET", "/v1/plugins/slow?wait=1s"), ("POST", redrive)] {
        let answer = hosts[1].request(method, path, &[], &[]).unwrap();
        assert_eq!(answer.json()["code"], "plugin-loading");
    }
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn logs_are_followed_through_a_handover() {
    let database = Database::start();
    let (homes, [a, b]) = start(&database.url(), &STEADY);
    homes[0].drop_sample(sample("traps"));
    run(&a, "plugin wait traps");
    let printed = tempfile::NamedTempFile::new().unwrap();
    let mut logs = Command::new(env!("CARGO_BIN_EXE_oncue"))
        .args(["logs", "-f", "--url", &b.url])
        .stdout(printed.reopen().unwrap())
        .spawn()
        .unwrap();
    let is_printed = |text: &str| fs::read_to_string(printed.path()).unwrap().contains(text);
    run(&a, "put traps one");
    until("the first owner's log", || is_printed("of 3 bytes"));
    wait_for_followers(&a, 1);
    run(&a, "handover --to b");
    run(&a, "put traps three");
    until("the next owner's log", || is_printed("of 5 bytes"));
    logs.kill().unwrap();
    logs.wait().unwrap();
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_replaced_component_adds_a_log_entry_so_that_its_loss_is_detected() {
    let database = Database::start();
    let ([home], [host]) = start(&database.url(), &STEADY);
    home.write("p.toml", MANIFEST);
    let [before, after] = [1, 2].map(|number| {
        home.write("p.wasm", version(number));
        until("the version to serve", || {
            plugin_view(&host, "p")["digest"] == digest(&version(number))
        });
        database.psql("SELECT max(number) FROM oncue.log")
    });
    assert_ne!(before, after);
}
