//! Planned changes of owner: `oncue handover`, SIGTERM and a rolling upgrade.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::RwLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::json;

use super::database::Database;
use super::forwarding::{LONG_LEASE, address};
use super::hosts::{self, is_owner, join};
use crate::drain::says;
use crate::host::{Dirs, Host, oncue};
use crate::wait::{holds_within, until};

/// Hosts behind a load balancer.
struct Balanced {
    hosts: [RwLock<Option<Host>>; 3],
    rounds: AtomicU64,
}

impl Balanced {
    /// Each host has a client that puts, gets and settles, while `changes` runs. Any refusal fails.
    fn under_load(hosts: [Host; 3], changes: impl FnOnce(&Self) + Send) {
        (0..3).for_each(|index| hosts[0].define(hosts::name(index), json!({})));
        let all = &Self {
            hosts: hosts.map(Some).map(RwLock::new),
            rounds: AtomicU64::new(0),
        };
        thread::scope(|scope| {
            let changes = &scope.spawn(|| changes(all));
            thread::scope(|scope| {
                for index in 0..3 {
                    scope.spawn(move || {
                        holds_within(Duration::from_secs(600), || {
                            all.round(index);
                            changes.is_finished()
                        })
                    });
                }
            });
        });
    }

    fn round(&self, index: usize) {
        let Some(host) = &*self.hosts[index].read().unwrap() else {
            return;
        };
        let queue = hosts::name(index);
        let id = host.put(queue, b"an order");
        let got = host
            .post(&format!("/v1/queues/{queue}/get?wait=5s"), b"")
            .expect(200);
        assert_eq!(got.header("oncue-id"), Some(id.as_str()));
        let lease = got.header("oncue-lease").unwrap();
        host.post(&format!("/v1/leases/{lease}/ack"), b"")
            .expect(204);
        assert_eq!(host.depth(queue), 0);
        self.rounds.fetch_add(1, Ordering::SeqCst);
    }

