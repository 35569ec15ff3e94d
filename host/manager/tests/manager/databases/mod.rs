//! Handlers with SQL, on the simulated database.

mod admission;
mod at_least_once;
mod discards;
mod doubts;
mod interruptions;
mod operator;
mod reapplied_puts;
mod redrives;
mod replays;
mod restored_schedules;
mod restores;
mod units;

use std::sync::Arc;

use oncue_core::definition::DatabasePatch;
use oncue_core::names::DatabaseName;
use oncue_core::outcome::CallEnd;
use oncue_core::sql::{SqlAction, SqlRequest, SqlResult};
use oncue_core::time::Timestamp;
use oncue_manager::contract::database::simulated::SimulatedDatabase;
use oncue_manager::contract::port::{GetOptions, Got, PortError};
use oncue_manager::contract::task::{CallReport, Delivered, TaskCost};
use oncue_manager::queues::databases::intent;
use oncue_manager::tasks::{Handler, TaskSession, drain};
use oncue_manager::{ManagerConfig, ManualClock};
use oncue_store::Store;
use oncue_store::faulty::Faulty;
use oncue_store::memory::MemoryStore;

use crate::rig::Rig;
use crate::values::{Pairs, at_once, owned, plain, report, retry, text, trapped};

pub(crate) use admission::held;

const DEAD: &str = "oncue.dead-letter";
const LEDGER: Pairs<'static> = &[
    ("url", "postgres://simulated.invalid/ledger"),
    ("processes", "*"),
];
pub(crate) const GRANTS: Pairs<'static> = &[("grants.put", "out"), ("grants.database", "ledger")];

/// A manager with the database `ledger`, and the queue `out`.
struct Bank {
    rig: Rig,
    database: SimulatedDatabase,
    store: Arc<Faulty>,
}

pub(crate) fn ledger() -> DatabaseName {
    "ledger".parse().unwrap()
}

fn config(database: &SimulatedDatabase) -> ManagerConfig {
    ManagerConfig {
        databases: Some(Arc::new(database.clone())),
        ..ManagerConfig::default()
    }
}

fn request(action: SqlAction) -> SqlRequest {
    let database = None;
    SqlRequest { database, action }
}

pub(crate) async fn query(session: &TaskSession, statement: &str) -> Result<SqlResult, PortError> {
    let action = match statement {
        "begin" => SqlAction::Begin,
        "rollback" => SqlAction::Rollback,
        _ => SqlAction::Query {
            statement: statement.to_owned(),
            parameters: Vec::new(),
        },
    };
    session.sql(request(action)).await
}

/// Inserts the first part of a message's body and puts it to `out`. The other parts, after
/// semicolons, are further statements whose errors it ignores, `retry`, or `get`, which must find
/// a message on the queue `side`.
struct Teller(Arc<TaskSession>);

impl Teller {
    async fn book(&self, body: &str) -> Result<CallEnd, PortError> {
        let (session, mut parts) = (&self.0, body.split(';'));
        let payment = parts.next().unwrap();
        query(session, &format!("insert {payment}")).await?.unwrap();
        session.put(plain("out", payment))?;
        for part in parts {
            if part == "retry" {
                return Ok(retry());
            }
            if part == "get" {
                let options = GetOptions {
                    queue: Some("side".parse().unwrap()),
                    ..GetOptions::default()
                };
                assert!(matches!(session.get(options).await?, Got::Message(_)));
                continue;
            }
            let _ = query(session, part).await?;
        }
        Ok(CallEnd::Ok)
    }
}

impl Handler for Teller {
    async fn call(&mut self, message: &Arc<Delivered>) -> CallReport {
        report(match self.book(&text(&self.0, message)).await {
            Ok(end) => end,
            Err(PortError::Cut(_) | PortError::OutputLimit(_)) => trapped(),
            Err(error) => CallEnd::HostFailed(error.to_string()),
        })
    }
}

impl Bank {
    fn new() -> Self {
        let memory = Arc::new(MemoryStore::new(1, 1 << 30));
        let clock = Arc::new(ManualClock::with_real_timers(Timestamp(1_000_000)));
        let database = SimulatedDatabase::default();
        let mut bank = Self::over(config(&database), database, memory, clock);
        bank.define(LEDGER);
        bank.rig.define("out", &[]);
        bank
    }

