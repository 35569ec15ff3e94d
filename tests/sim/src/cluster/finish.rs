//! How every run on a shared store ends.

use std::rc::Rc;

use oncue_core::time::Millis;
use oncue_store::cluster::Reason;

use super::{BEAT, Cluster, Node};
use crate::auditor::Promise;
use crate::host::Host;
use crate::plan::{
    End, Fault, HOSTS, Harm, Letter, OUT, PATIENCE, Request, SERVED, STORE_LEASE, Whom,
};
use crate::run::Checked;

/// A look to see the last beat, the lease, and a look to see it over.
const TAKEOVER_BOUND: Millis = STORE_LEASE + 3 * BEAT;
/// Less than the lease, so that waiting for its end does not pass.
const HANDOVER_BOUND: Millis = 3 * BEAT;
/// Of the log that a base has replaced, so many layers may stay.
const LAYERS_KEPT: u64 = 5;

impl Cluster {
    pub(super) fn finish(&mut self) -> Checked {
        self.heal()?;
        self.handle_everything()?;
        self.compare_copies()?;
        self.expect(
            Promise::Limits,
            "the log is pruned",
            6 * STORE_LEASE,
            Self::is_log_short,
        )?;
        self.change_owner()?;
        self.lose_commits()
    }

    fn expect(
        &mut self,
        promise: Promise,
        what: &str,
        within: Millis,
        is_so: impl Fn(&Self) -> bool,
    ) -> Checked {
        match self.pass_until(within, is_so)? {
            true => Ok(()),
            false => Err(self
                .common
                .fail(promise, format!("not within {within} ms: {what}"))),
        }
    }

    fn expect_owner(&mut self, within: Millis) -> Checked {
        let has_owner = |it: &Self| it.serving().is_some();
        self.expect(Promise::Service, "an owner serves", within, has_owner)
    }

    fn owner(&self) -> Checked<Rc<Host>> {
        let gone = || {
            self.common
                .fail(Promise::Service, "the owner stops for no reason".to_owned())
        };
        self.serving().ok_or_else(gone)
    }

    fn heal(&mut self) -> Checked {
        self.note(format_args!("the faults end"));
        self.common.server.lock().heal();
        for node in &mut self.nodes {
            node.machine.heal();
            node.still_until = 0;
        }
        let is_sound = |it: &Self| it.common.server.lock().is_sound();
        self.expect(
            Promise::Service,
            "the last faults are over",
            PATIENCE,
            is_sound,
        )?;
        // A lost statement is waited for, tasks end, and a lease runs out.
        let timeout = self.common.server.lock().sharing.timeout;
        self.expect_owner(timeout + STORE_LEASE + TAKEOVER_BOUND)?;
        let takeovers = self.common.server.lock().tables.takeovers.clone();
        for takeover in takeovers {
            let mut reasons = Reason::ALL.map(Reason::name).into_iter();
            self.common
                .reach(reasons.find(|it| *it == takeover.reason).expect("a reason"));
        }
        Ok(())
    }

    fn handle_everything(&mut self) -> Checked {
        let auditor = self.owner()?.auditor.clone();
        for queue in SERVED {
            let rules = auditor.lock().rules[queue];
            for order in rules.cures() {
                self.note(format_args!("{order:?} for {queue}"));
                self.owner()?.order(0, queue, order);
                self.come_to_rest()?;
            }
        }
        self.expect(
            Promise::Service,
            "every message is handled",
            PATIENCE,
            |_| {
                let auditor = auditor.lock();
                auditor.oracle.is_drained() && auditor.tasks() == 0
            },
        )
    }

    /// All hosts show the same digest at the end of the log.
    fn compare_copies(&mut self) -> Checked {
        let end = |it: &Self| it.common.server.lock().end();
        loop {
            self.expect(
                Promise::SameCopies,
                "all hosts catch up",
                4 * STORE_LEASE,
                |it| {
                    it.nodes.iter().all(|node| {
                        let report = node.process.as_ref().map(|its| its.member.report());
                        report.is_some_and(|its| its.applied == end(it) && its.trouble.is_none())
                    })
                },
            )?;
            let before = end(self);
            self.audit()?;
            let has_shown = |node: &Node| node.process.iter().any(|it| !it.owes_digest.get());
            self.expect(
                Promise::SameCopies,
                "all show a digest",
                4 * STORE_LEASE,
                |it| it.nodes.iter().all(has_shown),
            )?;
            if end(self) == before {
                return Ok(());
            }
        }
    }

    fn is_log_short(&self) -> bool {
        let tables = &self.common.server.lock().tables;
        let base = tables.base.unwrap_or_default();
        // The entry of the base stays, however long it is.
        let entries = tables.log.values().skip(1);
        let bytes: u64 = entries.map(|entry| entry.batch.len() as u64).sum();
        bytes <= base.bytes + LAYERS_KEPT * self.common.setup.layer_bytes
            && tables
                .parts
                .keys()
                .all(|(id, _)| *id == base.id || Some(*id) == tables.begun)
    }

    /// A cold copy is compared too, and then must serve, as the owner hands over or dies.
    fn change_owner(&mut self) -> Checked {
        let cold = (self.holder() + 1) % HOSTS;
        self.note(format_args!(
            "host {cold} begins without a copy, and takes over"
        ));
        self.harm(Whom::Host(cold), Harm::LoseCopy);
        self.compare_copies()?;
        if self.chance.bool() {
            self.cause(Fault::Handover { to: cold });
            let serves = |it: &Self| it.nodes[cold].serving().is_some();
            // The owner waits for its maintenance thread, whose last statement may have been lost.
            let bound = HANDOVER_BOUND + self.common.server.lock().wait_for_lost();
            return self.expect(Promise::Service, "the successor serves", bound, serves);
        }
        for other in (0..HOSTS).filter(|host| *host != cold) {
            self.harm(Whom::Host(other), Harm::End(End::PowerCut, STORE_LEASE));
        }
        self.expect_owner(TAKEOVER_BOUND)
    }

    /// The database loses an acknowledged put. Each host that knew of it must say so: at once,
    /// after a power cut, or after a host that never knew has written other entries in its place.
    fn lose_commits(&mut self) -> Checked {
        let backup = self.common.server.lock().tables.clone();
        let letter = Letter {
            label: "last".to_owned(),
            queue: OUT,
            ..Letter::default()
        };
        self.owner()?.ask(0, &Request::Put(vec![letter]), false);
        // For a beat, a look and a high-water mark.
        self.pass_until(STORE_LEASE, |_| false)?;
        self.note(format_args!("the database loses acknowledged commits"));
        self.common.has_lost.set(true);
        self.common.server.lock().restore(backup);
        let mut knowing = 0..HOSTS;
        match self.chance.u8(..3) {
            0 => {}
            1 => self.harm(Whom::All, Harm::End(End::PowerCut, 0)),
            _ => {
                self.harm(Whom::All, Harm::End(End::PowerCut, 2 * STORE_LEASE));
                self.harm(Whom::Host(0), Harm::LoseCopy);
                knowing.start = 1;
            }
        }
        self.expect(
            Promise::TrueAnswers,
            "the loss is reported",
            3 * STORE_LEASE,
            |it| {
                it.nodes[knowing.clone()]
                    .iter()
                    .all(|node| node.has_reported_loss)
            },
        )
    }
}
