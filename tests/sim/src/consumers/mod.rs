//! Carries out a plan in which clients subscribe to the queues of one manager and settle jobs.

mod client;
mod ledger;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use oncue_core::declared::{ArgumentValue, Declaration};
use oncue_core::time::Millis;
use oncue_manager::contract::declared::{Connection, NewQueue, Quota};
use oncue_manager::contract::port::{PutOptions, PutRequest};
use oncue_manager::tasks::TaskSession;
use oncue_manager::{ApiError, Handle, ManualClock};
use oncue_store::{MessageState, StopReason, Store};
use parking_lot::Mutex;

use self::client::Client;
use self::ledger::{Census, Judged, Ledger};
use crate::auditor::{Auditor, Promise, SharedAuditor};
use crate::fleet::{Fleet, Site, Task, Workload};
use crate::host::patch;
use crate::machine::START;
use crate::plan::{
    Action, CLIENTS, CONSUMED, DEAD_LETTERS, DEFINED, Deed, End, GUARD_INTERVAL, Layout, OUT,
    Occurrence, Plan, QUORUM, Queue, Step, label_of, name,
};
use crate::run::{Checked, Scene};

/// The number of moves without time passing that counts as spinning.
const MAX_MOVES: usize = 50_000;

/// The longest time without deliveries after a refused settlement: a backoff and two sweeps.
const MAX_BACKOFF: Millis = 3_000;

/// The longest time until a flush that a full disk has refused is submitted again.
const MAX_RETRY: Millis = 500;

/// What the scene shares with its clients.
struct Shared {
    ledger: Mutex<Ledger>,
    journal: SharedAuditor,
}

impl Shared {
    fn reach(&self, situation: &'static str) {
        self.journal.lock().reach(situation);
    }
}

impl Workload for Shared {
    fn task(self: Arc<Self>, _: Site, _: Arc<TaskSession>) -> Task {
        unreachable!("no queue has a handler")
    }
}

pub(crate) struct Consumers {
    fleet: Fleet,
    shared: Arc<Shared>,
    clients: Vec<Client>,
    paused: BTreeSet<Queue>,
    /// When the disk's current fault ends.
    mended_at: Option<Millis>,
    /// Until when deliveries may be suspended because a full disk has refused a settlement.
    backoff_ends: Millis,
    /// Until when a flush that a full disk has refused may wait for its retry.
    retries_end: Millis,
}

impl Scene for Consumers {
    fn auditor(&self) -> &SharedAuditor {
        &self.shared.journal
    }

    fn play(&mut self, plan: &Plan) -> Checked {
        self.start()?;
        let manager = self.fleet.manager(0);
        let defined = manager.ask(async |handle| define(handle).await);
        self.expect(defined)?;
        plan.steps.iter().try_for_each(|step| self.step(step))?;
        self.finish()
    }

    fn clear_away(&mut self) {
        self.fleet.kill_all();
        self.clients.clear();
    }
}

impl Consumers {
    pub(crate) fn new(plan: &Plan, layout: Layout, is_traced: bool) -> Self {
        let (setup, time) = (plan.setup, Arc::new(ManualClock::new(START)));
        let shared = Arc::new(Shared {
            ledger: Mutex::default(),
            journal: SharedAuditor::new(Auditor::new(setup, time.clone(), is_traced).into()),
        });
        Self {
            fleet: Fleet::new(layout, (setup, plan.seed), time, shared.clone()),
            shared,
            clients: Vec::new(),
            paused: BTreeSet::new(),
            mended_at: None,
            backoff_ends: 0,
            retries_end: 0,
        }
    }

    fn judge<T>(&self, judged: Result<T, (Promise, String)>) -> Checked<T> {
        judged.map_err(|(promise, detail)| self.shared.journal.lock().fail(promise, detail))
    }

    /// Returns the result of an operation that must succeed on a sound machine.
    fn expect<T>(&self, result: Result<T, impl Display>) -> Checked<T> {
        self.judge(result.map_err(|error| (Promise::StaysUp, error.to_string())))
    }

