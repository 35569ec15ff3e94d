//! Seeded runs in which an operator moves, cancels, forces and restores in any order, while
//! managers crash and connections fail.
//!
//! Duplicates are allowed, because a restore or a forced move can cause them. The runs check that:
//!
//! - only a restore or a repair removes the last copy of an unacknowledged message;
//! - at most one manager delivers the queue, and only while no other has a part of it in a move,
//!   unless a move was forced or an unrecognised copy was started; and
//! - once the managers agree again, no put is confirmed as the repeat of a lost message.

use std::collections::BTreeSet;

use fastrand::Rng;
use oncue_core::home::PART_MESSAGES;
use oncue_core::unit_of_work::{Disposition, OwnerId, RecordChange, RecordKind, Settle, Unit};
use oncue_manager::contract::channel::ResetChoice;
use oncue_manager::contract::home::MoveOrder;
use oncue_store::Store as _;
use oncue_store::backup::{LOSS_ACCEPTED_ROW, RESTORED_ROW};
use oncue_store::memory::MemoryStore;

use super::{A, B, C, Net, cancel, keyed, to};
use crate::values::{name, request};

const QUEUES: [&str; 5] = ["q", "to.a", "to.b", "to.c", "oncue.dead-letter"];
const COPY: &str = "start a copy of";
const SITES: [usize; 3] = [A, B, C];

struct Run {
    net: Net,
    random: Rng,
    backups: [Option<MemoryStore>; 3],
    /// The number of messages that have been put. Each has its number as its body and its key.
    count: usize,
    /// The messages that must be stored at some manager.
    expected: BTreeSet<usize>,
    /// The messages whose last copy a restore has removed.
    lost: BTreeSet<usize>,
    /// Whether a forced move or an unrecognised copy may have given the queue two homes.
    is_unguarded: bool,
    restored: BTreeSet<usize>,
    /// What has happened so far, for the message of a failure.
    history: Vec<String>,
}

impl Run {
    fn new(seed: u64) -> Self {
        Self {
            net: Net::new(),
            random: Rng::with_seed(seed),
            backups: [None, None, None],
            count: 0,
            expected: BTreeSet::new(),
            lost: BTreeSet::new(),
            is_unguarded: false,
            restored: BTreeSet::new(),
            history: vec![format!("seed {seed}")],
        }
    }

    /// Most actions involve A and B, so that they meet in the same move.
    fn site(&mut self) -> usize {
        [A, B, A, B, A, B, C][self.random.usize(..7)]
    }

    fn act(&mut self) {
        let (site, other) = (self.site(), self.site());
        let (home, is_moving) = (self.claimant(site), self.is_moving());
        let action = match self.random.u8(..32) {
            0..3 => self.put(site),
            3 => self.consume(site),
            4..7 if is_moving => self.order("cancel", home, cancel(home)),
            7 if is_moving => self.force(site, other),
            8..10 if is_moving => self.restore(site),
            4..13 if home != other => self.order("move", home, to(other)),
            4..13 => self.order("move", home, to(usize::from(home == A))),
            13 if self.is_stuck() => self.force(site, other),
            14 | 15 if is_moving => {
                let store = &self.net.at[home].memory;
                self.backups[home] = Some(store.copied(store.next_id().origin));
                self.net.loses_answers = true;
                format!("back up {home} and lose responses")
            }
            14..16 => {
                self.net.cut = Some((site, other));
                format!("cut {site} to {other}")
            }
            16..18 => {
                self.net.loses_answers = true;
                "lose responses".to_owned()
            }
            18..22 => {
                (self.net.cut, self.net.loses_answers) = (None, false);
                "reconnect".to_owned()
            }
            22 => {
                self.net.crash(site);
                format!("crash {site}")
            }
            23..26 => {
                let store = &self.net.at[site].memory;
                self.backups[site] = Some(store.copied(store.next_id().origin));
                format!("back up {site}")
            }
            26..28 => self.restore(site),
            _ => self.reset_channels(),
        };
        let steps = [0, 1, 1, 2, 2, 3, 4, 6, 15, 120][self.random.usize(..10)];
        (0..steps).for_each(|_| self.net.step());
        self.check(&format!("{action}, {steps} steps"));
    }

    fn is_moving(&self) -> bool {
        SITES.into_iter().any(|it| self.net.phase(it).is_some())
    }

