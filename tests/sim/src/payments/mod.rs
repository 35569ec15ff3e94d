//! Carries out a plan in which handlers book payments in a database and announce them on a queue.
//! Machine 0 is the manager, and the others are its workers.

mod books;
mod definitions;
mod teller;
mod troubles;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use oncue_core::message::DeadLetterReason;
use oncue_core::time::Millis;
use oncue_manager::ManualClock;
use oncue_manager::contract::port::{PutOptions, PutRequest};
use oncue_manager::queues::databases::intent;
use oncue_store::Store;

use self::books::Census;
use self::teller::Bank;
use self::troubles::Chore;
use crate::auditor::{Auditor, Promise, SharedAuditor};
use crate::fleet::Fleet;
use crate::machine::START;
use crate::plan::{
    Action, BOOKING, DEAD_LETTERS, End, Incident, Layout, OUT, PATIENCE, Payment, Plan, Queue,
    Setup, Step, Trouble, label_of, name,
};
use crate::run::{Checked, Scene};
use crate::spread::read_queue;
use crate::spread::saves::Save;

/// The number of moves without time passing that counts as spinning.
const MAX_MOVES: usize = 50_000;

/// The interval at which the end of a run is checked for.
const ROUND: Millis = 250;

pub(crate) struct Payments {
    layout: Layout,
    setup: Setup,
    fleet: Fleet,
    bank: Arc<Bank>,
    agenda: BTreeSet<(Millis, Chore)>,
    /// The last save, with the payments that it covers.
    saved: Option<(Save, BTreeSet<usize>)>,
    was_restored: bool,
}

impl Scene for Payments {
    fn auditor(&self) -> &SharedAuditor {
        &self.bank.journal
    }

    fn play(&mut self, plan: &Plan) -> Checked {
        let layout = self.layout;
        (self.bank.journal.lock()).note(format_args!("{layout:?} {:?}", plan.setup));
        layout.machines().try_for_each(|at| self.start(at))?;
        let manager = self.fleet.manager(0);
        let defined = manager.ask(async |handle| definitions::define(handle).await);
        self.expect(defined)?;
        plan.steps.iter().try_for_each(|step| self.step(step))?;
        self.finish()
    }

    fn clear_away(&mut self) {
        self.fleet.kill_all();
    }
}

impl Payments {
    pub(crate) fn new(plan: &Plan, layout: Layout, is_traced: bool) -> Self {
        let (setup, time) = (plan.setup, Arc::new(ManualClock::new(START)));
        let bank = Arc::new(Bank {
            database: Default::default(),
            books: Default::default(),
            journal: SharedAuditor::new(Auditor::new(setup, time.clone(), is_traced).into()),
        });
        Self {
            layout,
            setup,
            fleet: Fleet::new(layout, (setup, plan.seed), time, bank.clone()),
            bank,
            agenda: BTreeSet::new(),
            saved: None,
            was_restored: false,
        }
    }

    fn reach(&self, situation: &'static str) {
        self.bank.journal.lock().reach(situation);
    }

    fn fail<T>(&self, promise: Promise, detail: String) -> Checked<T> {
        Err(self.bank.journal.lock().fail(promise, detail))
    }

    /// Returns the result of an operation that must succeed on a sound machine.
    fn expect<T>(&self, result: Result<T, impl Display>) -> Checked<T> {
        result.or_else(|error| self.fail(Promise::StaysUp, error.to_string()))
    }

    fn step(&mut self, step: &Step) -> Checked {
        let Action::Payments(incident) = &step.action else {
            unreachable!("a plan for payments has steps of its own");
        };
        (self.bank.journal.lock()).note(format_args!("step {}: {incident:?}", step.number));
        self.fleet.chance.seed(step.chance);
        self.fleet.network.lock().chance = self.fleet.chance.fork();
        match *incident {
            Incident::Put(ref payments) => self.put(payments.clone()),
            Incident::Pass(millis) => self.pass(millis)?,
            Incident::Trouble(at, trouble, lasts) => self.trouble(at, trouble, lasts),
            Incident::Failover(end, after) => {
                if let Some(store) = &mut self.fleet.nodes[0].shared_store {
                    store.is_failover_due = true;
                }
                self.trouble(0, Trouble::Down(end), after);
            }
            Incident::DatabaseDown(lasts) => {
                self.bank.database.set_down(true);
                self.schedule(Chore::StartDatabase, lasts);
            }
            Incident::Commit(fault, arrives) => {
                self.bank.database.fail_commit(fault);
                self.schedule(Chore::DeliverLate, ROUND / 10 + arrives);
            }
            Incident::Clear(queue) => self.clear(queue),
            Incident::Save(medium) => self.save(medium)?,
            Incident::Restore => self.restore()?,
        }
        for _ in 0..step.moves {
            self.make_a_move();
        }
        self.bank.journal.lock().verdict()
    }

