//! Injects each kind of fault once, or `ONCUE_CYCLES` faults in total, into two queue managers and
//! two workers under load. Kills and freezes occur while a connection is stalled at a random byte,
//! so that they interrupt work in flight.

use std::slice;
use std::time::Instant;

use fastrand::Rng;

use super::scene::{Scene, TIMEOUT, WORKERS, start};
use super::worker_view;
use crate::chance::{chance, number_from};
use crate::host::Host;
use crate::shared::orders::HANDLERS;
use crate::shared::proxy::{Damage, Place, Proxy, Trap, Way};
use crate::wait::{holds_within, until};

#[derive(Clone, Copy, Debug)]
enum Fault {
    WorkerKilled,
    WorkerFrozen,
    WorkerCutOff,
    SenderKilled,
    SenderFrozen,
    SenderRestored,
    /// The receiver of the channel is the workers' owner too.
    ReceiverKilled,
    ReceiverFrozen,
    ReceiverRestored,
    /// Single lines of the channel and of both workers break at random bytes.
    FlakyLines,
}

const FAULTS: [Fault; 10] = [
    Fault::WorkerKilled,
    Fault::WorkerFrozen,
    Fault::WorkerCutOff,
    Fault::SenderKilled,
    Fault::SenderFrozen,
    Fault::SenderRestored,
    Fault::ReceiverKilled,
    Fault::ReceiverFrozen,
    Fault::ReceiverRestored,
    Fault::FlakyLines,
];

impl Scene {
    fn cycle(&mut self, fault: Fault, chance: &mut Rng) {
        match fault {
            Fault::WorkerKilled => {
                let victim = self.under_load(|| self.stall_worker(chance));
                // Its successor asks for the name while the old seat is still there.
                self.workers[victim] = self.start_worker(victim);
            }
            Fault::WorkerFrozen => self.lose_worker(chance, |it| self.workers[it].signal("STOP")),
            Fault::WorkerCutOff => {
                let damage = chance.choice([Damage::Cut, Damage::Swallowed]).unwrap();
                self.lose_worker(chance, |it| self.worker_lines[it].partition(damage));
            }
            Fault::SenderKilled => {
                self.kill(&self.paris, slice::from_ref(&self.channel_line), chance);
                start(&mut self.paris);
            }
            Fault::ReceiverKilled => {
                let lines = [slice::from_ref(&self.channel_line), &self.worker_lines];
                self.kill(&self.berlin, chance.choice(lines).unwrap(), chance);
                start(&mut self.berlin);
            }
            Fault::SenderFrozen => self.freeze(&self.paris, chance),
            Fault::ReceiverFrozen => self.freeze(&self.berlin, chance),
            Fault::SenderRestored => self.restore_sender(chance.usize(1..20)),
            Fault::ReceiverRestored => self.restore_receiver(chance.usize(1..20)),
            Fault::FlakyLines => self.under_load(|| self.break_all_lines(chance)),
        }
        self.heal();
    }

    /// Does it amid a backlog, so that the worker has messages that were sent ahead.
    fn stall_worker(&self, chance: &mut Rng) -> usize {
        let queue = chance.choice(HANDLERS).unwrap();
        self.berlin.trigger(queue, false);
        self.put(chance.usize(..30));
        self.berlin.trigger(queue, true);
        stall_one(&self.worker_lines, chance)
    }

    /// The other worker must do the work, and this one comes back with its results too late.
    fn lose_worker(&self, chance: &mut Rng, silence: impl FnOnce(usize)) {
        self.under_load(|| {
            let victim = self.stall_worker(chance);
            silence(victim);
            until("the worker to be missed", || {
                worker_view(&self.berlin, WORKERS[victim])["state"] == "lost"
            });
            self.wait_for_effects();
            self.heal();
            self.workers[victim].signal("CONT");
            self.wait_for_effects();
        });
    }

    fn kill(&self, host: &Host, lines: &[Proxy], chance: &mut Rng) {
        self.under_load(|| {
            stall_one(lines, chance);
            host.signal("KILL");
        });
        self.check_logs();
    }

    /// Until the timeouts are about to end, or have.
    fn freeze(&self, host: &Host, chance: &mut Rng) {
        self.under_load(|| {
            stall_one(slice::from_ref(&self.channel_line), chance);
            host.freeze();
            self.heal();
            holds_within(TIMEOUT * chance.u32(8..16) / 10, || false);
            host.signal("CONT");
            self.wait_for_effects();
        });
    }

    fn break_all_lines(&self, chance: &mut Rng) {
        std::thread::scope(|scope| {
            for line in self.lines() {
                let mut chance = chance.fork();
                scope.spawn(move || line.break_lines(&mut chance));
            }
        });
    }

    fn lines(&self) -> impl Iterator<Item = &Proxy> {
        self.worker_lines.iter().chain([&self.channel_line])
    }

    /// Requests that were held up arrive now, late.
    fn heal(&self) {
        for line in self.lines() {
            line.heal();
        }
    }
}

/// Stalls a connection of the busiest of these lines at a random byte; answers which.
fn stall_one(lines: &[Proxy], chance: &mut Rng) -> usize {
    let trap = Trap {
        way: chance.choice([Way::ToServer, Way::ToClient]).unwrap(),
        place: Place::AfterBytes(chance.usize(..6000)),
        damage: Damage::Swallowed,
    };
    lines.iter().for_each(|line| line.set(trap));
    until("a line to stall", || lines.iter().any(Proxy::has_sprung));
    let stalled = lines.iter().position(Proxy::has_sprung).unwrap();
    for line in lines.iter().filter(|line| !line.has_sprung()) {
        line.heal();
    }
    stalled
}

#[test]
fn workers_and_channels_lose_nothing_and_do_nothing_twice_whatever_fails() {
    let mut chance = chance("machines");
    let (mut scene, mut faults) = (Scene::new(), FAULTS);
    scene.put(2);
    scene.wait_for_recovery();
    for cycle in 0..number_from("ONCUE_CYCLES", FAULTS.len() as u32) as usize {
        let index = cycle % faults.len();
        if index == 0 {
            chance.shuffle(&mut faults);
        }
        eprint!("cycle {}: {:?}", cycle + 1, faults[index]);
        scene.cycle(faults[index], &mut chance);
        let healed = Instant::now();
        scene.wait_for_recovery();
        eprintln!(", all done {:.1?} later", healed.elapsed());
    }
    scene.judge();
}
