//! The behaviour that the files in `host/packaging` rely on. `tests/install/run` installs them.

use serde_json::Value;

use crate::auth::{run, token};
use crate::host::{Dirs, Host};
use crate::wait::until;

const DOCKERFILE: &str = include_str!("../../host/packaging/Dockerfile");
const KUBERNETES: &str = include_str!("../../host/packaging/kubernetes/oncue.yaml");

pub fn after<'a>(text: &'a str, mark: &str) -> &'a str {
    text.split_once(mark).expect(mark).1
}

/// The arguments of the first command in list form behind `mark`.
pub fn probe<'a>(file: &'a str, mark: &str) -> Vec<&'a str> {
    let list = after(after(file, mark), "[").split(']').next().unwrap();
    list.split('"').skip(3).step_by(2).collect()
}

/// A host whose certificate names a service, and not this machine.
fn host_with_tls(home: &Dirs, environment: &[(&str, &str)]) -> Host {
    let made = rcgen::generate_simple_self_signed(["queues.test".to_owned()]).unwrap();
    let file = home.path().join("host.pem");
    std::fs::write(&file, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    let file = file.to_str().unwrap();
    home.start_with(&["--tls-cert", file, "--tls-key", file], environment)
}

#[test]
fn probes_that_restart_the_host_pass_with_tls_tokens_and_a_full_disk() {
    let home = Dirs::new();
    token(&home, &["ops", "--role", "admin"]);
    let host = host_with_tls(&home, &[("ONCUE_STORE_RESERVE", "1000000 GiB")]);
    let listen = format!("0.0.0.0:{}", host.url.rsplit(':').next().unwrap());
    let settings = [
        ("ONCUE_LISTEN", listen.as_str()),
        ("ONCUE_TLS_CERT", "host.pem"),
    ];
    // The certificate is a flag of the host alone, or a setting that the probe sees.
    for environment in [&settings[..1], &settings[..]] {
        until("the full disk to show", || {
            let (code, out, _) = run(&home, &probe(KUBERNETES, "readinessProbe"), environment);
            code == 2 && out.contains("[store-full]")
        });
        for line in [
            probe(KUBERNETES, "startupProbe"),
            probe(KUBERNETES, "livenessProbe"),
            probe(DOCKERFILE, "HEALTHCHECK"),
        ] {
            let (code, out, _) = run(&home, &line, environment);
            assert_eq!(code, 0, "{line:?}: {out}");
        }
    }
    let named = run(&home, &["check", "live", "--url", &host.url], &settings);
    assert_eq!(named.0, 2, "a url's certificate is verified: {named:?}");
    host.freeze();
    let hung = run(&home, &["check", "live", "--timeout", "100ms"], &settings);
    assert_eq!(hung.0, 2, "{hung:?}");
}

#[test]
fn a_probe_sends_no_token_to_a_host_that_it_has_not_verified() {
    let home = Dirs::new();
    let admin = token(&home, &["ops", "--role", "admin"]);
    let host = host_with_tls(&home, &[]);
    let environment = [
        ("ONCUE_LISTEN", after(&host.url, "://")),
        ("ONCUE_TOKEN", &admin),
    ];
    let (code, out, _) = run(&home, &["check", "ready"], &environment);
    // With the token the host would have told its numbers.
    assert_eq!((code, out.trim()), (0, "ONCUE OK - the host is ready"));
    let audit = std::fs::read_to_string(home.data().join("audit/audit.jsonl")).unwrap();
    assert!(!audit.contains("not-authorized"), "{audit}");
}

#[test]
fn with_a_json_log_the_ready_line_and_a_refused_start_are_json_too() {
    let home = Dirs::new();
    let flags = ["--log-format", "json"];
    let host = home.start_with(&flags, &[]);
    let ready: Value = serde_json::from_str(&host.out()).expect("JSON");
    assert_eq!(ready["fields"]["url"], host.url);
    let second = home.command(&flags, &[]).output().unwrap();
    assert!(!second.status.success());
    let log = String::from_utf8(second.stderr).unwrap();
    let lines: Vec<Value> = log
        .lines()
        .map(|line| serde_json::from_str(line).expect(line))
        .collect();
    assert_eq!(lines.last().unwrap()["level"], "ERROR");
    assert!(log.contains("store-in-use"), "{log}");
}

#[test]
fn a_certificate_that_systemd_copied_is_warned_of() {
    let home = Dirs::new();
    for (copies, is_warned) in [(home.path(), true), (&home.plugins(), false)] {
        let host = host_with_tls(
            &home,
            &[("CREDENTIALS_DIRECTORY", copies.to_str().unwrap())],
        );
        host.signal("TERM");
        let (_, log) = host.wait();
        assert_eq!(log.contains("after a renewal"), is_warned, "{log}");
    }
}

#[test]
fn every_packaging_waits_longer_than_the_host_takes_to_stop() {
    const DOCKER_GRACE: u32 = 10;
    let seconds = |text: &str, mark: &str| -> u32 {
        let number = after(text, mark).split(['s', '\n']).next().unwrap();
        number.parse().expect(mark)
    };
    let unit = include_str!("../../host/packaging/systemd/oncue.service");
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/host/packaging/debian/oncue.toml"
    );
    let line = ["config", "show", "-o", "json", "--config", file];
    let settings: Value = serde_json::from_str(&run(&Dirs::new(), &line, &[]).1).unwrap();
    let packaged = settings["shutdown-deadline"]["value"].as_str().unwrap();
    let worker_unit = include_str!("../../host/packaging/systemd/oncue-worker.service");
    let workers = include_str!("../../host/packaging/kubernetes/workers.yaml");
    for (deadline, grace) in [
        (
            seconds(packaged, ""),
            seconds(worker_unit, "TimeoutStopSec="),
        ),
        (
            seconds(workers, "ONCUE_SHUTDOWN_DEADLINE, value: "),
            seconds(workers, "terminationGracePeriodSeconds: "),
        ),
        (seconds(packaged, ""), seconds(unit, "TimeoutStopSec=")),
        (
            seconds(DOCKERFILE, "ONCUE_SHUTDOWN_DEADLINE="),
            DOCKER_GRACE,
        ),
        (
            seconds(KUBERNETES, "ONCUE_SHUTDOWN_DEADLINE, value: "),
            seconds(KUBERNETES, "terminationGracePeriodSeconds: "),
        ),
    ] {
        // The store is closed after the deadline.
        assert!(deadline + 3 <= grace, "{deadline} s of {grace} s");
    }
}

