//! The shared-store files in `host/packaging`: the getting-started script, and the settings for
//! systemd and Kubernetes. The test substitutes its own addresses.

use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};
use std::sync::Arc;

use tokio_rustls::rustls::crypto::ring;
use ureq::tls::TlsConfig;

use super::database::{Database, programs};
use super::hosts::{is_owner, join, owner};
use crate::auth::{ask, run, token};
use crate::host::{Dirs, Host};
use crate::packaging::{after, probe};
use crate::restart::panics::Running;
use crate::wait::until;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/host/packaging/three-hosts");
const SYSTEMD: &str = include_str!("../../../host/packaging/systemd/shared-store.toml");
const KUBERNETES: &str = include_str!("../../../host/packaging/kubernetes/shared-store.yaml");
const FIRST_TOKEN: &str = include_str!("../../../host/packaging/kubernetes/first-token.yaml");

/// Runs the script, which must leave nothing behind; answers its success and all that it printed.
fn three_hosts(binary: &str) -> (bool, String) {
    let output = Command::new(SCRIPT)
        .args(["--binary", binary])
        .env("ONCUE_POSTGRES", programs())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(said.contains("three hosts in "), "{said}");
    let folder = after(&said, "three hosts in ").lines().next().unwrap();
    assert!(!std::fs::exists(folder).unwrap(), "{said}");
    let running = Command::new("pgrep")
        .args(["-af", folder])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&running.stdout), "");
    (output.status.success(), said)
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_script_kills_the_owner_finds_nothing_lost_and_cleans_up() {
    let (is_done, said) = three_hosts(env!("CARGO_BIN_EXE_oncue"));
    assert!(is_done && said.contains("lost=0 twice=0 ok"), "{said}");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_script_cleans_up_after_a_host_that_does_not_start() {
    let (is_done, said) = three_hosts("/bin/false");
    assert!(!is_done && said.contains("in vain for host a"), "{said}");
}

/// Two homes that have one certificate, with its key, under each of these names.
fn homes_with(files: [&str; 3]) -> [Dirs; 2] {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let pem = made.cert.pem() + &made.signing_key.serialize_pem();
    std::array::from_fn(|_| {
        let home = Dirs::new();
        for file in files {
            std::fs::write(home.path().join(file), &pem).unwrap();
        }
        home
    })
}

/// Asks the host as a kubelet does, whatever its certificate.
fn unverified(mut host: Host) -> Host {
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(Arc::new(ring::default_provider()))
        .disable_verification(true);
    let config = ureq::Agent::config_builder().http_status_as_error(false);
    host.agent = config.tls_config(tls.build()).build().into();
    host
}

fn serve_with_the_token_only(hosts: &[Host], admin: &str) {
    owner(hosts);
    for host in hosts {
        ask(host, admin, "GET", "/v1/queues").expect(200);
        host.get("/v1/queues").expect(401);
    }
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn two_machines_with_the_settings_for_systemd_serve_with_the_token_of_the_first() {
    let database = Database::start();
    let homes = homes_with(["host.pem", "host.key", "ca.pem"]);
    let pem = std::fs::read_to_string(homes[0].path().join("host.pem")).unwrap();
    database.write("server.crt", &pem);
    database.write("server.key", &pem);
    let access =
        "hostssl all oncue 127.0.0.1/32 scram-sha-256\nhost all postgres 127.0.0.1/32 trust";
    database.write("pg_hba.conf", access);
    database.psql("CREATE USER oncue PASSWORD 'sesame'");
    database.psql("CREATE DATABASE oncue OWNER oncue");
    database.set("ssl", "on");
    let admin = token(&homes[0], &["ops", "--role", "admin"]);
    let hosts = [0, 1].map(|index| {
        let settings = SYSTEMD
            .replace("advertise = \"https://mq-1.example.com:7373\"", "")
            .replace("url = \"https://mq-1.example.com:7373\"", "")
            .replace("db.example.com", &format!("127.0.0.1:{}", database.port))
            .replace("mq-1", &format!("mq-{index}"))
            .replace("/etc/oncue/", "");
        assert!(!settings.contains("example.com"));
        let home = &homes[index];
        std::fs::write(home.path().join("oncue.toml"), settings).unwrap();
        std::fs::write(home.path().join("store-password"), "sesame\n").unwrap();
        unverified(home.start_with(&["--config", "oncue.toml"], &[]))
    });
    serve_with_the_token_only(&hosts, &admin);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_trusts_a_replaced_ca_file_without_a_restart() {
    let database = Database::start();
    let files = ["host.pem", "host.key", "ca.pem"];
    let (homes, [stranger, _]) = (homes_with(files), homes_with(files));
    let install = |from: &Dirs| {
        let draft = homes[1].path().join("draft.pem");
        std::fs::copy(from.path().join("host.pem"), &draft).unwrap();
        std::fs::rename(draft, homes[1].path().join("ca.pem")).unwrap();
    };
    install(&stranger);
    let flags = "--tls-cert host.pem --tls-key host.key --ca-file ca.pem --store-lease 60s";
    let (url, flags) = (database.url(), Vec::from_iter(flags.split(' ')));
    let a = unverified(join(&homes[0], &url, "a", &flags));
    owner([&a]);
    let b = unverified(join(&homes[1], &url, "b", &flags));
    until("the follower to distrust the owner", || {
        String::from_utf8_lossy(&b.get("/readyz?role=any").body).contains("ca-file")
            || b.log().contains("ca-file")
    });
    install(&homes[0]);
    until("forwarding", || b.get("/v1/queues").status == 200);
    assert!(is_owner(&a));
}

/// The variables that a manifest gives as text, with their files in the working directory.
fn variables(manifest: &str) -> Vec<(&str, &str)> {
    let pairs = manifest.lines().filter_map(|line| {
        let pair = line.trim().strip_prefix("- { name: ")?.strip_suffix(" }")?;
        let (name, value) = pair.split_once(", value: ")?;
        Some((
            name,
            value
                .trim_matches('"')
                .trim_start_matches("/etc/oncue/tls/"),
        ))
    });
    pairs
        .filter(|(name, _)| *name != "ONCUE_ADVERTISE")
        .collect()
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn pods_start_with_the_first_token_pass_their_probes_and_outlive_the_database() {
    let database = Database::start();
    let (home, url) = (Dirs::new(), database.url());
    let first = join(&home, &url, "first-token", &[]);
    let listen = [("ONCUE_LISTEN", after(&first.url, "://"))];
    until("the first pod", || {
        run(&home, &probe(FIRST_TOKEN, "readinessProbe"), &listen).0 == 0
    });
    let admin = token(&home, &["ops", "--role", "admin"]);
    assert_eq!(first.stop(), 0);

    let homes = homes_with(["tls.crt", "tls.key", "ca.crt"]);
    let environment = [variables(KUBERNETES), vec![("ONCUE_STORE", url.as_str())]].concat();
    let pods = homes
        .each_ref()
        .map(|home| unverified(home.start_with(&[], &environment)));
    serve_with_the_token_only(&pods, &admin);
    let log = pods[0].log();
    for warning in log.lines().filter(|line| line.contains("is not a setting")) {
        assert!(!environment.iter().any(|(name, _)| warning.contains(name)));
    }
    let all_pass = |probe: &str| {
        let path = after(after(KUBERNETES, probe), "path: \"")
            .split('"')
            .next()
            .unwrap();
        pods.iter().all(|pod| pod.get(path).status == 200)
    };
    until("owner and follower to be ready", || {
        all_pass("readinessProbe")
    });
    database.crash();
    until("the outage to show", || !pods.iter().any(is_owner));
    assert!(all_pass("startupProbe") && all_pass("livenessProbe"));
}

#[test]
fn a_pod_is_given_the_time_to_hand_over() {
    const SUCCESSOR_AND_CLOSING: u32 = 15;
    let seconds = |mark: &str| -> u32 {
        let number = after(KUBERNETES, mark).split(['s', ' ', '\n']).next();
        number.unwrap().parse().expect(mark)
    };
    let stopping = seconds("sleep: { seconds: ") + seconds("ONCUE_SHUTDOWN_DEADLINE, value: ");
    assert!(stopping + SUCCESSOR_AND_CLOSING <= seconds("terminationGracePeriodSeconds: "));
}

#[test]
fn an_update_waits_until_dns_caches_have_a_pods_new_address() {
    let readiness = after(KUBERNETES, "readinessProbe");
    for (part, mark) in [
        (KUBERNETES, "minReadySeconds: "),
        (readiness, "initialDelaySeconds: "),
    ] {
        let seconds = after(part, mark).lines().next();
        assert!(seconds.unwrap().parse::<u32>().unwrap() > 30, "{mark}");
    }
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_start_of_the_service_ends_while_the_database_is_down_and_its_watchdog_is_fed() {
    let database = Database::start();
    database.crash();
    let home = Dirs::new();
    let path = home.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_nonblocking(true).unwrap();
    let environment = [
        ("NOTIFY_SOCKET", path.to_str().unwrap()),
        ("WATCHDOG_USEC", "300000"),
    ];
    let mut command = home.command(&["--store", &database.url()], &environment);
    let _host = Running(command.stderr(Stdio::null()).spawn().unwrap());
    for wanted in ["READY=1\nSTATUS=waiting", "WATCHDOG=1", "WATCHDOG=1"] {
        until(wanted, || {
            let mut told = [0; 256];
            socket.recv(&mut told).is_ok() && told.starts_with(wanted.as_bytes())
        });
    }
}