    fn is_stuck(&mut self) -> bool {
        !SITES.into_iter().any(|it| self.delivers(it))
    }

    /// Returns `site` if it believes that it is the home, and otherwise the manager that it names.
    fn claimant(&self, site: usize) -> usize {
        let home = self.net.home(site).home;
        super::NAMES.iter().position(|it| *it == home).unwrap()
    }

    fn try_put(&mut self, site: usize, numbers: &[usize]) -> bool {
        let texts = numbers.iter().map(usize::to_string);
        let puts = texts.map(|it| request("q", &it, keyed(&it))).collect();
        let handle = self.net.at[site].handle.clone();
        self.net.wait(handle.put(puts, None)).is_ok()
    }

    fn put(&mut self, site: usize) -> String {
        let count = [1, 2, 3, PART_MESSAGES + 1][self.random.usize(..4)];
        let numbers = Vec::from_iter(self.count..self.count + count);
        self.count += count;
        let is_stored = self.try_put(site, &numbers);
        self.expected.extend(numbers.iter().filter(|_| is_stored));
        format!("put {count} from {} at {site}: {is_stored}", numbers[0])
    }

    fn consume(&mut self, site: usize) -> String {
        let Some(leased) = self.net.get(site).unwrap_or_default().pop() else {
            return format!("get nothing at {site}");
        };
        let handle = self.net.at[site].handle.clone();
        let body = handle.messages().body(&leased.message.body).unwrap();
        let number = number_in(&body);
        self.net.wait(handle.leases().ack(leased.token)).unwrap();
        self.expected.remove(&number);
        format!("consume {number} at {site}")
    }

    fn order(&mut self, verb: &str, site: usize, order: MoveOrder) -> String {
        let action = format!("{verb} at {site} to {}", order.to);
        format!("{action}: {}", self.net.order(site, order).is_ok())
    }

    fn force(&mut self, site: usize, home: usize) -> String {
        self.is_unguarded = true;
        let order = MoveOrder {
            force: true,
            ..to(home)
        };
        self.order("force", site, order)
    }

    /// Restores a backup, starts a copy that the host cannot recognise, or loses messages in a
    /// repair.
    fn restore(&mut self, site: usize) -> String {
        // A response that was sent before the restore must take effect before the loss is counted.
        (0..15).for_each(|turn| self.net.poll_tasks(turn % 3, 0));
        let current = self.net.at[site].memory.clone();
        let (origin, renewed) = (current.next_id().origin, self.random.u32(10..));
        let (action, store) = match (&self.backups[site], self.random.u8(..3)) {
            (Some(backup), 0) => {
                self.is_unguarded = true;
                (COPY, backup.copied(backup.next_id().origin))
            }
            (Some(backup), 1) => {
                let original = backup.next_id().origin;
                (
                    "restore",
                    marked(&backup.copied(renewed), RESTORED_ROW, original),
                )
            }
            _ => {
                let store = current.copied(renewed);
                lose_first_message(&store, QUEUES[self.random.usize(..3)]);
                ("repair", marked(&store, LOSS_ACCEPTED_ROW, origin))
            }
        };
        self.net.start_over(site, store);
        self.restored.insert(site);
        // A copy cannot tell that a batch which its receiver confirms has since moved here.
        let is_kept = |at, queue: &str| at != site || action != COPY || !queue.starts_with("to.");
        let stored = self.stored(is_kept);
        // A real repair marks the keys of the messages that it drops.
        if action != "repair" {
            self.lost.extend(self.expected.difference(&stored));
        }
        self.expected.retain(|it| stored.contains(it));
        format!("{action} {site}")
    }

    fn reset_channels(&mut self) -> String {
        let mut action = "reset".to_owned();
        for (site, other) in SITES
            .into_iter()
            .flat_map(|it| SITES.map(|other| (it, other)))
        {
            let handle = self.net.at[site].handle.clone();
            let reset = handle.channels().reset(to(other).to, ResetChoice::Resend);
            if self.net.wait(reset).is_ok() {
                action += &format!(" {site}>{other}");
            }
        }
        action
    }

    fn stored(&self, is_selected: impl Fn(usize, &str) -> bool) -> BTreeSet<usize> {
        let mut numbers = BTreeSet::new();
        for (site, rig) in self.net.at.iter().enumerate() {
            for queue in QUEUES.into_iter().filter(|it| is_selected(site, it)) {
                let all = rig.memory.earliest(&name(queue), usize::MAX, u64::MAX);
                for found in all.unwrap() {
                    let body = rig.handle.messages().body(&found.message.body);
                    numbers.insert(number_in(&body.unwrap()));
                }
            }
        }
        numbers
    }

