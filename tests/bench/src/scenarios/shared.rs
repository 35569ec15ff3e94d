//! Compares a shared store with a local one. PostgreSQL runs on the same cores and the same disk.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oncue_postgres::Session;
use oncue_store::Store as _;
use oncue_store::clock::SystemClock;
use oncue_store::cluster::{Identity, LEASE, Member};
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore, Follower};
use oncue_store::random::Random;
use serde_json::{Value, json};

use super::Scenario;
use super::store::{define_queues, measure};
use crate::bodies::{self, Bodies};
use crate::callers::{HttpPut, closed};
use crate::child::{self, Client, Host};
use crate::host;
use crate::peers::Postgres;
use crate::run::{Bound, Run};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "shared",
    what: "a store in PostgreSQL: throughput, latency, a cold host, handover and take-over",
    run,
};

/// The loads to measure, each as the units of work in flight and the total number of units.
const LOADS: [(usize, u32); 3] = [(1, 2000), (256, 300_000), (2048, 300_000)];

/// The number of messages in the store for the cold start. Each message takes two rows.
const COLD_MESSAGES: u32 = 500_000;

const PRODUCERS: usize = 256;

type Part = fn(&mut Run, &Path, &str) -> anyhow::Result<()>;

fn run(run: &mut Run) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let directory = host::directory()?;
    let home = directory.path().canonicalize()?.join("postgres");
    let Some((_, server)) = runtime.block_on(Postgres::start(&home))? else {
        run.note(
            "left-out",
            "PostgreSQL is not installed: run tests/bench/install-peers",
        );
        return Ok(());
    };
    let mut session = oncue_postgres::Postgres::new(&server.url, LEASE * 10)?.session();
    let parts: [(&str, Part); 4] = [
        ("store", stores),
        ("cold", cold),
        ("http", puts),
        ("owner", owners),
    ];
    for round in 0..=run.rounds() {
        run.begin_round(round);
        for (name, part) in parts {
            if run.wants(name) {
                part(run, host::directory()?.path(), &server.url)?;
                session.query("DROP SCHEMA oncue CASCADE", &[])?;
                session.query("CHECKPOINT", &[])?;
            }
        }
    }
    for load in ["256", "2048", "http", "256-json", "2048-json", "http-json"] {
        run.ratio(&format!("shared-{load}"), &format!("local-{load}"));
    }
    for load in ["256", "2048"] {
        run.ratio(&format!("database-{load}"), &format!("local-{load}"));
    }
    run.ratio("shared-1", "bare-commit");
    for (figure, seconds) in [("cold", 5.0), ("handover", 1.0), ("take-over", 8.0)] {
        run.verdict(figure, figure, Bound::AtMost(seconds));
    }
    Ok(())
}

