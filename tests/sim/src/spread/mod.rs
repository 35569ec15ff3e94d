//! Carries a plan out on a fleet of managers and workers.

pub(crate) mod definitions;
mod features;
mod finish;
pub(crate) mod guest;
mod label;
mod ledger;
mod moves;
mod operators;
pub(crate) mod saves;
mod troubles;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use oncue_core::names::QueueName;
use oncue_core::time::Millis;
use oncue_manager::ManualClock;

pub(crate) use self::ledger::read_queue;
use self::ledger::{Ledger, SharedLedger};
use self::saves::Save;
use self::troubles::Chore;
use crate::auditor::{Auditor, Promise, SharedAuditor};
use crate::fleet::Fleet;
use crate::machine::START;
use crate::plan::{Action, Address, Event, Layout, Plan, Setup, Step, name};
use crate::run::{Checked, Scene};

/// Moves without time passing that count as spinning.
const MAX_MOVES: usize = 50_000;

pub(crate) struct Spread {
    layout: Layout,
    setup: Setup,
    fleet: Fleet,
    /// Keeps the finding and the trace; the ledger judges.
    journal: SharedAuditor,
    ledger: SharedLedger,
    agenda: BTreeSet<(Millis, Address, Chore)>,
    /// Each with the number of moves that had been ordered.
    saves: BTreeMap<Address, (Save, u64)>,
    /// Every queue that was ever paused, since a restore can bring a pause back.
    paused: BTreeSet<(Address, QueueName)>,
    has_breakers: bool,
}

impl Scene for Spread {
    fn auditor(&self) -> &SharedAuditor {
        &self.journal
    }

    fn play(&mut self, plan: &Plan) -> Checked {
        let layout = self.layout;
        self.journal
            .lock()
            .note(format_args!("{layout:?} {:?}", plan.setup));
        layout
            .machines()
            .try_for_each(|machine| self.start(machine))?;
        for at in layout.managers() {
            let defined = self.fleet.manager(at).ask(async |handle| {
                definitions::define_channels(handle, layout, at).await?;
                definitions::define_queues(handle, layout).await
            });
            self.expect(at, defined)?;
        }
        plan.steps.iter().try_for_each(|step| self.step(step))?;
        self.finish()
    }

    fn clear_away(&mut self) {
        self.fleet.kill_all();
    }
}

impl Spread {
    pub(crate) fn new(plan: &Plan, layout: Layout, is_traced: bool) -> Self {
        let (setup, time) = (plan.setup, Arc::new(ManualClock::new(START)));
        let journal = SharedAuditor::new(Auditor::new(setup, time.clone(), is_traced).into());
        let ledger =
            SharedLedger::new(Ledger::new(journal.clone(), time.clone(), layout, setup).into());
        Self {
            layout,
            setup,
            fleet: Fleet::new(layout, (setup, plan.seed), time, ledger.clone()),
            journal,
            ledger,
            agenda: BTreeSet::new(),
            saves: BTreeMap::new(),
            paused: BTreeSet::new(),
            has_breakers: false,
        }
    }

    fn fail<T>(&self, promise: Promise, detail: String) -> Checked<T> {
        Err(self.journal.lock().fail(promise, detail))
    }

    /// The result of what must succeed on a sound machine.
    fn expect<T>(&self, at: Address, result: Result<T, impl Display>) -> Checked<T> {
        result.or_else(|error| {
            self.fail(
                Promise::StaysUp,
                format!("{}: {error}", self.layout.name(at)),
            )
        })
    }

    fn step(&mut self, step: &Step) -> Checked {
        let Action::Spread(event) = &step.action else {
            unreachable!("a fleet has steps of its own");
        };
        self.journal
            .lock()
            .note(format_args!("step {}: {event:?}", step.number));
        self.fleet.chance.seed(step.chance);
        self.fleet.network.lock().chance = self.fleet.chance.fork();
        match *event {
            Event::Put(ref parcels) => self.put(parcels.clone()),
            Event::Pass(millis) => self.pass(millis)?,
            Event::Weather(weather) => self.fleet.network.lock().weather = weather,
            Event::Partition {
                around,
                inward,
                outward,
                lasts,
            } => {
                let mut network = self.fleet.network.lock();
                for other in self.layout.machines() {
                    if inward {
                        network.cut(other, around, lasts);
                    }
                    if outward {
                        network.cut(around, other, lasts);
                    }
                }
            }
            Event::Trouble(at, trouble, lasts) => self.trouble(at, trouble, lasts),
            Event::Failover(at, end, after) => self.fail_over(at, end, after),
            Event::Drain(machine, on) => self.drain(machine, on),
            Event::Reload(at) => self.reload(at, step.number),
            Event::Room(at, room) => self.leave_room(at, room),
            Event::StopChannel(from, to) => self.stop_channel(from, to),
            Event::Resume(choice) => self.resume_channels(choice),
            Event::Save(at, medium) => self.save(at, medium)?,
            Event::Restore(at) => self.restore(at)?,
            Event::Move(to) => self.move_queue(to)?,
            Event::CancelMove => self.cancel_move(),
            Event::Configure => self.configure(),
            Event::Outage(at, lasts) => self.ledger.lock().outage_begins(at, lasts),
            Event::Rollout { at, is_bad } => self.roll_out(at, step.number, is_bad),
            Event::Pause(queue, ref managers) => {
                managers.iter().for_each(|at| self.pause(*at, name(queue)));
            }
            Event::Stall(from, to) => {
                self.pause(from, definitions::transmission_queue(self.layout, to));
            }
            Event::Unpause => self.unpause()?,
            Event::Redrive(at) => self.redrive(at),
        }
        for _ in 0..step.moves {
            self.make_a_move();
        }
        self.journal.lock().verdict()
    }

    fn make_a_move(&mut self) -> bool {
        let Some(at) = self.fleet.make_a_move() else {
            return false;
        };
        self.restart_if_dead(at);
        while let Some((from, to, mishap)) = self.fleet.network.lock().mishaps.pop() {
            let ledger = self.ledger.lock();
            ledger.note(
                from,
                format_args!("{mishap} on the way to {}", self.layout.name(to)),
            );
            ledger.reach(mishap);
        }
        true
    }

    fn come_to_rest(&mut self) -> Checked {
        if (0..MAX_MOVES).all(|_| self.make_a_move()) {
            return self.fail(Promise::StaysUp, "the fleet spins".to_owned());
        }
        for at in self
            .layout
            .machines()
            .filter(|at| !self.fleet.nodes[*at].is_frozen)
        {
            self.ledger.lock().check_slots(at);
        }
        self.journal.lock().verdict()
    }

    /// What falls due at the very end is left to the next step.
    fn pass(&mut self, millis: Millis) -> Checked {
        let end = self.fleet.now() + millis;
        while self.fleet.now() < end {
            self.come_to_rest()?;
            let next_chore = self.agenda.first().map_or(end, |(due, ..)| *due);
            self.fleet.advance_towards(end.min(next_chore));
            self.do_chores()?;
        }
        Ok(())
    }
}
