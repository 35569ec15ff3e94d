//! Counts what each of many managers holds, sends and asks: `host/docs/design/scale.md`.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::definition::ChannelAttributes;
use oncue_core::names::QueueName;
use oncue_core::outcome::CallEnd;
use oncue_core::time::Millis;
use oncue_manager::contract::definition_set::{DefinitionSet, MAX_DEFINITIONS};
use oncue_manager::contract::port::{PutOptions, PutRequest};
use oncue_manager::contract::task::{CallReport, Delivered, TaskCost};
use oncue_manager::tasks::{Handler, TaskSession, drain};
use oncue_manager::{ManagerConfig, ManualClock};
use oncue_store::Store;
use oncue_store::embedded::EmbeddedOptions;

use crate::Plan;
use crate::fleet::{Fleet, Site, Task, Workload};
use crate::host::patch;
use crate::machine::START;
use crate::plan::{Address, Layout, Setup};
use crate::spread::definitions::{define_channels, load_plugin};
use crate::spread::guest::report;

/// Within which managers compare their homes after a change.
const COMPARING: Millis = 12_000;
const SECONDS: u64 = 2;
/// Puts a second at each manager, each to any of the queues.
pub const RATE: u64 = 100;
const BODY: [u8; 256] = [b'.'; 256];

/// What one manager has done in some time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// To other managers.
    pub requests: u64,
    /// From its workers.
    pub exchanges: u64,
    /// Of requests and answers, without HTTP and TLS.
    pub bytes: u64,
    pub syncs: u64,
    /// How often it asked a trigger rule.
    pub asked: u64,
    pub handled: u64,
}

/// The counts of each manager.
#[derive(Debug)]
pub struct Scale {
    /// Bytes of rows, once the queues are defined.
    pub stored: Vec<u64>,
    /// The time after that, in which homes are compared once.
    pub comparing: Vec<Counts>,
    /// Two seconds without a put.
    pub idle: Vec<Counts>,
    /// Two seconds of puts at [`RATE`], and the handling of them.
    pub loaded: Vec<Counts>,
}

/// Calls by manager.
struct Handled(Vec<AtomicU64>);

struct Counter<'a>(&'a AtomicU64);

impl Handler for Counter<'_> {
    async fn call(&mut self, _: &Arc<Delivered>) -> CallReport {
        self.0.fetch_add(1, Ordering::Relaxed);
        report(CallEnd::Ok)
    }
}

impl Workload for Handled {
    fn task(self: Arc<Self>, site: Site, session: Arc<TaskSession>) -> Task {
        Box::pin(async move {
            drain::drain(
                &session,
                &mut Counter(&self.0[site.layout.owner(site.address)]),
            )
            .await;
            session.finish(TaskCost::default());
        })
    }
}

struct Bench {
    fleet: Fleet,
    layout: Layout,
    setup: Setup,
    queues: usize,
    handled: Arc<Handled>,
}

fn queue(number: usize) -> QueueName {
    QueueName::new(&format!("accounts.{number:07}")).expect("a queue's name")
}

/// Defines all queues at each manager, with their homes dealt out, and counts without faults.
///
/// # Errors
/// A manager has refused its definitions.
pub fn count(managers: usize, workers: usize, queues: usize) -> Result<Scale, Box<dyn Error>> {
    let mut bench = Bench::new(managers, workers, queues);
    bench
        .layout
        .machines()
        .try_for_each(|at| bench.fleet.start(at))?;
    let stored = (0..managers)
        .map(|at| bench.define(at))
        .collect::<Result<_, _>>()?;
    bench.pass(1);
    let scale = Scale {
        stored,
        comparing: bench.measure(|bench| bench.pass(COMPARING)),
        idle: bench.measure(|bench| bench.pass(SECONDS * 1_000)),
        loaded: bench.measure(Bench::load),
    };
    bench.fleet.kill_all();
    Ok(scale)
}

impl Bench {
    fn new(managers: usize, workers: usize, queues: usize) -> Self {
        let (config, store) = (ManagerConfig::default(), EmbeddedOptions::default());
        let layout = Layout {
            shared_stores: 0,
            managers,
            workers,
            worker_timeout: config.worker_timeout,
            spares_hosts: true,
            prefetch: 256,
            channel_batch: ChannelAttributes::default().batch,
        };
        let setup = Setup {
            slots: config.capacity.slots,
            sweep_period: config.sweep_period,
            window_rows: store.window_rows,
            layer_bytes: store.layer_bytes,
            batch: 1,
            ..Plan::new(0, None).setup
        };
        let handled = Arc::new(Handled((0..managers).map(|_| 0.into()).collect()));
        let fleet = Fleet::new(
            layout,
            (setup, 0),
            ManualClock::new(START).into(),
            handled.clone(),
        );
        Self {
            fleet,
            layout,
            setup,
            queues,
            handled,
        }
    }

