//! An owner and its workers. A future is polled only when it was woken, and time passes only when
//! nothing else can happen.

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use oncue_core::names::WorkerName;
use oncue_core::outcome::CallEnd;
use oncue_core::rollout::Side;
use oncue_core::time::Timestamp;
use oncue_manager::contract::link::{LinkError, Reply};
use oncue_manager::contract::port::PortError;
use oncue_manager::contract::probe::{Probe, SessionCall};
use oncue_manager::contract::random::Random;
use oncue_manager::contract::task::{CallReport, Delivered, TaskCost, TaskId};
use oncue_manager::contract::worker::{Offer, WorkerRights};
use oncue_manager::contract::worker_protocol::Entrance;
use oncue_manager::tasks::{Handler, TaskSession, drain, trigger_style};
use oncue_manager::worker::{OwnerLink, Worker};
use oncue_manager::{Clock, Handle, ManagerConfig, ManualClock};
use oncue_store::memory::MemoryStore;
use parking_lot::Mutex;

use crate::rig::{Rig, ScriptedHost};
use crate::values::{Pairs, plain, report, text};

/// The worker timeout.
pub(super) const TIMEOUT: u64 = 500;

/// Task ids begin at the clock's time in microseconds.
pub(super) const FIRST_TASK: TaskId = TaskId(1_000_000_001);

pub(super) const REMOTE: Pairs<'_> = &[("runs-on", "worker"), ("grants.put", "out")];

/// Has one value for all secrets.
struct Sesame;

impl Entrance for Sesame {
    fn joined(&self, _: &WorkerName) {}

    fn secret(&self, _: &WorkerName, _: &str) -> Result<String, String> {
        Ok("sesame-sesame".to_owned())
    }
}

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Script = Arc<dyn Fn(Call) -> Boxed<CallEnd> + Send + Sync>;

/// What a script is given.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) task: Arc<TaskSession>,
    /// None in trigger style.
    pub(super) message: Option<Arc<Delivered>>,
    pub(super) body: String,
    pub(super) side: Side,
    pub(super) machine: &'static str,
    clock: Arc<ManualClock>,
    log: Arc<Mutex<Vec<String>>>,
}

impl Call {
    pub(super) async fn takes(&self, millis: u64) {
        self.clock.sleep(Duration::from_millis(millis)).await;
    }

    pub(super) async fn put(&self, body: &str) {
        self.task
            .put_async(plain("out", body))
            .await
            .expect("a put");
    }

    /// An effect that nothing undoes.
    pub(super) fn log(&self, line: impl ToString) {
        self.log.lock().push(line.to_string());
    }
}

pub(super) async fn echo(call: Call) -> CallEnd {
    call.log(&call.body);
    call.put(&call.body).await;
    CallEnd::Ok
}

struct Guest(Script, Call);

impl Handler for Guest {
    async fn call(&mut self, message: &Arc<Delivered>) -> CallReport {
        let body = text(&self.1.task, message);
        let end = self.0(Call {
            message: Some(message.clone()),
            body,
            ..self.1.clone()
        })
        .await;
        CallReport {
            log_tail: "last words".to_owned(),
            ..report(end)
        }
    }

    fn choose(&mut self, side: Side) -> bool {
        self.1.side = side;
        side == Side::Current || self.1.task.next_version().is_some()
    }
}

async fn run_task(script: Script, call: Call) {
    let task = call.task.clone();
    if task.spec().component.style.works_the_queue() {
        tokio::select! {
            biased;
            () = task.stopped() => {}
            end = script(call) => trigger_style::end(&task, report(end)).await,
        }
    } else {
        drain::drain(&task, &mut Guest(script, call)).await;
    }
    task.finish(TaskCost {
        peak_memory: 77,
        ..TaskCost::default()
    });
}