    fn delivers(&mut self, site: usize) -> bool {
        let view = self.net.home(site);
        view.is_here
            && view.moving.is_none()
            && self.net.at[site].reason("q") != Some("home-disputed")
    }

    fn check(&mut self, action: &str) {
        let views = SITES.map(|site| {
            let (view, depth) = (self.net.home(site), self.net.at[site].depth("q"));
            let moving = view.moving.map(|it| (it.phase, it.moved));
            format!("{} {depth} {moving:?}", view.home)
        });
        self.history.push(format!("{action}: {views:?}"));
        let (stored, history) = (self.stored(|_, _| true), self.history.join("\n"));
        let missing = self.expected.difference(&stored).next();
        assert!(missing.is_none(), "{history}\nlost {missing:?}");
        let homes = Vec::from_iter(SITES.into_iter().filter(|it| self.delivers(*it)));
        if let (Some(home), false) = (homes.first(), self.is_unguarded) {
            assert!(homes.len() == 1, "{history}\n{homes:?} all deliver");
            // A restore can bring back the destination's record of a move that has long ended.
            let is_moving = SITES.into_iter().any(|it| {
                !self.restored.contains(&it)
                    && self.net.phase(it).is_some_and(|phase| phase.is_arriving())
                    && self.claimant(it) == *home
            });
            assert!(!is_moving, "{history}\n{home} delivers a part of the queue");
        }
    }

    /// Ends every disagreement as the manual says, and returns the home.
    fn recover(&mut self) -> usize {
        (self.net.cut, self.net.loses_answers) = (None, false);
        let mut home = self.site();
        for round in 0..4 {
            self.net.at.iter_mut().for_each(|it| it.advance(31_000));
            self.net.run(4);
            let action = self.reset_channels();
            self.check(&action);
            if round != 1 {
                continue;
            }
            let agrees = |it| self.claimant(it) == self.claimant(A) && self.net.phase(it).is_none();
            if SITES.into_iter().all(agrees) && self.delivers(self.claimant(A)) {
                home = self.claimant(A);
                continue;
            }
            for site in [home, (home + 1) % 3, (home + 2) % 3] {
                let action = self.force(site, home);
                self.check(&action);
            }
        }
        home
    }

    fn resend_lost(&mut self, home: usize) {
        for number in std::mem::take(&mut self.lost).into_iter().take(5) {
            if self.try_put(home, &[number]) {
                self.expected.insert(number);
            }
        }
        self.check("resend the lost messages");
    }
}

/// Returns `store` with the record that a restore or a repair leaves.
fn marked(store: &MemoryStore, record: &str, original: u32) -> MemoryStore {
    store.skip_range();
    let marker = RecordChange {
        kind: RecordKind::Host,
        name: record.to_owned(),
        value: Some(original.to_string().into()),
    };
    let unit = Unit {
        records: vec![marker],
        ..Unit::default()
    };
    store.commit(unit).wait().unwrap();
    store.restarted(false)
}

fn lose_first_message(store: &MemoryStore, queue: &str) {
    let (queue, owner) = (name(queue), OwnerId(1));
    let Some(first) = store.earliest(&queue, 1, u64::MAX).unwrap().pop() else {
        return;
    };
    let id = first.message.header.id;
    if store.take_any(owner, &queue, id).unwrap().is_some() {
        let removal = Settle {
            queue,
            sequence: id.sequence,
            disposition: Disposition::Remove,
        };
        let unit = Unit {
            owner: Some(owner),
            settles: vec![removal],
            ..Unit::default()
        };
        store.commit(unit).wait().unwrap();
    }
}

fn number_in(body: &[u8]) -> usize {
    std::str::from_utf8(body).unwrap().parse().unwrap()
}

/// `ONCUE_MOVE_SEEDS=100..5000` runs other seeds.
#[test]
fn no_sequence_of_moves_and_restores_loses_a_message() {
    let seeds = std::env::var("ONCUE_MOVE_SEEDS").unwrap_or_else(|_| "0..20".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        let mut run = Run::new(seed);
        run.put(A);
        (0..40).for_each(|_| run.act());
        let home = run.recover();
        run.resend_lost(home);
    }
}