    fn step(&mut self, step: &Step) -> Checked {
        let Action::Consumers(occurrence) = &step.action else {
            unreachable!("a plan for consumers has steps of its own");
        };
        (self.shared.journal.lock()).note(format_args!("step {}: {occurrence:?}", step.number));
        self.fleet.chance.seed(step.chance);
        let is_sound = self.mended_at.is_none();
        match *occurrence {
            Occurrence::Put {
                queue,
                ref jobs,
                is_group,
            } => self.put(queue, jobs.clone(), is_group),
            Occurrence::Client(number, deed) => self.act(number, deed)?,
            Occurrence::Pass(millis) => self.pass(millis)?,
            Occurrence::Restart(end) => self.restart(end)?,
            _ if !is_sound => {}
            Occurrence::Pause(queue, is_paused) => self.pause(queue, is_paused)?,
            Occurrence::DiskStalls(lasts) => {
                self.fleet.manager(0).is_stalled = true;
                self.mended_at = Some(self.fleet.now() + lasts);
            }
            Occurrence::DiskIsFull(lasts) => {
                let is_abrupt = self.fleet.chance.bool();
                self.fleet.nodes[0].machine.fill_disk(is_abrupt);
                self.fleet.manager(0).guard_disk();
                self.mended_at = Some(self.fleet.now() + lasts);
            }
        }
        (0..step.moves).try_for_each(|_| self.make_a_move().map(drop))
    }

    fn start(&mut self) -> Checked {
        if self.fleet.nodes[0].change_host() {
            self.shared.reach("failover");
        }
        self.fleet.nodes[0].machine.heal();
        let started = self.fleet.start(0);
        self.expect(started)?;
        let manager = self.fleet.manager(0);
        let connect = |number| Client::connect(number, manager, &self.shared);
        self.clients = (0..CLIENTS).map(connect).collect();
        Ok(())
    }

    fn restart(&mut self, end: End) -> Checked {
        let node = &mut self.fleet.nodes[0];
        if let Some(store) = &mut node.shared_store {
            store.is_failover_due = true;
        }
        node.end(end);
        self.clients.clear();
        (self.mended_at, self.backoff_ends, self.retries_end) = (None, 0, 0);
        self.shared.ledger.lock().restarted();
        self.start()
    }

    fn put(&mut self, queue: Queue, jobs: Vec<usize>, is_group: bool) {
        let request = |job: &usize| PutRequest {
            queue: name(queue),
            body: job.to_string().into(),
            options: PutOptions {
                group: is_group.then(|| jobs[0].to_string()),
                ..PutOptions::default()
            },
        };
        let (puts, shared) = (jobs.iter().map(request).collect(), Arc::clone(&self.shared));
        let is_paused = self.paused.contains(queue);
        (shared.ledger.lock()).put_begins(queue, &jobs, is_group, is_paused);
        self.fleet.manager(0).spawn(|handle| async move {
            if handle.put(puts, None).await.is_ok() {
                shared.ledger.lock().put_ends(&jobs);
            }
        });
    }

    fn act(&mut self, number: usize, deed: Deed) -> Checked {
        let mut chance = self.fleet.chance.fork();
        let manager = self.fleet.manager(0);
        let acted = self.clients[number].act(deed, manager, &mut chance);
        if let Deed::Close(_) = deed {
            self.clients[number] = Client::connect(number, manager, &self.shared);
        }
        self.judge(acted)
    }

    fn pause(&mut self, queue: Queue, is_paused: bool) -> Checked {
        if is_paused {
            self.paused.insert(queue);
        } else {
            self.paused.remove(queue);
            self.shared.ledger.lock().resumed(queue);
        }
        let manager = self.fleet.manager(0);
        let done = manager.ask(async |handle| handle.queues().pause(name(queue), is_paused).await);
        self.expect(done)
    }

    fn make_a_move(&mut self) -> Checked<bool> {
        let mut has_moved = self.fleet.make_a_move().is_some();
        for number in 0..CLIENTS {
            let polled = self.clients[number].poll();
            has_moved |= self.judge(polled)?;
        }
        Ok(has_moved)
    }

    fn come_to_rest(&mut self) -> Checked {
        for _ in 0..MAX_MOVES {
            if !self.make_a_move()? {
                return Ok(());
            }
        }
        self.expect(Err("the manager spins"))
    }

    /// Lets time pass. Service is checked before each jump, so that no sweep hides a lost wake-up.
    fn pass(&mut self, millis: Millis) -> Checked {
        let end = self.fleet.now() + millis;
        while self.fleet.now() < end {
            self.come_to_rest()?;
            if self.mended_at.is_none() {
                for queue in CONSUMED {
                    let contents = self.contents(queue)?;
                    self.judge(self.check_service(queue, &contents))?;
                }
            }
            self.fleet
                .advance_towards(end.min(self.mended_at.unwrap_or(end)));
            if self.mended_at.is_some_and(|due| due <= self.fleet.now()) {
                self.mend_disk()?;
            }
        }
        Ok(())
    }