#[test]
fn probes_pass_while_applications_are_over_the_rate_limit() {
    let home = Dirs::new();
    let host = home.start_with(&["--rate-limit", "1"], &[]);
    for path in ["/livez", "/readyz", "/startupz"] {
        until("the limit", || host.get("/v1/status").status == 429);
        host.get(path).expect(200);
    }
}

#[test]
fn a_certificate_that_is_not_there_yet_lets_systemd_start_the_host_again() {
    let home = Dirs::new();
    let exit = || {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_oncue"));
        command
            .args(["serve", "--tls-cert", "late.pem", "--tls-key", "late.pem"])
            .args(["--listen", "127.0.0.1:0", "--data-dir"])
            .arg(home.data())
            .current_dir(home.path());
        command.output().unwrap().status.code()
    };
    assert_eq!(exit(), Some(1));
    std::fs::write(home.path().join("late.pem"), "no certificate").unwrap();
    assert_eq!(exit(), Some(2));
}

#[test]
fn the_units_reload_with_nothing_but_a_shell() {
    let home = Dirs::new();
    let host = home.start();
    for (reloads, unit) in [
        (
            1,
            include_str!("../../host/packaging/systemd/oncue.service"),
        ),
        (
            2,
            include_str!("../../host/packaging/systemd/oncue-worker.service"),
        ),
    ] {
        let script = after(unit, "ExecReload=/bin/sh -c '").split('\'').next();
        let script = script
            .unwrap()
            .replace("${MAINPID}", &host.id().to_string());
        let mut shell = std::process::Command::new("/bin/sh");
        shell.args(["-c", &script]).env("PATH", "/nonexistent");
        assert!(shell.status().unwrap().success());
        until("the reload", || {
            host.log().matches("filter is unchanged").count() == reloads
        });
    }
}

#[test]
fn a_host_starts_on_a_volume_that_kubernetes_made_writable_for_its_group() {
    let home = Dirs::new();
    let admin = token(&home, &["ops", "--role", "admin"]);
    assert_eq!(home.start().stop(), 0);
    let chmod = |arguments: &[&str]| {
        let mut command = std::process::Command::new("chmod");
        assert!(
            command
                .args(arguments)
                .arg(home.data())
                .status()
                .unwrap()
                .success()
        );
    };
    // As the kubelet applies fsGroup.
    chmod(&["-R", "g+rwX"]);
    let host = home.start();
    crate::auth::ask(&host, &admin, "GET", "/v1/queues").expect(200);
    host.get("/v1/queues").expect(401);
    assert_eq!(host.stop(), 0);
    // Here the file's mode would give the group a power that the directory does not.
    chmod(&["-R", "g+rwX"]);
    chmod(&["g-w"]);
    let log = home.try_start(&[], &[]).err().unwrap();
    assert!(log.contains("can be written by others"), "{log}");
}
