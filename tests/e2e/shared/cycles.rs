//! Injects each kind of fault once, or `ONCUE_CYCLES` faults in total, into three hosts under load.
//! One clock is an hour ahead and one is an hour behind. `--nocapture` shows how long each fault
//! delayed a put.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::database::Database;
use super::hosts::{LEASE, join, name, owner};
use super::orders::{HANDLERS, Orders};
use super::proxy::{Damage, Proxy};
use super::wrong_clock;
use crate::chance::{chance, number_from};
use crate::host::{Dirs, Host};
use crate::wait::until;
use crate::work::sample;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Kill,
    Freeze,
    LinesCut,
    LinesSwallowed,
    /// Single lines of the owner break at random bytes.
    FlakyLines,
    ClocksJump,
    DatabaseCrash,
    DatabaseFailover,
    Handover,
    /// The owner is killed, and comes back without its copy.
    DiskLost,
}

const FAULTS: [Fault; 10] = [
    Fault::Kill,
    Fault::Freeze,
    Fault::LinesCut,
    Fault::LinesSwallowed,
    Fault::FlakyLines,
    Fault::ClocksJump,
    Fault::DatabaseCrash,
    Fault::DatabaseFailover,
    Fault::Handover,
    Fault::DiskLost,
];

/// How far ahead the clocks are at first.
const HOURS: [i32; 3] = [-1, 1, 0];

struct Site {
    hosts: Vec<Host>,
    homes: [Dirs; 3],
    proxies: [Proxy; 3],
    hours: [i32; 3],
    database: Database,
    standby: Option<Database>,
    orders: Orders,
}

impl Site {
    fn new(database: Database) -> Self {
        let mut site = Self {
            hosts: Vec::new(),
            homes: std::array::from_fn(|_| Dirs::new()),
            proxies: std::array::from_fn(|_| Proxy::to(database.port)),
            hours: HOURS,
            database,
            standby: None,
            orders: Orders::default(),
        };
        for (index, home) in site.homes.iter().enumerate() {
            HANDLERS.iter().for_each(|it| home.drop_sample(sample(it)));
            wrong_clock::set(home, HOURS[index]);
            site.hosts.push(site.start(index));
            if index == 0 {
                furnish(&site.hosts[0]);
            }
        }
        site
    }

    fn start(&self, index: usize) -> Host {
        let url = self.proxies[index].url();
        let lease = std::env::var("ONCUE_STORE_LEASE").unwrap_or(LEASE.to_owned());
        let flags = [
            ["--store", &url],
            ["--host-name", name(index)],
            ["--store-lease", &lease],
            // So that bases are written and the log is pruned amid the faults.
            ["--store-log", "64KiB"],
            ["--store-ballast", "0"],
        ];
        wrong_clock::start(&self.homes[index], flags.as_flattened())
    }

    /// Answers the time from the fault to the first acknowledged put that was begun after it.
    fn cycle(&mut self, fault: Fault, chance: &mut fastrand::Rng) -> Duration {
        match fault {
            Fault::DatabaseFailover => self.standby = Some(self.database.synchronous_standby()),
            Fault::ClocksJump => self.hours.rotate_left(1),
            _ => {}
        }
        self.wait_for_roster("trouble IS NULL");
        let (victim, time) = self.orders.load(&self.hosts, || {
            self.orders.wait_for_more(chance.usize(10..40));
            let victim = owner(&self.hosts);
            let since = self.inflict(fault, victim, chance);
            self.orders.put_until_acknowledged(self.others(victim)[0]);
            let time = since.elapsed();
            // The old owner comes back while the new one writes.
            self.proxies[victim].heal();
            self.hosts[victim].signal("CONT");
            self.orders.wait_for_more(20);
            (victim, time)
        });
        if matches!(fault, Fault::Kill | Fault::DiskLost) {
            self.hosts.remove(victim).kill();
            if fault == Fault::DiskLost {
                std::fs::remove_dir_all(self.homes[victim].data().join("copy")).unwrap();
            }
            self.hosts.insert(victim, self.start(victim));
        }
        if let Some(promoted) = self.standby.take() {
            self.database = promoted;
        }
        for host in &mut self.hosts {
            assert!(host.is_running(), "a host has ended after {fault:?}");
            self.orders.put_until_acknowledged(host);
        }
        time
    }