    fn with<T>(&self, index: usize, ask: impl FnOnce(&Host) -> T) -> T {
        let before = self.rounds.load(Ordering::SeqCst);
        until("load", || self.rounds.load(Ordering::SeqCst) > before + 3);
        ask(self.hosts[index].read().unwrap().as_ref().unwrap())
    }
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn handovers_under_load_refuse_no_request_and_answer_when_the_new_owner_serves() {
    let database = Database::start();
    let (_homes, all) = hosts::start(&database.url(), &LONG_LEASE);
    Balanced::under_load(all, |all| {
        for to in [1, 2, 0, 2, 1, 0] {
            let (code, _, err) = all.with(0, |a| oncue(a, &["handover", "--to", hosts::name(to)]));
            assert_eq!(code, 0, "{err}");
            assert!(is_owner(all.hosts[to].read().unwrap().as_ref().unwrap()));
        }
        let audit = all.with(0, |a| {
            a.get("/v1/audit?action=host-handover&object=b").json()
        });
        assert!(audit.to_string().contains("host-handover"), "{audit}");
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn hosts_are_replaced_one_by_one_and_back_without_a_refused_request() {
    let database = Database::start();
    let url = database.url();
    let (homes, all) = hosts::start(&url, &LONG_LEASE);
    Balanced::under_load(all, |all| {
        for (index, release) in [(2, "new"), (1, "new"), (0, "new"), (1, "old"), (2, "old")] {
            let was_owner = all.with(index, is_owner);
            let host = all.hosts[index].write().unwrap().take().unwrap();
            host.signal("TERM");
            let (code, log) = host.wait();
            assert_eq!(code, 0, "{log}");
            assert_eq!(log.contains("handing the store over"), was_owner, "{log}");
            let flags = [LONG_LEASE, ["--name", release]].concat();
            let host = join(&homes[index], &url, hosts::name(index), &flags);
            until("a host that is ready", || {
                host.get("/readyz?role=any").status == 200
            });
            *all.hosts[index].write().unwrap() = Some(host);
        }
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn waiting_gets_go_on_at_the_new_owner_and_end_empty_when_their_own_host_stops() {
    let database = Database::start();
    let (_homes, [a, b]) = hosts::start(&database.url(), &LONG_LEASE);
    a.define("orders", json!({}));
    let get = |host: &Host| host.post("/v1/queues/orders/get?wait=60s", b"").status;
    let waiting = |count| {
        until("gets", || {
            a.queue("orders")["waiting-inputs"] == json!(count)
        })
    };
    thread::scope(|scope| {
        let gets = [&a, &b].map(|host| scope.spawn(move || get(host)));
        waiting(2);
        a.post("/v1/handover", b"").expect(200);
        a.put("orders", b"1");
        a.put("orders", b"2");
        assert_eq!(gets.map(|get| get.join().unwrap()), [200, 200]);
        let [stays, ends] = [&a, &b].map(|host| scope.spawn(move || get(host)));
        waiting(2);
        b.signal("TERM");
        assert_eq!(ends.join().unwrap(), 204);
        waiting(1);
        a.put("orders", b"3");
        assert_eq!(stays.join().unwrap(), 200);
    });
    assert_eq!((b.wait().0, a.stop()), (0, 0));
}

fn drop_sleeping_plugin(home: &Dirs) {
    let sleeps = oncue_artifacts::ALL
        .iter()
        .find(|it| it.name == "sleeps")
        .unwrap();
    let manifest = "[process]\ndeadline = \"10m\"\ntask-deadline = \"20m\"\n[queue.sleeps]\n";
    std::fs::write(home.plugins().join("sleeps.toml"), manifest).unwrap();
    home.copy(Path::new(sleeps.component), "sleeps.wasm");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn clients_are_served_while_a_handover_waits_for_a_task_which_is_cut_off_uncharged() {
    let database = Database::start();
    let flags = [LONG_LEASE, ["--shutdown-deadline", "5s"]].concat();
    let (homes, [a, b]) = hosts::start(&database.url(), &flags);
    drop_sleeping_plugin(&homes[0]);
    a.wait_for_plugin("sleeps", "ready");
    a.put("sleeps", b"get");
    until("the task", || a.browse("sleeps")[0]["state"] == "in-unit");
    thread::scope(|scope| {
        scope.spawn(|| b.post("/v1/handover", b"").expect(200));
        until("the handover", || {
            a.log().contains("once the running tasks have finished")
        });
        b.put("sleeps", b"get");
        assert!(is_owner(&a));
        b.post("/v1/handover", b"").expect(409);
    });
    let message = &b.browse("sleeps")[0];
    assert!(
        message["backout-count"] == 0 && message["interrupted-count"] == 0,
        "{message}"
    );
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_handover_is_refused_with_its_reason_when_nobody_can_take_over() {
    let refused = |host: &Host, arguments: &[&str], reason| {
        let (code, _, err) = oncue(host, &[&["handover"], arguments].concat());
        assert!(
            code != 0 && err.contains(reason) && err.contains("no-successor"),
            "{err}"
        );
        assert!(is_owner(host));
    };
    let (alone, home) = (Dirs::new(), Dirs::new());
    refused(&alone.start(), &[], "--store");
    let database = Database::start();
    let (_homes, [a]) = hosts::start(&database.url(), &LONG_LEASE);
    refused(&a, &[], "no other host");
    refused(&a, &["--to", "z"], "no host \"z\"");
    assert_eq!(oncue(&a, &["handover", "--to", "a"]).0, 0);
    join(&home, &database.url(), "b", &[]).kill();
    refused(&a, &[], "host \"b\" cannot");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_drained_host_hands_over_and_owns_again_only_when_no_other_can() {
    let database = Database::start();
    let (_homes, [a, b]) = hosts::start(&database.url(), &LONG_LEASE);
    says(&a, "drain a", 0, "can be stopped");
    assert!(is_owner(&b));
    says(&a, "workers", 0, "host a is drained");
    until("the drain in the list of hosts", || {
        oncue(&b, &["hosts"]).1.contains("drained; ")
    });
    until("a fit follower", || {
        oncue(&b, &["handover"]).2.contains("host \"a\" is drained")
    });
    says(&a, "drain b --wait 0s", 1, "every other host is drained");
    says(&a, "drain a --undo", 0, "");
    until("the waiting drain", || is_owner(&a));
    a.stop();
    until("the last resort", || is_owner(&b));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn one_connection_lasts_through_many_turns_which_leave_no_thread_file_or_mapping_behind() {
    let database = Database::start();
    let (homes, [a, _b]) = hosts::start(&database.url(), &LONG_LEASE);
    let mut connection = TcpStream::connect(address(&a)).unwrap();
    let mut lines = BufReader::new(connection.try_clone().unwrap()).lines();
    let mut there_and_back = || {
        for _ in 0..2 {
            write!(
                connection,
                "POST /v1/handover HTTP/1.1\r\nhost: localhost\r\n\r\n"
            )
            .unwrap();
            let status = lines
                .by_ref()
                .map(Result::unwrap)
                .find(|it| it.contains("HTTP/1.1"));
            assert!(status.as_ref().unwrap().ends_with("200 OK"), "{status:?}");
        }
    };
    let held = || {
        let list = |what| {
            std::fs::read_dir(format!("/proc/{}/{what}", a.id()))
                .unwrap()
                .flatten()
        };
        // Threads for blocking work come and go by themselves.
        let names = list("task").flat_map(|it| std::fs::read(it.path().join("comm")));
        let maps = std::fs::read_to_string(format!("/proc/{}/maps", a.id())).unwrap();
        [
            names.filter(|name| !name.starts_with(b"oncue-io")).count(),
            list("fd").count(),
            maps.matches(homes[0].data().to_str().unwrap()).count(),
        ]
    };
    there_and_back();
    // An owner opens the connection for vacuuming only after a while, and then keeps it.
    let since = database.psql("SELECT now()");
    let vacuums = format!(
        "SELECT count(*) > 0 FROM pg_stat_activity WHERE pid <> pg_backend_pid()
         AND query LIKE '%pg_stat_get_dead_tuples%' AND query_start > '{since}'"
    );
    until("the owner to vacuum", || database.psql(&vacuums) == "t");
    let before = held();
    (0..8).for_each(|_| there_and_back());
    let is_level = || {
        held()
            .iter()
            .zip(before)
            .all(|(now, before)| *now < before + 6)
    };
    assert!(
        holds_within(Duration::from_secs(20), is_level),
        "{before:?}, then {:?}",
        held()
    );
}