/// The way from one worker to the owner.
pub(super) struct Wire {
    pub(super) owner: Handle,
    pub(super) rights: WorkerRights,
    pub(super) is_cut: bool,
    /// Loses one in so many requests and as many responses.
    pub(super) loses_one_in: Option<usize>,
    /// How much it carries each way, if that is limited.
    pub(super) bytes_per_milli: Option<usize>,
    /// Milliseconds each way.
    pub(super) delay: usize,
    pub(super) requests: Vec<Bytes>,
}

struct Link(Arc<Mutex<Wire>>, Arc<ManualClock>);

impl OwnerLink for Link {
    fn exchange(&self, request: Bytes) -> Reply<'_> {
        let mut wire = self.0.lock();
        wire.requests.push(request.clone());
        let fate = wire.loses_one_in.map(|period| wire.requests.len() % period);
        let (owner, rights) = (wire.owner.clone(), wire.rights.clone());
        let cross = move |is_lost: bool| async move {
            let is_cut = self.0.lock().is_cut;
            match (is_cut, is_lost) {
                (true, _) => pending().await,
                (_, true) => Err(LinkError::Unanswered("lost".to_owned())),
                _ => Ok(()),
            }
        };
        let (speed, delay) = (wire.bytes_per_milli.unwrap_or(usize::MAX), wire.delay);
        let time = move |bytes: usize| Duration::from_millis((delay + bytes / speed) as u64);
        let carry = move |bytes| self.1.sleep(time(bytes));
        Box::pin(async move {
            carry(request.len()).await;
            cross(fate == Some(3)).await?;
            let response = owner
                .workers()
                .exchange(Some(Arc::new(Sesame)), rights, request)
                .await;
            carry(response.as_ref().map_or(0, Bytes::len)).await;
            cross(fate == Some(1)).await?;
            response.map_err(|error| LinkError::Refused {
                code: error.code.as_str().to_owned(),
                message: error.message,
            })
        })
    }
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

