//! Runs the README's example on three machines, using only the command line. The application talks
//! to `paris`, the plugins are deployed on `berlin`, and a worker runs them.

use std::fs;
use std::process::Command;

use serde_json::Value;

use super::network::{self, Namespace};
use crate::auth::token;
use crate::host::{Dirs, Host};
use crate::wait::until;
use crate::work::sample;
use crate::workers::process::Worker;

const ONCUE: &str = env!("CARGO_BIN_EXE_oncue");

/// A queue manager in a network namespace, with TLS and tokens.
struct Machine {
    name: &'static str,
    address: &'static str,
    network: Namespace,
    home: Dirs,
    admin: String,
}

impl Machine {
    fn new(name: &'static str, address: &'static str) -> Self {
        let home = Dirs::new();
        let made = rcgen::generate_simple_self_signed([address.to_owned()]).unwrap();
        fs::write(home.path().join("tls.pem"), made.cert.pem()).unwrap();
        fs::write(
            home.path().join("tls.key"),
            made.signing_key.serialize_pem(),
        )
        .unwrap();
        fs::create_dir(home.path().join("secrets")).unwrap();
        let admin = token(&home, &["ops", "--role", "admin"]);
        Self {
            name,
            address,
            network: Namespace::new(),
            home,
            admin,
        }
    }

    fn url(&self) -> String {
        format!("https://{}:7373", self.address)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.network.command(ONCUE, line);
        command.current_dir(self.home.path());
        command
    }

    /// The test itself is outside the network, and must send this host no request.
    fn serve(&self) -> Host {
        let line = format!(
            "serve --name {} --listen {}:7373 --tls-cert tls.pem --tls-key tls.key \
             --secrets-dir secrets",
            self.name, self.address
        );
        Host::of(self.command(&line)).unwrap()
    }

    /// Runs a command as the administrator, which must succeed; answers what it prints.
    #[track_caller]
    fn oncue(&self, line: &str) -> String {
        let mut command = self.command(line);
        command
            .env("ONCUE_URL", self.url())
            .env("ONCUE_TOKEN", &self.admin);
        let output = command.env("ONCUE_CA_FILE", "tls.pem").output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout)
            .unwrap()
            .trim_end()
            .to_owned()
    }

    fn wait_for(&self, line: &str, words: &str) {
        until(&format!("{words:?} from {line}"), || {
            self.oncue(line).contains(words)
        });
    }

    fn define_channel(&self, to: &Self) {
        let (name, url, here) = (to.name, to.url(), self.home.path());
        let token = token(
            &to.home,
            &[
                self.name,
                "--role",
                "application",
                "--transfer",
                "*",
                "--put",
                "*",
            ],
        );
        fs::write(here.join("secrets").join(name), token).unwrap();
        fs::copy(to.home.path().join("tls.pem"), here.join("peer.pem")).unwrap();
        self.oncue(&format!(
            "channel define {name} --to {url} --token-secret {name} ca-file=peer.pem \
             timeout=1s retry-delay=100ms"
        ));
    }

    /// It has nothing but a token and the certificate.
    fn worker(&self, network: &Namespace) -> Worker {
        let token = token(
            &self.home,
            &["farm", "--role", "application", "--work", "*"],
        );
        let mut command = network.command(ONCUE, &format!("worker --of {} --name ada", self.url()));
        command
            .arg("--ca-file")
            .arg(self.home.path().join("tls.pem"));
        Worker::spawn(command.env("ONCUE_TOKEN", token)).ready()
    }
}

#[test]
#[ignore = "needs root: run .ci/tool-tests"]
fn two_hosts_and_a_worker_in_three_networks_run_the_main_job_with_unchanged_plugins() {
    network::require();
    let (paris, berlin) = (
        Machine::new("paris", "192.0.2.1"),
        Machine::new("berlin", "192.0.2.2"),
    );
    let farm = Namespace::new();
    berlin
        .network
        .connect("wan", &paris.network, [berlin.address, paris.address]);
    berlin
        .network
        .connect("lan", &farm, [berlin.address, "192.0.2.3"]);
    berlin.home.drop_sample(sample("echo"));
    berlin.home.drop_sample(sample("route-orders"));
    let _hosts = [paris.serve(), berlin.serve()];
    paris.define_channel(&berlin);
    berlin.define_channel(&paris);
    berlin.oncue("drain host");
    let _worker = berlin.worker(&farm);
    for (input, output) in [("echo", "echo.out"), ("orders", "invoices")] {
        berlin.wait_for("queue list", input);
        paris.oncue(&format!("queue define {output} trigger=none"));
        berlin.oncue(&format!("queue define {output} home=paris"));
    }
    paris.oncue("queue define echo home=berlin");

    paris.oncue("put echo hello");
    assert_eq!(paris.oncue("get echo.out --wait 60s"), "hello");

    // An order waits while the cable between the hosts is pulled.
    paris.network.ip("link set dev wan down");
    paris.oncue(r#"put orders@berlin {"order":"o-1","kind":"invoice","amount":12.5}"#);
    paris.wait_for("channel list", "retrying");
    paris.network.ip("link set dev wan up");
    let invoice = paris.oncue("get invoices --wait 60s");
    assert!(invoice.contains("o-1"), "{invoice}");

    let view: Value = serde_json::from_str(&berlin.oncue("workers -o json")).unwrap();
    assert_eq!(view["workers"][1]["messages"], 2, "{view}");
}