    /// Answers the bytes that the store then holds.
    fn define(&mut self, at: Address) -> Result<u64, Box<dyn Error>> {
        let (layout, manager) = (self.layout, self.fleet.manager(at));
        manager.ask(async |it| load_plugin(it, (layout, self.setup), ("a", at), 0).await)?;
        manager.ask(async |it| define_channels(it, layout, at).await)?;
        let at_home = |home| patch(&format!("process=a home={}", layout.name(home)));
        let patches: Vec<_> = layout.managers().map(at_home).collect();
        let mut all = (0..self.queues)
            .map(queue)
            .zip(patches.into_iter().cycle())
            .peekable();
        while all.peek().is_some() {
            let queues = all.by_ref().take(MAX_DEFINITIONS).collect();
            let set = DefinitionSet {
                queues,
                ..DefinitionSet::default()
            };
            let changes = manager.ask(async |it| it.look_at_definitions(set.clone()).await)?;
            manager.ask(async |it| it.apply_definitions(set, changes).await)?;
        }
        manager.store().flush_all()?;
        Ok(self.fleet.nodes[at].machine.table_bytes())
    }

    fn pass(&mut self, millis: Millis) {
        let end = self.fleet.now() + millis;
        while self.fleet.now() < end {
            while self.fleet.make_a_move().is_some() {}
            self.fleet.advance_towards(end);
        }
    }

    fn load(&mut self) {
        for _ in 0..SECONDS * RATE {
            for at in self.layout.managers() {
                let queue = queue(self.fleet.chance.usize(..self.queues));
                let put = PutRequest {
                    queue,
                    body: BODY.to_vec().into(),
                    options: PutOptions::default(),
                };
                self.fleet.manager(at).spawn(|handle| async move {
                    handle
                        .put(vec![put], None)
                        .await
                        .expect("a sound manager takes a put");
                });
            }
            self.pass(1_000 / RATE);
        }
    }

    fn totals(&mut self, at: Address) -> Counts {
        let (layout, traffic) = (self.layout, self.fleet.network.lock().traffic.clone());
        let own = traffic.get(&at).copied().unwrap_or_default();
        let workers = traffic
            .iter()
            .filter(|(from, _)| **from != at && layout.owner(**from) == at);
        let manager = self.fleet.manager(at);
        Counts {
            requests: own.requests,
            exchanges: workers.map(|(_, sent)| sent.requests).sum(),
            bytes: own.bytes,
            syncs: manager.store().status().syncs,
            asked: manager.main_loop.asked(),
            handled: self.handled.0[at].load(Ordering::Relaxed),
        }
    }

    fn measure(&mut self, work: impl FnOnce(&mut Self)) -> Vec<Counts> {
        let before: Vec<_> = self.layout.managers().map(|at| self.totals(at)).collect();
        work(self);
        before
            .iter()
            .enumerate()
            .map(|(at, before)| self.totals(at).since(before))
            .collect()
    }
}

impl Counts {
    fn since(&self, before: &Self) -> Self {
        Self {
            requests: self.requests - before.requests,
            exchanges: self.exchanges - before.exchanges,
            bytes: self.bytes - before.bytes,
            syncs: self.syncs - before.syncs,
            asked: self.asked - before.asked,
            handled: self.handled - before.handled,
        }
    }
}

type Row = (&'static str, fn(&Counts) -> u64);

const ROWS: [Row; 6] = [
    ("requests to managers", |it| it.requests),
    ("requests of workers", |it| it.exchanges),
    ("bytes sent", |it| it.bytes),
    ("syncs", |it| it.syncs),
    ("trigger rules asked", |it| it.asked),
    ("messages handled", |it| it.handled),
];

impl fmt::Display for Scale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let managers = self.stored.len() as u64;
        writeln!(
            f,
            "a manager, on average, stores {} bytes",
            self.stored.iter().sum::<u64>() / managers
        )?;
        let (first, load) = (
            format!("first {} s", COMPARING / 1_000),
            format!("{RATE} puts/s"),
        );
        write!(f, "{:<22}{first:>14}{:>14}{load:>14}", "", "idle, per s")?;
        for (what, count) in ROWS {
            write!(f, "\n{what:<22}")?;
            for (all, seconds) in [
                (&self.comparing, 1),
                (&self.idle, SECONDS),
                (&self.loaded, SECONDS),
            ] {
                let sum: u64 = all.iter().map(count).sum();
                write!(f, "{:>14.1}", sum as f64 / (managers * seconds) as f64)?;
            }
        }
        Ok(())
    }
}