pub(super) struct World {
    pub(super) rig: Rig,
    /// Workers fail to start their tasks.
    pub(super) refuses_starts: bool,
    script: Script,
    log: Arc<Mutex<Vec<String>>>,
    hosts: Vec<(&'static str, Arc<ScriptedHost>)>,
    futures: Vec<(&'static str, Arc<Woken>, Boxed<()>)>,
}

/// A bug of the owner's: it panics when the state key `panic` is read.
struct Bug;

impl Probe for Bug {
    fn before(&self, call: SessionCall<'_>) -> Result<(), PortError> {
        assert_ne!(call, SessionCall::StateRead("panic"));
        Ok(())
    }
}

fn config() -> ManagerConfig {
    ManagerConfig {
        worker_timeout: TIMEOUT,
        probe: Some(Arc::new(Bug)),
        ..ManagerConfig::default()
    }
}

pub(super) fn offer(name: &str) -> Offer {
    let mut offer = Offer::new(WorkerName::new(name).expect("a name"), config().capacity, 2);
    offer.components = ["p-1", "p-2"]
        .map(|digest| (digest.to_owned(), Ok(())))
        .into();
    offer
}

impl World {
    /// An owner with the queue `out`.
    pub(super) fn new<F>(script: fn(Call) -> F) -> Self
    where
        F: Future<Output = CallEnd> + Send + 'static,
    {
        let store = Arc::new(MemoryStore::new(1, 1 << 30));
        let clock = Arc::new(ManualClock::new(Timestamp(1_000_000)));
        let mut world = Self {
            rig: Rig::over(config(), store.clone(), store, clock),
            refuses_starts: false,
            script: Arc::new(move |call| Box::pin(script(call))),
            log: Arc::default(),
            hosts: Vec::new(),
            futures: Vec::new(),
        };
        world.rig.define("out", &[]);
        world.start_owner();
        world
    }

    fn start_owner(&mut self) {
        let handle = self.rig.handle.clone();
        self.spawn("host", async move { handle.workers().serve().await });
        self.hosts.push(("host", self.rig.tasks.clone()));
    }

    pub(super) fn restart_owner(mut self) -> Self {
        self.kill("host");
        self.rig = self.rig.reopen(config(), Vec::new());
        self.start_owner();
        self
    }

    /// Has workers serve the queue `in`.
    pub(super) fn serve(&mut self, process: Pairs<'_>, queue: Pairs<'_>) {
        self.rig
            .plugin("p", &[REMOTE, process].concat(), &[("in", queue)]);
    }

    /// Starts a machine. What follows a slash is not part of its worker's name.
    pub(super) fn worker(&mut self, machine: &'static str) -> (Worker, Arc<Mutex<Wire>>) {
        let wire = Arc::new(Mutex::new(Wire {
            owner: self.rig.handle.clone(),
            rights: WorkerRights::all("tester"),
            is_cut: false,
            loses_one_in: None,
            bytes_per_milli: None,
            delay: 0,
            requests: Vec::new(),
        }));
        let (host, link) = (
            Arc::new(ScriptedHost::default()),
            Arc::new(Link(wire.clone(), self.rig.clock.clone())),
        );
        let offer = offer(machine.split('/').next().unwrap_or(machine));
        let random = Random::new(Some(self.hosts.len() as u64));
        let worker = Worker::new(offer, host.clone(), link, self.rig.clock.clone(), random);
        self.hosts.push((machine, host));
        let running = worker.clone();
        self.spawn(machine, async move { running.run().await });
        (worker, wire)
    }

    pub(super) fn kill(&mut self, machine: &str) {
        self.futures.retain(|(on, ..)| *on != machine);
    }

    pub(super) fn spawn(
        &mut self,
        machine: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        self.futures
            .push((machine, Arc::new(Woken(true.into())), Box::pin(future)));
    }

    /// Puts so many numbers to `in`; answers them.
    pub(super) fn put_numbers(&mut self, count: usize) -> Vec<String> {
        let bodies: Vec<_> = (0..count).map(|number| number.to_string()).collect();
        self.rig
            .put_all(bodies.iter().map(|body| plain("in", body)).collect())
            .expect("puts");
        bodies
    }

    pub(super) fn log(&self) -> Vec<String> {
        self.log.lock().clone()
    }

    fn start_tasks(&mut self) {
        for (machine, host) in self.hosts.clone() {
            for task in host.started.lock().drain(..) {
                if self.refuses_starts {
                    task.fail_start("no secret".to_owned());
                    continue;
                }
                let (clock, log) = (self.rig.clock.clone(), self.log.clone());
                let (body, side) = (String::new(), Side::Current);
                let call = Call {
                    task,
                    message: None,
                    body,
                    side,
                    machine,
                    clock,
                    log,
                };
                self.spawn(machine, run_task(self.script.clone(), call));
            }
        }
    }

    /// Does all that can be done at this moment.
    pub(super) fn settle(&mut self) {
        for _ in 0..100_000 {
            self.rig.settle();
            self.start_tasks();
            let mut has_moved = false;
            self.futures.retain_mut(|(_, woken, future)| {
                let is_woken = woken.0.swap(false, Ordering::SeqCst);
                has_moved |= is_woken;
                let waker = Waker::from(woken.clone());
                !is_woken
                    || future
                        .as_mut()
                        .poll(&mut Context::from_waker(&waker))
                        .is_pending()
            });
            if !has_moved {
                return;
            }
        }
        panic!("it does not come to rest");
    }

    pub(super) fn pass(&mut self, millis: u64) {
        self.settle();
        for _ in 0..millis.div_ceil(2) {
            self.rig.clock.advance(2);
            self.settle();
        }
    }

    #[track_caller]
    pub(super) fn until(&mut self, is_so: impl Fn(&mut Self) -> bool) {
        for _ in 0..2_000 {
            self.pass(10);
            if is_so(self) {
                return;
            }
        }
        panic!("it does not happen: {:?}", self.rig.records().first());
    }

    /// Runs until `in` is empty and the tasks have ended; answers the bodies of `out`.
    #[track_caller]
    pub(super) fn finish(&mut self) -> Vec<String> {
        self.until(|world| world.rig.depth("in") == 0);
        self.pass(200);
        self.rig.assert_ledger_empty();
        self.rig.bodies("out")
    }
}
