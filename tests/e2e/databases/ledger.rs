//! Books payments while the host, a worker and the database are killed and connections are cut, at
//! each step of the commit. The test keeps its own ledger, and compares the database and the
//! announcements with it after every cycle.
//!
//! `ONCUE_SQL_CYCLES` sets the number of cycles. The faults are shuffled, and all have occurred
//! after 26 cycles.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use fastrand::Rng;
use serde_json::{Value, json};

use super::scene::{PASSWORD, define, server, succeed};
use crate::chance::{chance, number_from};
use crate::host::{Dirs, Host, oncue};
use crate::shared::database::{Database, programs};
use crate::shared::proxy::{Damage, Place, Proxy, Trap, Way};
use crate::wait::until;
use crate::work::{DEAD_LETTERS, sample};
use crate::workers::process::Worker;

const SAMPLE: &str = "book-payments";
const SCHEMA: &str = include_str!("../../../sample-plugins/polite/book-payments/schema.sql");
const QUEUE: &str = "payments";
const BOOKED: &str = "payments.booked";

const ACCOUNTS: usize = 8;
const OPENING_CENTS: i64 = 100_000_000;
const PAYMENTS_PER_CYCLE: usize = 20;

/// The steps of a transaction, each as the protocol message that a fault comes before.
const STEPS: [(Way, &str); 5] = [
    (Way::ToServer, "clock_timestamp() + $"),
    (Way::ToServer, "UPDATE accounts"),
    (Way::ToServer, "excluded.value"),
    (Way::ToServer, "COMMIT\0"),
    (Way::ToClient, "COMMIT\0"),
];