/// Returns the kinds of bodies to measure, each with the suffix for its figures' names. Verdicts
/// use random bytes, which are the worse case.
fn kinds_of_bodies() -> [(&'static str, Bodies); 2] {
    [("", Bodies::random()), ("-json", Bodies::json())]
}

pub(super) fn own(copy: &Path, url: &str) -> anyhow::Result<EmbeddedStore> {
    let database = oncue_postgres::Postgres::new(url, LEASE)?;
    database.prepare()?;
    let (clock, random) = (Arc::new(SystemClock), Random::default());
    let member = Member::new(
        Arc::new(database),
        Identity::default(),
        LEASE,
        clock,
        &random,
    );
    let follower = Follower::open(copy, member, EmbeddedOptions::default())?;
    follower
        .run(&AtomicBool::new(false))?
        .context("it was not stopped")
}

/// Runs the workload of the `store` scenario on both stores, and measures PostgreSQL alone.
fn stores(run: &mut Run, home: &Path, url: &str) -> anyhow::Result<()> {
    let local = EmbeddedStore::open(&home.join("local"), EmbeddedOptions::default())?;
    for (name, store) in [("local", local), ("shared", own(&home.join("copy"), url)?)] {
        let queues = define_queues(&store)?;
        let [first, second] = queues.each_ref().map(Some);
        let life = [(None, first), (first, second), (second, None)];
        for load in LOADS {
            for (kind, bodies) in kinds_of_bodies() {
                let name = format!("{name}-{}{kind}", load.0);
                measure(run, &name, &store, &bodies, &life, load)?;
            }
        }
        store.close();
    }
    let mut session = oncue_postgres::Postgres::new(url, LEASE)?.session();
    let (commits, begun) = (LOADS[0].1, Instant::now());
    for _ in 0..commits {
        session.query(
            "INSERT INTO public.kept (body) VALUES ($1)",
            &[&vec![0_u8; 1024]],
        )?;
    }
    run.sample(
        "bare-commit",
        f64::from(commits) / begun.elapsed().as_secs_f64(),
        "units/s",
    );
    LOADS[1..]
        .iter()
        .try_for_each(|load| database_alone(run, &mut session, *load))
}

/// Measures PostgreSQL without a store, as an upper bound. The bodies of all units in flight are
/// inserted as one row, into a table like the log's.
fn database_alone(
    run: &mut Run,
    session: &mut Session,
    (in_flight, units): (usize, u32),
) -> anyhow::Result<()> {
    let mut random = fastrand::Rng::with_seed(1);
    // Two of the three units in a message's life cycle put a message.
    let batch: Vec<u8> = (0..in_flight * bodies::LENGTH * 2 / 3)
        .map(|_| random.u8(..))
        .collect();
    session.query("CREATE TABLE alone (LIKE log INCLUDING ALL)", &[])?;
    let (batches, begun) = (units / u32::try_from(in_flight)?, Instant::now());
    for number in 0..i64::from(batches) {
        let insert = "INSERT INTO alone VALUES ($1, 0, 0, 0, 0, $2)";
        session.query(insert, &[&number, &batch])?;
    }
    let rate = f64::from(batches) * in_flight as f64 / begun.elapsed().as_secs_f64();
    run.sample(&format!("database-{in_flight}"), rate, "units/s");
    session.query("DROP TABLE alone", &[])?;
    Ok(())
}

/// Measures how long a host with an empty directory takes to own a store of a million rows.
fn cold(run: &mut Run, home: &Path, url: &str) -> anyhow::Result<()> {
    let store = own(&home.join("warm"), url)?;
    let [queue, _] = define_queues(&store)?;
    measure(
        run,
        "fill",
        &store,
        &Bodies::random(),
        &[(None, Some(&queue))],
        (2048, COLD_MESSAGES),
    )?;
    store.close();
    let begun = Instant::now();
    let store = own(&home.join("cold"), url)?;
    run.sample("cold", begun.elapsed().as_secs_f64(), "s");
    let depths = store
        .recovered()
        .counts
        .into_iter()
        .map(|(_, counts)| counts.depth());
    anyhow::ensure!(
        depths.sum::<i64>() == i64::from(COLD_MESSAGES),
        "messages are missing"
    );
    store.close();
    Ok(())
}

fn define_queue(client: &mut Client) -> anyhow::Result<Value> {
    client.json(
        "PUT",
        "/v1/queues/kept",
        &json!({ "max-depth": 10_000_000 }),
    )
}

fn puts(run: &mut Run, home: &Path, url: &str) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    for (name, flags) in [("local-http", &[][..]), ("shared-http", &["--store", url])] {
        let host = Host::start_with(&home.join(name), flags)?;
        define_queue(&mut host.client()?)?;
        for (kind, bodies) in kinds_of_bodies() {
            let load = runtime.block_on(async {
                let mut callers = Vec::new();
                for number in 0..PRODUCERS {
                    let body = bodies.get(number);
                    callers.push(HttpPut::connect(host.address.parse()?, "kept", &body).await?);
                }
                closed(callers, Duration::from_secs(3)).await
            })?;
            run.sample(&format!("{name}{kind}"), load.rate(), "puts/s");
        }
        host.stop()?;
    }
    Ok(())
}

/// Measures the time until the next put succeeds, after a handover and after the owner is killed.
fn owners(run: &mut Run, home: &Path, url: &str) -> anyhow::Result<()> {
    child::drop_echo(&home.join("a"), 0)?;
    let first = Host::start_with(&home.join("a"), &["--store", url])?;
    let mut client = first.client()?;
    define_queue(&mut client)?;
    client.serves("echo")?;
    let second = Host::start_with(&home.join("b"), &["--store", url])?;
    let mut time = |name, change: Box<dyn FnOnce() -> anyhow::Result<()>>| {
        client.until(|client| {
            let view = client.json("GET", "/v1/hosts", &Value::Null)?;
            let mut hosts = view["hosts"].as_array().into_iter().flatten();
            Ok(hosts.any(|host| host["can-take-over"] == true))
        })?;
        let begun = Instant::now();
        change()?;
        client.send("POST", "/v1/queues/kept/messages", "text/plain", b"next")?;
        run.sample(name, begun.elapsed().as_secs_f64(), "s");
        anyhow::Ok(())
    };
    let mut operator = first.client()?;
    time(
        "handover",
        Box::new(move || operator.json("POST", "/v1/handover", &json!({})).map(drop)),
    )?;
    time("take-over", Box::new(move || second.kill()))?;
    first.stop()
}
