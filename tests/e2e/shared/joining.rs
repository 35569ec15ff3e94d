//! The start of a host with `--store`.

use std::io::{BufRead as _, BufReader};
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::database::Database;
use super::forwarding::LONG_LEASE;
use super::hosts;
use crate::auth::run;
use crate::host::Dirs;

const PASSWORD: &str = "hunter2";

fn with_password(database: &Database) -> String {
    database.url().replace('@', &format!(":{PASSWORD}@"))
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn what_cannot_work_is_refused_with_a_cure_and_without_the_password() {
    let database = Database::start();
    let (url, home) = (with_password(&database), Dirs::new());
    let refused = |home: &Dirs, store: &str, flags: &[&str], cure: &str| {
        let log = home
            .try_start(flags, &[("ONCUE_STORE", store)])
            .err()
            .expect(cure);
        assert!(log.contains(cure) && !log.contains(PASSWORD), "{log}");
    };
    refused(&home, &url, &["--volatile"], "remove one");
    refused(&home, &url, &["--store-lease", "100ms"], "from 500ms");
    refused(&home, &url, &["--host-name", "a b"], "letters, digits");
    for bad in [
        "mq:7373",
        "http://0.0.0.0:1",
        "http://mq:99999",
        "http://mq/a",
        "http://me@mq",
    ] {
        refused(&home, &url, &["--advertise", bad], "http://NAME:PORT");
    }
    let (_, _, err) = run(
        &home,
        &["serve", "--store", &url, "--listen", "0.0.0.0:0"],
        &[],
    );
    assert!(err.contains("--advertise"), "{err}");
    let pairs = format!("user=me password={PASSWORD}");
    refused(&home, &pairs, &[], "postgres://");
    for store in [&url, &pairs] {
        let (code, out, _) = run(&home, &["config", "show", "--store", store], &[]);
        assert!(code == 0 && !out.contains(PASSWORD), "{out}");
    }

    let (homes, [a]) = hosts::start(&url, &[LONG_LEASE, ["--log", "debug"]].concat());
    refused(
        &home,
        &url,
        &["--host-name", "a"],
        "a different --host-name",
    );
    refused(&homes[0], &url, &[], "store-in-use");
    assert!(!a.get("/v1/doctor").json().to_string().contains(PASSWORD));
    a.signal("TERM");
    assert!(!a.wait().1.contains(PASSWORD));
    refused(&homes[0], "", &[], "with --store");
    let local = Dirs::new();
    local.start().stop();
    refused(&local, &url, &[], "oncue restore");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_waits_for_its_database_says_so_and_obeys_signals_meanwhile() {
    let database = Database::start();
    database.set("fsync", "off");
    database.crash();
    let home = Dirs::new();
    for comes_back in [false, true] {
        let mut command = home.command(&["--store", &with_password(&database)], &[]);
        let mut host = command
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let log = BufReader::new(host.stderr.take().unwrap())
            .lines()
            .map(Result::unwrap);
        let mut log = log.inspect(|line| assert!(!line.contains(PASSWORD), "{line}"));
        assert!(log.any(|line| line.contains("waiting for the database")));
        let is_warned = comes_back && {
            database.restart();
            let start = log
                .by_ref()
                .take_while(|line| !line.contains("serving as the owner"));
            start
                .filter(|line| line.contains("WARN") && line.contains("fsync"))
                .count()
                == 1
        };
        Command::new("kill")
            .arg(host.id().to_string())
            .status()
            .unwrap();
        assert!(host.wait().unwrap().success());
        assert_eq!(is_warned, comes_back);
    }
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_follower_tells_the_service_manager_that_it_is_ready_and_alive() {
    let database = Database::start();
    let (_homes, [_owner]) = hosts::start(&database.url(), &LONG_LEASE);
    let home = Dirs::new();
    let path = home.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let environment = [
        ("NOTIFY_SOCKET", path.to_str().unwrap()),
        ("WATCHDOG_USEC", "300000"),
    ];
    let _follower = home.start_with(&["--store", &database.url()], &environment);
    for wanted in ["READY=1", "WATCHDOG=1", "WATCHDOG=1"] {
        let mut told = [0; 256];
        while !told.starts_with(wanted.as_bytes()) {
            socket.recv(&mut told).expect(wanted);
        }
    }
}
