//! Who moves next among hosts and database, and what must hold after every move.

use oncue_core::time::Millis;
use oncue_manager::Clock;

use super::{Cluster, TIME_SLIP};
use crate::auditor::Promise;
use crate::host::DiskIs;
use crate::plan::{Harm, Statement, TICK};
use crate::run::Checked;

/// Moves without time passing that count as spinning.
const MAX_MOVES: usize = 50_000;

#[derive(Clone, Copy)]
enum Mover {
    Statement(usize),
    Fiber {
        node: usize,
        fiber: usize,
    },
    /// With its tasks and clients.
    Manager(usize),
}

impl Cluster {
    /// False when all are at rest.
    pub(super) fn make_a_move(&mut self) -> Checked<bool> {
        let mut movers = self.movers();
        while !movers.is_empty() {
            match movers.swap_remove(self.chance.usize(..movers.len())) {
                Mover::Statement(index) => self.common.server.lock().advance(index),
                Mover::Fiber { node, fiber } => {
                    self.nodes[node].fibers[fiber].resume();
                    self.nodes[node].supervise();
                }
                Mover::Manager(node) => {
                    let host = self.nodes[node].host();
                    if !host.is_some_and(|host| host.make_a_move(DiskIs::Busy)) {
                        continue;
                    }
                }
            }
            return self.verdict().map(|()| true);
        }
        Ok(false)
    }

    fn movers(&self) -> Vec<Mover> {
        let server = self.common.server.lock();
        let mut movers: Vec<_> = server.movable().map(Mover::Statement).collect();
        for (node, its) in self.nodes.iter().enumerate() {
            if its.is_still() {
                continue;
            }
            movers.extend(its.host().map(|_| Mover::Manager(node)));
            for (fiber, it) in its.fibers.iter().enumerate() {
                if it.is_ready() {
                    movers.push(Mover::Fiber { node, fiber });
                }
            }
        }
        movers
    }

    pub(super) fn verdict(&mut self) -> Checked {
        self.common.succession.borrow().listen();
        self.hear_database();
        self.check_owner();
        self.common.judge.lock().verdict()
    }

    fn hear_database(&mut self) {
        let mut server = self.common.server.lock();
        if let Some(trace) = &mut server.trace {
            trace
                .drain(..)
                .for_each(|line| self.note(format_args!("  database: {line}")));
        }
        while let Some(situation) = server.reached.pop() {
            self.common.reach(situation);
        }
        let harm = server.harm.take();
        drop(server);
        let Some((host, statement, harm)) = harm else {
            return;
        };
        match (statement, harm) {
            (Statement::WritePart, Harm::End(..)) => self.common.reach("death amid a base"),
            (Statement::ReadPart, Harm::End(..)) => self.common.reach("death amid a fill"),
            _ => {}
        }
        self.nodes[host].harm(harm);
    }

    /// Whoever is confirmed holds the lease, so there are never two, and knows the database's time.
    fn check_owner(&self) {
        let tables = &self.common.server.lock().tables;
        let lease = &tables.lease;
        // A reported loss revokes the lease. Its holder learns that by the next beat, and no host
        // claims it meanwhile.
        let is_revoked = tables.loss.is_some() && lease.nonce == 0;
        for node in &self.nodes {
            let Some(process) = &node.process else {
                continue;
            };
            let (member, host, epoch) = (&process.member, process.client.host, lease.epoch);
            if !member.is_confirmed() {
                if let Some(host) = process.host() {
                    host.auditor.lock().lease_lapses();
                }
                continue;
            }
            let off = member
                .database_now()
                .unwrap_or_default()
                .0
                .abs_diff(self.clock.now().0);
            if member.nonce() != lease.nonce && !is_revoked {
                let detail = format!("host {host} is confirmed, and epoch {epoch} is not its own");
                self.common.fail(Promise::OneOwner, detail);
            } else if off > TIME_SLIP {
                self.common.fail(
                    Promise::Attempts,
                    format!("the time of host {host} is {off} ms off"),
                );
            }
        }
    }

    pub(super) fn come_to_rest(&mut self) -> Checked {
        for _ in 0..MAX_MOVES {
            if !self.make_a_move()? {
                return Ok(());
            }
        }
        Err(self
            .common
            .fail(Promise::StaysUp, "a host spins".to_owned()))
    }

    /// False when `most` has passed first.
    pub(super) fn pass_until(
        &mut self,
        most: Millis,
        is_so: impl Fn(&Self) -> bool,
    ) -> Checked<bool> {
        for _ in 0..most / TICK {
            self.come_to_rest()?;
            if is_so(self) {
                return Ok(true);
            }
            for node in &self.nodes {
                match (node.serving(), node.host()) {
                    (Some(host), _) => host.auditor.lock().check_service(),
                    (None, Some(host)) => host.auditor.lock().excuse_delays(),
                    (None, None) => {}
                }
            }
            self.clock.advance(TICK);
            self.nodes.iter_mut().for_each(super::Node::tick);
            self.common.server.lock().fail_over_if_due();
            self.verdict()?;
        }
        Ok(false)
    }
}