    /// Answers when the fault began, if it changes the owner, and else when it was over.
    fn inflict(&self, fault: Fault, victim: usize, chance: &mut fastrand::Rng) -> Instant {
        let (host, proxy) = (&self.hosts[victim], &self.proxies[victim]);
        let begun = Instant::now();
        match fault {
            Fault::Kill | Fault::DiskLost => host.signal("KILL"),
            Fault::Freeze => host.freeze(),
            Fault::LinesCut => proxy.partition(Damage::Cut),
            Fault::LinesSwallowed => proxy.partition(Damage::Swallowed),
            Fault::Handover => {
                // It is refused while a busy machine keeps the followers behind.
                let is_done = || host.post("/v1/handover", &[]).status == 200;
                until("a handover", is_done);
                return begun;
            }
            Fault::FlakyLines => return after(|| proxy.break_lines(chance)),
            Fault::ClocksJump => return after(|| self.set_clocks()),
            Fault::DatabaseCrash => return after(|| self.database.restart()),
            Fault::DatabaseFailover => return after(|| self.fail_over()),
        }
        owner(self.others(victim));
        begun
    }

    fn others(&self, index: usize) -> [&Host; 2] {
        [1, 2].map(|step| &self.hosts[(index + step) % 3])
    }

    fn set_clocks(&self) {
        for (home, hours) in self.homes.iter().zip(self.hours) {
            wrong_clock::set(home, hours);
        }
        let ahead = "round((clock_ms / 1000 - extract(epoch FROM seen)) / 3600)";
        let [a, b, c] = self.hours;
        self.wait_for_roster(&format!(
            "(name, {ahead}) IN (('a', {a}), ('b', {b}), ('c', {c}))"
        ));
    }

    /// Waits until something holds for the rows of all three running hosts.
    fn wait_for_roster(&self, condition: &str) {
        let urls: Vec<&str> = self.hosts.iter().map(|host| host.url.as_str()).collect();
        let urls = urls.join("', '");
        let hosts = "SELECT count(DISTINCT name) FROM oncue.hosts";
        let sql = format!("{hosts} WHERE url IN ('{urls}') AND {condition}");
        until(condition, || self.database.psql(&sql) == "3");
    }

    fn fail_over(&self) {
        let standby = self.standby.as_ref().unwrap();
        self.database.crash();
        self.proxies
            .iter()
            .for_each(|proxy| proxy.point_at(standby.port));
        standby.promote();
    }

    /// Kills all hosts, and judges what one finds that has nothing but the database.
    fn judge(mut self) {
        until("a base, and a log that is pruned", || {
            self.orders.put_until_acknowledged(&self.hosts[0]);
            self.database.psql("SELECT min(number) > 1 FROM oncue.log") == "t"
        });
        for host in &mut self.hosts {
            host.signal("KILL");
            until("the host's end", || !host.is_running());
            assert!(!host.log().contains("panicked"));
        }
        let home = &self.homes[0];
        std::fs::remove_dir_all(home.data().join("copy")).unwrap();
        let host = join(
            home,
            &self.database.url(),
            "judge",
            &["--store-lease", "1m"],
        );
        owner([&host]);
        self.orders.judge(&host);
        let timed = host.browse("timed");
        let states: Vec<_> = timed.iter().map(|message| &message["state"]).collect();
        assert_eq!(states, ["ready", "delayed"], "a wrong clock was believed");
    }
}

/// Defines the queues, and puts two messages whose time a clock that is ahead would think over.
fn furnish(host: &Host) {
    owner([host]);
    for queue in ["echo.out", "totals", "timed"] {
        host.define_plain(queue);
    }
    host.put_with("timed", &[("oncue-expiry", "55m")], b"expires");
    host.put_with("timed", &[("oncue-delay", "55m")], b"waits");
    for handler in HANDLERS {
        host.wait_for_plugin(handler, "ready");
    }
}

fn after(work: impl FnOnce()) -> Instant {
    work();
    Instant::now()
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn three_hosts_lose_nothing_and_do_nothing_twice_whatever_fails() {
    let database = Database::start();
    let mut chance = chance("cycles");
    let mut site = Site::new(database);
    let mut times: BTreeMap<Fault, Vec<Duration>> = BTreeMap::new();
    let mut faults = FAULTS;
    for cycle in 0..number_from("ONCUE_CYCLES", FAULTS.len() as u32) as usize {
        let index = cycle % faults.len();
        if index == 0 {
            chance.shuffle(&mut faults);
        }
        eprintln!("cycle {}: {:?}", cycle + 1, faults[index]);
        let time = site.cycle(faults[index], &mut chance);
        times.entry(faults[index]).or_default().push(time);
    }
    for (fault, mut times) in times {
        times.sort();
        let (count, median) = (times.len(), times[times.len() / 2]);
        let longest = times[count - 1];
        eprintln!("{count} x {fault:?}: puts went on after {median:.2?}, at worst {longest:.2?}");
    }
    site.judge();
}