    fn mend_disk(&mut self) -> Checked {
        self.fleet.nodes[0].machine.heal();
        if !self.fleet.manager(0).is_stalled {
            self.backoff_ends = self.fleet.now() + MAX_BACKOFF;
            self.retries_end = self.fleet.now() + MAX_RETRY;
        }
        let manager = self.fleet.manager(0);
        manager.is_stalled = false;
        manager.guard_disk();
        self.mended_at = match manager.store().status().stopped {
            None => None,
            Some(StopReason::Full | StopReason::Unconfirmed) => {
                Some(self.fleet.now() + GUARD_INTERVAL)
            }
            Some(_) => return self.restart(End::Kill),
        };
        Ok(())
    }

    /// Returns the number and the state of each job on a queue.
    fn contents(&mut self, queue: Queue) -> Checked<Vec<(usize, MessageState)>> {
        let handle = self.fleet.manager(0).handle.clone();
        let page = self.expect(handle.messages().browse(&name(queue), None, 1_000, false))?;
        let read = |found: oncue_store::Browsed| {
            let body = self.expect(handle.messages().body(&found.message.body))?;
            Ok((self.expect(label_of(&body).parse::<usize>())?, found.state))
        };
        page.messages.into_iter().map(read).collect()
    }

    /// Checks that no job waits while a consumer has credit for it, and that every in-flight job
    /// belongs to a client.
    fn check_service(&self, queue: Queue, contents: &[(usize, MessageState)]) -> Judged {
        let is_awaited = self.fleet.now() >= self.backoff_ends
            && !self.paused.contains(queue)
            && self.clients.iter().any(|it| it.awaits(queue));
        let may_be_unread = self.clients.iter().any(|it| it.may_have_unread(queue));
        let may_retry = self.fleet.now() < self.retries_end;
        for &(job, state) in contents {
            let (is_committing, is_kept) = {
                let mut ledger = self.shared.ledger.lock();
                let job = ledger.job(job);
                let is_kept = job.holder.is_some() || (may_retry && job.is_flushed);
                (job.transaction.strong_count() > 0, is_kept)
            };
            // A transaction keeps its own messages while it waits for disk space.
            if is_committing {
                self.shared.reach("transaction waits");
            }
            let is_held = may_be_unread || is_committing || is_kept;
            let problem = match state {
                MessageState::Ready if is_awaited => "waits although a consumer has credit",
                MessageState::InUnit if !is_held => "is in flight although no client has it",
                MessageState::Waiting(..) => {
                    self.shared.reach("loss counted");
                    continue;
                }
                _ => continue,
            };
            return Err((Promise::Service, format!("job {job} on {queue} {problem}")));
        }
        Ok(())
    }

    /// The faults end, and the ledger is checked after a power cut.
    fn finish(&mut self) -> Checked {
        (self.shared.journal.lock()).note(format_args!("the faults end"));
        self.pass(3 * GUARD_INTERVAL)?;
        self.restart(End::PowerCut)?;
        let mut numbers_on = |queues: &[Queue]| -> Checked<Vec<usize>> {
            let contents = queues.iter().map(|queue| self.contents(queue));
            let contents: Vec<_> = contents.collect::<Checked<_>>()?;
            Ok(contents.concat().into_iter().map(|it| it.0).collect())
        };
        let census = Census {
            waiting: numbers_on(&CONSUMED)?,
            receipts: numbers_on(&[OUT])?,
            dead: numbers_on(&[DEAD_LETTERS])?,
        };
        let checked = self.shared.ledger.lock().check(&census);
        self.judge(checked)
    }
}

/// Creates the queues. No run has enough returns or losses to reach their limits.
async fn define(handle: &Handle) -> Result<(), ApiError> {
    let attributes = "trigger=none backout-threshold=100 retry.initial=30ms retry.max=100ms";
    for queue in [DEFINED, OUT] {
        handle
            .queues()
            .define(name(queue), patch(attributes))
            .await?;
    }
    let quorum = [
        ("x-queue-type", ArgumentValue::Text("quorum")),
        ("x-delivery-limit", ArgumentValue::Integer(100)),
    ];
    for queue in CONSUMED.into_iter().filter(|queue| *queue != DEFINED) {
        let arguments = quorum.into_iter().filter(|_| queue == QUORUM);
        let new = NewQueue {
            name: name(queue),
            declaration: Declaration::new(true, false, false, arguments).expect("valid arguments"),
            token: "app".to_owned(),
            connection: Connection::default(),
            quota: Quota {
                total: CONSUMED.len(),
                share: |free| free,
            },
        };
        handle.declared().create(new).await?;
    }
    Ok(())
}