    fn over(
        config: ManagerConfig,
        database: SimulatedDatabase,
        memory: Arc<MemoryStore>,
        clock: Arc<ManualClock>,
    ) -> Self {
        let store = Arc::new(Faulty::new(memory.clone()));
        Self {
            rig: Rig::over(config, store.clone(), memory, clock),
            database,
            store,
        }
    }

    /// Returns a bank whose queue `in` is served by a [`Teller`].
    fn serving(process: Pairs<'_>, queue: Pairs<'_>) -> Self {
        let mut bank = Self::new();
        bank.serve(process, queue);
        bank
    }

    /// Returns a bank whose teller may get from `side`, which has `count` messages.
    fn with_side(process: Pairs<'_>, count: usize) -> Self {
        let process = [process, &[("grants.get", "side")]].concat();
        let mut bank = Self::serving(&process, &[("backout-threshold", "1")]);
        bank.rig.define("side", &[("trigger", "none")]);
        bank.rig.put_all(vec![plain("side", "x"); count]).unwrap();
        bank
    }

    fn serve(&mut self, process: Pairs<'_>, queue: Pairs<'_>) {
        let process = [GRANTS, process].concat();
        self.rig.plugin("teller", &process, &[("in", queue)]);
    }

    fn define(&mut self, attributes: Pairs<'_>) {
        let patch = DatabasePatch::parse_flags(&owned(attributes)).unwrap();
        let handle = self.rig.handle.clone();
        let defined = self.rig.ask(handle.databases().define(ledger(), patch));
        defined.unwrap();
    }

    fn put(&mut self, bodies: &[&str]) {
        let puts = bodies.iter().map(|body| plain("in", body)).collect();
        self.rig.put_all(puts).unwrap();
    }

    /// Runs the oldest started task, and lets the scheduler react to its end.
    fn run(&mut self) {
        let session = self.rig.next_task();
        self.run_alone(&session);
        self.rig.settle();
    }

    /// Runs a task to its end while the scheduler stands still.
    fn run_alone(&mut self, session: &Arc<TaskSession>) {
        let mut teller = Teller(Arc::clone(session));
        at_once(drain::drain(session, &mut teller));
        session.finish(TaskCost::default());
    }

    /// Runs the oldest started task until it waits, and kills the host there. The database is down
    /// when the next host starts, and no plugin is loaded.
    fn crash_in_task(mut self) -> Self {
        let session = self.rig.next_task();
        let mut teller = Teller(Arc::clone(&session));
        let mut running = Box::pin(drain::drain(&session, &mut teller));
        assert!(self.rig.poll(&mut running).is_none(), "the task has ended");
        std::mem::forget(running);
        self.database.set_down(true);
        let config = ManagerConfig {
            left_in_flight: Some(self.rig.manager.in_flight()),
            ..config(&self.database)
        };
        let memory = Arc::new(self.rig.memory.restarted(true));
        let clock = Arc::clone(&self.rig.clock);
        std::mem::forget((session, self.rig.manager));
        Self::over(config, self.database, memory, clock)
    }

    /// Lets time pass in steps of a second, running every task that starts.
    fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.rig.advance(1_000);
            while self.rig.waiting() > 0 {
                self.run();
            }
        }
    }

    fn in_doubt(&mut self) -> u64 {
        let handle = self.rig.handle.clone();
        let view = self.rig.ask(handle.databases().get(ledger()));
        view.unwrap().in_doubt
    }

    /// Asserts that exactly these payments were booked and announced, and that nothing is pending.
    #[track_caller]
    fn assert_booked(&mut self, payments: &[&str]) {
        assert_eq!(self.database.table(), payments, "booked");
        assert_eq!(self.rig.bodies("out"), payments, "announced");
        self.assert_at_rest();
    }

    #[track_caller]
    fn assert_at_rest(&mut self) {
        let intents = self.store.state_keys(intent::NAMESPACE, None, 10).unwrap();
        assert_eq!(intents, [""; 0], "intents");
        assert_eq!(self.database.open_transactions(), 0, "open transactions");
        assert_eq!(self.in_doubt(), 0, "in doubt");
    }

    /// Returns the reason and the detail of the only dead letter.
    #[track_caller]
    fn dead_letter(&self) -> (&'static str, String) {
        let letters = self.rig.browse(DEAD);
        assert_eq!(letters.len(), 1, "dead letters");
        let record = letters[0].message.dead_letter.as_ref().unwrap();
        (record.reason.words().0, record.detail.clone())
    }
}