const FAIL_POINTS: [&str; 6] = [
    "sql.after-claim.abort:3",
    "sql.after-call.abort:3",
    "sql.before-commit.abort",
    "sql.after-commit.abort",
    "sql.commit.reply-lost,sql.after-commit.abort:2",
    "sql.commit.reply-lost,sql.resolve.abort",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Connection,
    Host,
    Worker,
    Database,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The victim dies while a connection is stalled at a step. What was stalled arrives late.
    AtStep(Victim, (Way, &'static str)),
    /// The host aborts at one of its fail points.
    FailPoint(&'static str),
}

fn all_faults() -> Vec<Fault> {
    let victims = [
        Victim::Connection,
        Victim::Host,
        Victim::Worker,
        Victim::Database,
    ];
    let at_steps = victims.map(|victim| STEPS.map(|step| Fault::AtStep(victim, step)));
    [at_steps.as_flattened(), &FAIL_POINTS.map(Fault::FailPoint)].concat()
}

/// What the database and the queues must contain.
struct Books {
    cents: [i64; ACCOUNTS],
    payments: usize,
    overdrafts: u64,
}

impl Books {
    /// Creates the payments of one cycle, and one overdraft that must be rejected.
    fn issue(&mut self, chance: &mut Rng) -> Vec<String> {
        let body = |id: String, from: usize, to: usize, cents: i64| {
            let amount = format!("{}.{:02}", cents / 100, cents % 100);
            let (from, to) = (from.to_string(), to.to_string());
            json!({ "id": id, "from": from, "to": to, "amount": amount }).to_string()
        };
        let mut bodies = vec![body("overdraft".to_owned(), 1, 0, OPENING_CENTS * 100)];
        self.overdrafts += 1;
        for _ in 0..PAYMENTS_PER_CYCLE {
            let (from, cents) = (chance.usize(..ACCOUNTS), chance.i64(1..5000));
            let to = (from + chance.usize(1..ACCOUNTS)) % ACCOUNTS;
            self.cents[from] -= cents;
            self.cents[to] += cents;
            self.payments += 1;
            bodies.push(body(format!("p{}", self.payments), from, to, cents));
        }
        chance.shuffle(&mut bodies);
        bodies
    }
}

struct Bank {
    host: Host,
    worker: Worker,
    home: Dirs,
    server: Database,
    to_server: Proxy,
    /// The worker's route, which stays the same when the host restarts on another port.
    to_host: Proxy,
    books: Books,
    /// The booking number of each payment that has been announced.
    announced: BTreeMap<String, u64>,
}

fn start_host(home: &Dirs, fail_points: Option<&str>) -> Host {
    let mut environment = vec![("ONCUE_SECRET_APP", PASSWORD), ("ONCUE_FUEL", "1000 G")];
    environment.extend(fail_points.map(|points| ("ONCUE_FAIL_POINT", points)));
    let flags = ["--plugin-settle", "10ms", "--worker-timeout", "3s"];
    home.start_with(
        &[&flags[..], &["--store-ballast", "0"]].concat(),
        &environment,
    )
}

fn start_worker(home: &Dirs, to_host: &Proxy) -> Worker {
    let cache = home.path().join("worker-cache");
    let url = format!("http://127.0.0.1:{}", to_host.port);
    Worker::start(&url, "w", &["--cache", cache.to_str().unwrap()])
}

fn port(host: &Host) -> u16 {
    host.url.rsplit(':').next().unwrap().parse().unwrap()
}

impl Bank {
    fn open() -> Self {
        let (home, server) = (Dirs::new(), server());
        // A crash would lose commits if the host kept this setting.
        server.psql(&format!(
            "ALTER ROLE app SET synchronous_commit = off; SET ROLE app; {SCHEMA};
             INSERT INTO accounts SELECT number, {OPENING_CENTS} / 100
             FROM generate_series(0, {ACCOUNTS} - 1) number"
        ));
        let patient = "max-tasks = 3\nbackout-threshold = 50\n\
            retry = { initial = \"10ms\", max = \"50ms\" }";
        home.drop_as(SAMPLE, sample(SAMPLE), &[("trigger = \"first\"", patient)]);
        let host = start_host(&home, None);
        let (to_server, to_host) = (Proxy::to(server.port), Proxy::opaque(port(&host)));
        host.define_plain(BOOKED);
        define(&host, "ledger", to_server.port, "postgres", &[]);
        host.wait_for_plugin(SAMPLE, "ready");
        Self {
            worker: start_worker(&home, &to_host),
            host,
            home,
            server,
            to_server,
            to_host,
            books: Books {
                cents: [OPENING_CENTS; ACCOUNTS],
                payments: 0,
                overdrafts: 0,
            },
            announced: BTreeMap::new(),
        }
    }

    fn restart_host(&mut self, fail_points: Option<&str>) {
        self.host.signal("KILL");
        until("the host to end", || !self.host.is_running());
        self.replace_host(fail_points);
    }

    fn replace_host(&mut self, fail_points: Option<&str>) {
        self.host = start_host(&self.home, fail_points);
        self.to_host.point_at(port(&self.host));
    }

    fn cycle(&mut self, fault: Fault, chance: &mut Rng) {
        let on_worker = matches!(fault, Fault::AtStep(Victim::Worker, _)) || chance.u8(..3) == 0;
        let settings = [
            format!("runs-on={}", if on_worker { "worker" } else { "host" }),
            format!("batch={}", chance.choice([1, 1, 5]).unwrap()),
        ];
        eprintln!("{fault:?} with {settings:?}");
        let alter = ["process", "alter", SAMPLE, &settings[0], &settings[1]];
        succeed(&self.host, &alter);
        self.host.trigger(QUEUE, false);
        let bodies = self.books.issue(chance);
        let bodies: Vec<_> = bodies.iter().map(String::as_str).collect();
        self.host.put_together(QUEUE, &bodies);
        match fault {
            Fault::AtStep(victim, step) => self.kill_at(victim, step),
            Fault::FailPoint(points) => {
                self.restart_host(Some(points));
                // The host may abort before it responds.
                let (path, on) = (format!("/v1/queues/{QUEUE}/trigger"), br#"{"on":true}"#);
                let headers = [("content-type", "application/json")];
                drop(self.host.request("POST", &path, &headers, on));
                until("the fail point", || !self.host.is_running());
                self.replace_host(None);
                self.host.trigger(QUEUE, true);
            }
        }
        self.host.wait_for_depth(QUEUE, 0);
    }

    fn kill_at(&mut self, victim: Victim, (way, text): (Way, &'static str)) {
        let damage = match victim {
            Victim::Connection => Damage::Cut,
            _ => Damage::Swallowed,
        };
        let place = Place::BeforeText(text);
        self.to_server.set(Trap { way, place, damage });
        self.host.trigger(QUEUE, true);
        until("the step to be reached", || self.to_server.has_sprung());
        match victim {
            Victim::Connection => {}
            Victim::Host => self.restart_host(None),
            Victim::Database => self.server.restart(),
            Victim::Worker => {
                self.worker.signal("KILL");
                self.worker = start_worker(&self.home, &self.to_host);
            }
        }
        self.to_server.heal();
    }

    fn audit(&mut self) {
        let sql = "SELECT (balance * 100)::bigint FROM accounts ORDER BY name";
        let balances = self.server.psql(sql);
        let balances: Vec<i64> = balances.lines().map(|it| it.parse().unwrap()).collect();
        assert_eq!(balances, self.books.cents);

        for body in self.host.bodies(BOOKED) {
            let announcement: Value = serde_json::from_str(&body).unwrap();
            let payment = announcement["payment"].as_str().unwrap().to_owned();
            let booking = announcement["booking"].as_u64().unwrap();
            assert_eq!(self.announced.insert(payment, booking), None, "{body}");
        }
        succeed(&self.host, &["queue", "clear", BOOKED, "--yes"]);
        assert_eq!(self.announced.len(), self.books.payments);

        let sql = "SELECT payment, number FROM bookings ORDER BY payment COLLATE \"C\"";
        let announced = self.announced.iter().map(|(id, at)| format!("{id}|{at}"));
        let announced: Vec<_> = announced.collect();
        assert_eq!(self.server.psql(sql), announced.join("\n"));
        assert_eq!(self.host.depth(DEAD_LETTERS), self.books.overdrafts);
    }
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn every_payment_is_booked_once_and_announced_once_through_any_crash() {
    let mut chance = chance("payments");
    let (mut bank, mut faults) = (Bank::open(), Vec::new());
    let cycles = number_from("ONCUE_SQL_CYCLES", 12);
    for _ in 0..cycles {
        if faults.is_empty() {
            faults = all_faults();
            chance.shuffle(&mut faults);
        }
        bank.cycle(faults.pop().unwrap(), &mut chance);
        bank.audit();
    }
    let shown = oncue(&bank.host, &["database", "show", "ledger"]).1;
    eprintln!("{cycles} cycles, {} payments\n{shown}", bank.books.payments);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_script_of_the_sample_books_every_payment_once() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/sample-plugins/polite");
    let output = Command::new(format!("{folder}/{SAMPLE}/run"))
        .args(["--binary", env!("CARGO_BIN_EXE_oncue")])
        .args(["--component", sample(SAMPLE).component])
        .env("ONCUE_POSTGRES", programs())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{said}");
    assert!(said.contains("booked=300 distinct=300 announced=300"));
}