    fn put(&mut self, payments: Vec<Payment>) {
        let (Some(manager), bank) = (self.fleet.nodes[0].manager(), Arc::clone(&self.bank)) else {
            return;
        };
        let request = |payment: &Payment| PutRequest {
            queue: name(payment.queue),
            body: payment.number.to_string().into(),
            options: PutOptions {
                expiry: payment.expiry,
                persistent: Some(payment.is_persistent),
                group: payment.group.map(|group| group.to_string()),
                ..PutOptions::default()
            },
        };
        let puts: Vec<_> = payments.iter().map(request).collect();
        bank.books.lock().put_begins(&payments);
        manager.spawn(|handle| async move {
            if handle.put(puts, None).await.is_ok() {
                bank.books.lock().acknowledged(&payments);
            }
        });
    }

    fn clear(&mut self, queue: Queue) {
        let (Some(manager), bank) = (self.fleet.nodes[0].manager(), Arc::clone(&self.bank)) else {
            return;
        };
        manager.spawn(move |handle| async move {
            bank.books.lock().clear_begins(queue);
            // A clear that is refused or cut short removes fewer messages, which is allowed.
            let _ = handle.messages().clear(&name(queue)).await;
        });
    }

    fn make_a_move(&mut self) -> bool {
        let moved = self.fleet.make_a_move();
        self.fleet.network.lock().mishaps.clear();
        moved.inspect(|at| self.restart_if_dead(*at)).is_some()
    }

    /// Lets time pass. What falls due at the very end is left to the next step.
    fn pass(&mut self, millis: Millis) -> Checked {
        let end = self.fleet.now() + millis;
        while self.fleet.now() < end {
            if (0..MAX_MOVES).all(|_| self.make_a_move()) {
                return self.fail(Promise::StaysUp, "the fleet spins".to_owned());
            }
            let next_chore = self.agenda.first().map_or(end, |(due, _)| *due);
            self.fleet.advance_towards(end.min(next_chore));
            self.do_chores()?;
        }
        Ok(())
    }

    /// Returns the numbers of the payments on a queue.
    fn numbers_on(&mut self, queue: Queue) -> Checked<Vec<usize>> {
        let found = read_queue(self.fleet.manager(0).store(), name(queue));
        let found = self.expect(found)?.into_iter();
        Ok(Vec::from_iter(
            found.filter_map(|it| label_of(&it.body).parse().ok()),
        ))
    }

    /// Describes what still keeps the run from being over, if anything does.
    fn unfinished(&mut self) -> Checked<Option<String>> {
        if !self.agenda.is_empty() {
            return Ok(Some("a fault has not ended".to_owned()));
        }
        for queue in BOOKING {
            let waiting = self.numbers_on(queue)?;
            if !waiting.is_empty() {
                return Ok(Some(format!("payments {waiting:?} are on queue {queue}")));
            }
        }
        let intents = (self.fleet.manager(0).store()).state_keys(intent::NAMESPACE, None, 1);
        let intents = self.expect(intents)?;
        Ok(intents.first().map(|it| format!("intent {it} remains")))
    }

    /// Releases the queues of a store that has restored messages. Every other store must serve its
    /// queues without an operator.
    fn accept_restore(&mut self) -> Checked {
        let mut has_restored = false;
        let manager = self.fleet.manager(0);
        let store = manager.store();
        let own = store.next_id().origin;
        for queue in BOOKING {
            for found in read_queue(store, name(queue)).unwrap_or_default() {
                has_restored |= found.message.header.id.origin != own;
            }
        }
        if !has_restored {
            return Ok(());
        }
        let accepted = manager.ask(async |handle| definitions::accept_restore(handle, own).await);
        self.expect(accepted)
    }

    fn serve_everything(&mut self) -> Checked {
        let mut unfinished = None;
        for _ in 0..PATIENCE / ROUND {
            self.deliver_late();
            self.pass(ROUND)?;
            unfinished = self.unfinished()?;
            if unfinished.is_none() {
                break;
            }
        }
        unfinished.map_or(Ok(()), |what| self.fail(Promise::Service, what))
    }

    /// The faults end. Every payment is then handled, and the books balance after a power cut.
    fn finish(&mut self) -> Checked {
        (self.bank.journal.lock()).note(format_args!("the faults end"));
        // An intent whose deletion the store refused stays until the next start.
        self.pass(10 * ROUND)?;
        for _ in 0..2 {
            self.end(0, End::PowerCut);
            self.start(0)?;
            self.accept_restore()?;
            self.serve_everything()?;
        }
        let table = self.bank.database.table();
        let mut census = Census {
            booked: Vec::from_iter(table.iter().filter_map(|value| value.parse().ok())),
            announced: self.numbers_on(OUT)?,
            dead: Vec::new(),
        };
        let letters = read_queue(self.fleet.manager(0).store(), name(DEAD_LETTERS));
        for letter in self.expect(letters)? {
            // An announcement that lost its id in a restore waits for an operator's redrive.
            let record = letter.message.dead_letter.as_deref();
            let is_announcement = self.was_restored
                && record.is_some_and(|it| {
                    it.reason == DeadLetterReason::InDoubt && it.queue == name(OUT)
                });
            let list = match is_announcement {
                true => &mut census.announced,
                false => &mut census.dead,
            };
            list.extend(label_of(&letter.body).parse::<usize>().ok());
        }
        let checked = self.bank.books.lock().check(&census);
        checked.or_else(|(promise, detail)| self.fail(promise, detail))
    }
}
