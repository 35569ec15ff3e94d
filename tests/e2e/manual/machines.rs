//! The examples that need several machines. The test's own addresses and paths replace the pages'.

use serde_json::json;

use super::one_host::provide;
use super::terminal::{Terminal, blocks, follow, shell, transcript};
use crate::auth::certificate;
use crate::channels::site::Site;
use crate::host::{Dirs, Host};
use crate::shared::database::Database;
use crate::shared::hosts::{join, owner, wait_for_followers};
use crate::workers::process::Worker;

/// Returns the first `N` code blocks of a page, after the replacements, each of which must apply.
fn examples<const N: usize>(page: &str, replacements: &[(&str, &str)]) -> [String; N] {
    let first = blocks(page).take(N).map(|(_, text)| text);
    let mut text = first.collect::<Vec<_>>().join("\0");
    for (from, to) in replacements {
        assert!(text.contains(from), "no {from} in\n{text}");
        text = text.replace(from, to);
    }
    assert!(
        !text.contains("example"),
        "a foreign address is left:\n{text}"
    );
    let replaced: Vec<_> = text.split('\0').map(str::to_owned).collect();
    replaced.try_into().unwrap()
}

/// Returns a terminal of the site's administrator.
fn terminal_at(site: &Site) -> Terminal {
    Terminal::new(site.home.path(), &site.url)
        .with("ONCUE_TOKEN", &site.admin)
        .with("ONCUE_CA_FILE", &site.ca_file())
}

/// Follows a page against a shared store with the owner `mq-1` and the follower `mq-2`.
fn check_on_two_hosts(page: &str, samples: &[&str]) {
    let database = Database::start();
    let homes = [Dirs::new(), Dirs::new()];
    // With a long lease, the owner changes only when the page asks for it.
    let flags = ["--store-lease", "20s"];
    let first = join(&homes[0], &database.url(), "mq-1", &flags);
    owner([&first]);
    let second = join(&homes[1], &database.url(), "mq-2", &flags);
    wait_for_followers(&first, 1);
    provide(&homes[1], samples);
    let mut terminals = [
        ("mq-1", Terminal::new(homes[0].path(), &first.url)),
        ("mq-2", Terminal::new(homes[1].path(), &second.url)),
    ];
    follow(&transcript(page), &mut terminals);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_shared_store_example_starts_a_host_on_an_empty_server() {
    let database = Database::start();
    let home = Dirs::new();
    let (_, key, pem) = certificate(home.path(), "db-ca");
    database.write("server.crt", &pem);
    database.write("server.key", &std::fs::read_to_string(key).unwrap());
    let access =
        "hostssl all oncue 127.0.0.1/32 scram-sha-256\nhost all postgres 127.0.0.1/32 trust";
    database.write("pg_hba.conf", access);
    database.set("ssl", "on");
    let address = format!("127.0.0.1:{}", database.port);
    let replacements = [("db1,db2", address.as_str()), ("/etc/oncue/", "")];
    let [sql, commands, check] = examples(page!("shared-store"), &replacements);

    for statement in sql.lines() {
        database.psql(statement);
    }
    let (before, serve) = commands.trim_end().rsplit_once('\n').unwrap();
    let mut command = shell(&format!("{{\n{before}\n}} >&2\nexec {serve}"));
    command.current_dir(home.path());
    command.env("ONCUE_LISTEN", "127.0.0.1:0");
    let host = Host::of(command).unwrap_or_else(|log| panic!("{commands}\n{log}"));
    owner([&host]);
    let terminal = Terminal::new(home.path(), &host.url);
    follow(&check, &mut [("", terminal)]);
    host.define_plain("orders");
    host.put("orders", b"hello");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_failover_example_hands_over() {
    check_on_two_hosts(page!("failover"), &[]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_hosts_example_lists_both_roles() {
    check_on_two_hosts(page!("hosts"), &[]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_shared_files_example_deploys_through_a_follower() {
    check_on_two_hosts(page!("shared-files"), &["echo"]);
}

#[test]
fn the_workers_example_joins_a_host_with_a_private_certificate() {
    let site = Site::start("mq");
    site.define("images.resize", json!({}));
    let token_file = site.home.path().join("farm.token");
    let replacements = [
        ("https://mq.example.com:7373", site.url.as_str()),
        ("ca.pem", &site.ca_file()),
        ("farm.token", token_file.to_str().unwrap()),
    ];
    let [prepare, start, check] = examples(page!("workers"), &replacements);

    let mut terminals = [("", terminal_at(&site))];
    follow(&prepare, &mut terminals);
    let _worker = Worker::spawn(&mut shell(&format!("exec {start}"))).ready();
    follow(&check, &mut terminals);
}

#[test]
fn the_channels_example_delivers_its_message() {
    let (paris, berlin) = (Site::start("paris"), Site::start("berlin"));
    let token_file = berlin.home.path().join("paris.token");
    let replacements = [
        ("https://berlin.example:7373", berlin.url.as_str()),
        ("/etc/oncue/berlin-ca.pem", &berlin.ca_file()),
        ("/etc/oncue/secrets", "secrets"),
        ("paris.token", token_file.to_str().unwrap()),
    ];
    let parts: [String; 3] = examples(page!("channels"), &replacements);

    let mut terminals = [&paris, &berlin].map(|site| (site.name.as_str(), terminal_at(site)));
    follow(&parts.concat(), &mut terminals);
}

#[test]
fn the_homes_example_forwards_and_moves_a_queue() {
    let (paris, berlin) = (Site::start("paris"), Site::start("berlin"));
    let rights = ["--transfer", "--put", "--get", "--browse"].map(|right| [right, "orders"]);
    paris.connect_with(&berlin, &berlin.url, rights.as_flattened());
    berlin.connect_with(&paris, &paris.url, rights.as_flattened());

    let mut terminals = [&paris, &berlin].map(|site| (site.name.as_str(), terminal_at(site)));
    follow(&transcript(page!("homes")), &mut terminals);
    assert_eq!(paris.depth("orders"), 0);
}
