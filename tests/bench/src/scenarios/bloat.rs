//! Runs the heaviest load of the `shared` scenario for a long time, and compares the size of the
//! log's tables with the live data in them.
//!
//! The store runs in this process, which loads it harder than HTTP clients can. The scenario
//! therefore runs the host's vacuum itself, at the host's interval.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oncue_postgres::{Session, Vacuum};
use oncue_store::Store;
use oncue_store::cluster::LEASE;

use super::Scenario;
use super::shared::own;
use super::store::{define_queues, measure};
use crate::bodies::Bodies;
use crate::host;
use crate::peers::Postgres;
use crate::run::{Bound, Run};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "bloat",
    what: "the size of the shared log's tables during ten minutes of full load",
    run,
};

/// The units in flight, and the units in one pass. A pass leaves no message behind, because it
/// consists of whole life cycles of three units.
const PASS: (usize, u32) = (2048, 2048 * 3 * 20);

/// The interval at which the sizes are read.
const POLL: Duration = Duration::from_secs(5);

/// The host's maximum pause between vacuums, and its back-off factor after one that left bloat.
const VACUUM_PAUSE: Duration = Duration::from_secs(5);
const VACUUM_BACK_OFF: u32 = 4;

/// The size at which the run fails instead of filling the disk, in megabytes.
const MAX_TABLES: f64 = 16_000.0;

/// The query for the bytes of the tables, of their live rows, and of all log entries ever written.
const SIZES: &str = "SELECT pg_total_relation_size('log') + pg_total_relation_size('base_parts'),
    (SELECT coalesce(sum(octet_length(batch)), 0) FROM log)
        + (SELECT coalesce(sum(octet_length(batch)), 0) FROM base_parts),
    (SELECT coalesce(max(start), 0) FROM log)";

fn run(run: &mut Run) -> anyhow::Result<()> {
    let seconds: u64 = match std::env::var("ONCUE_BENCH_SECONDS") {
        Ok(text) => text.parse().context("ONCUE_BENCH_SECONDS takes a number")?,
        Err(_) => run.size(600, 30),
    };
    let runtime = tokio::runtime::Runtime::new()?;
    let directory = host::directory()?;
    let home = directory.path().canonicalize()?;
    let Some((_, server)) = runtime.block_on(Postgres::start(&home.join("postgres")))? else {
        let text = "PostgreSQL is not installed: run tests/bench/install-peers";
        run.note("left-out", text);
        return Ok(());
    };
    let store = own(&home.join("copy"), &server.url)?;
    let database = oncue_postgres::Postgres::new(&server.url, LEASE)?;
    let mut session = oncue_postgres::Postgres::new(&server.url, LEASE * 10)?.session();
    let stop = AtomicBool::new(false);
    let rate = std::thread::scope(|scope| {
        scope.spawn(|| vacuum(&database, &stop));
        let loading = scope.spawn(|| {
            let rate = load(&store, &stop);
            stop.store(true, Ordering::Relaxed);
            rate
        });
        let watched = watch(run, &mut session, Duration::from_secs(seconds), &stop);
        stop.store(true, Ordering::Relaxed);
        let rate = loading.join();
        watched?;
        rate.map_err(|_panic| anyhow::anyhow!("the load panicked"))?
    })?;
    store.close();
    run.sample("load", rate, "units/s");
    run.ratio("tables", "live");
    run.ratio("tables", "written");
    run.ratio("tables", "tables-halfway");
    run.verdict("growth", "tables/tables-halfway", Bound::AtMost(1.25));
    Ok(())
}

/// Loads the store until `stop` is set, and returns the units per second.
fn load(store: &dyn Store, stop: &AtomicBool) -> anyhow::Result<f64> {
    let queues = define_queues(store)?;
    let [first, second] = queues.each_ref().map(Some);
    let life = [(None, first), (first, second), (second, None)];
    // A warm-up round discards the figures of the individual passes.
    let mut discarded = Run::default();
    discarded.begin_round(0);
    let (bodies, begun, mut units) = (Bodies::random(), Instant::now(), 0.0);
    while !stop.load(Ordering::Relaxed) {
        measure(&mut discarded, "pass", store, &bodies, &life, PASS)?;
        units += f64::from(PASS.1);
    }
    Ok(units / begun.elapsed().as_secs_f64())
}

/// Vacuums as the owner of a store does, and prints the causes of the alarms that it would raise.
fn vacuum(database: &oncue_postgres::Postgres, stop: &AtomicBool) {
    let mut vacuum = Vacuum::new(database);
    while !stop.load(Ordering::Relaxed) {
        let (begun, mut pause) = (Instant::now(), LEASE.min(VACUUM_PAUSE));
        match vacuum.run() {
            Ok(None) => {}
            Ok(Some(bloat)) => {
                pause = pause.max(begun.elapsed() * VACUUM_BACK_OFF);
                println!("note bloat.alarm {bloat}");
            }
            Err(error) => println!("note bloat.vacuum-failed {error}"),
        }
        std::thread::sleep(pause);
    }
}

/// Reports the sizes at intervals, and then records their peaks.
fn watch(
    run: &mut Run,
    session: &mut Session,
    time: Duration,
    stop: &AtomicBool,
) -> anyhow::Result<()> {
    let (begun, mut peaks, mut halfway) = (Instant::now(), [0.0_f64; 3], 0.0);
    while begun.elapsed() < time && !stop.load(Ordering::Relaxed) {
        let is_first_half = begun.elapsed() < time / 2;
        std::thread::sleep(POLL);
        let row = session.query(SIZES, &[])?.pop().context("no sizes")?;
        let sizes = [0_usize, 1, 2].map(|column| row.get::<_, i64>(column) as f64 / 1e6);
        let [tables, live, written] = sizes;
        let text = format!("tables {tables:.0} MB, live {live:.0} MB, written {written:.0} MB");
        run.note(&format!("at-{:04}s", begun.elapsed().as_secs()), &text);
        anyhow::ensure!(tables < MAX_TABLES, "the tables keep growing: {text}");
        for (peak, size) in peaks.iter_mut().zip(sizes) {
            *peak = peak.max(size);
        }
        if is_first_half {
            halfway = peaks[0];
        }
    }
    for (name, peak) in ["tables", "live", "written"].into_iter().zip(peaks) {
        run.sample(name, peak, "MB");
    }
    run.sample("tables-halfway", halfway, "MB");
    Ok(())
}
