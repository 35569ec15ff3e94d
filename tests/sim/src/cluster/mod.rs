//! Carries a plan out on three machines that share a store.

mod finish;
mod moves;
mod node;
mod process;
mod succession;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use fastrand::Rng;
use oncue_core::time::Millis;
use oncue_manager::{Clock, ManualClock};
use oncue_store::StoreError;
use oncue_store::log::Position;

use self::node::Node;
use self::process::name_of;
use self::succession::Succession;
use crate::auditor::{Auditor, Finding, Promise, SharedAuditor};
use crate::database::{Server, SharedServer};
use crate::host::Host;
use crate::machine::START;
use crate::plan::{Action, End, Fault, HOSTS, Harm, Plan, STORE_LEASE, Setup, Sharing, Step, Whom};
use crate::run::{Checked, Scene};

const BEAT: Millis = STORE_LEASE / 5;

/// By how much a take-over may move time, although the hosts' clocks are an hour apart.
const TIME_SLIP: Millis = 200;

/// What the processes share with the cluster.
struct Common {
    setup: Setup,
    server: SharedServer,
    /// Hears the auditors of all owners, and keeps the trace.
    judge: SharedAuditor,
    succession: RefCell<Succession>,
    /// The first digest of each entry.
    digests: RefCell<BTreeMap<u64, (Position, u32)>>,
    /// The database has broken its contract.
    has_lost: Cell<bool>,
}

impl Common {
    fn fail(&self, promise: Promise, detail: String) -> Finding {
        self.judge.lock().fail(promise, detail)
    }

    fn reach(&self, situation: &'static str) {
        self.judge.lock().reach(situation);
    }

    /// Copies that end at the same entry have the same rows.
    fn compare(&self, host: usize, digest: Result<(Position, u32), StoreError>) {
        let mut digests = self.digests.borrow_mut();
        let detail = match digest {
            Ok(its) if *digests.entry(its.0.number).or_insert(its) == its => return,
            Ok((end, _)) => format!("differs from another at entry {}", end.number),
            Err(error) => format!("is unsound: {error}"),
        };
        self.fail(
            Promise::SameCopies,
            format!("the copy of host {host} {detail}"),
        );
    }
}

pub(crate) struct Cluster {
    common: Rc<Common>,
    /// The database's, which is right.
    clock: Arc<ManualClock>,
    nodes: [Node; HOSTS],
    chance: Rng,
}

impl Scene for Cluster {
    fn auditor(&self) -> &SharedAuditor {
        &self.common.judge
    }

    fn play(&mut self, plan: &Plan) -> Checked {
        self.note(format_args!("{:?} {:?}", plan.setup, plan.sharing));
        plan.steps.iter().try_for_each(|step| self.step(step))?;
        self.finish()
    }

    fn clear_away(&mut self) {
        self.harm(Whom::All, Harm::End(End::Kill, 0));
    }
}

impl Cluster {
    pub(crate) fn new(plan: &Plan, sharing: Sharing, is_traced: bool) -> Self {
        let (clock, mut chance) = (
            Arc::new(ManualClock::new(START)),
            Rng::with_seed(!plan.seed),
        );
        let judge = Arc::new(Auditor::new(plan.setup, Arc::clone(&clock), is_traced).into());
        let mut server = Server::new(sharing, Arc::clone(&clock), chance.fork());
        server.trace = is_traced.then(Vec::new);
        let common = Rc::new(Common {
            setup: plan.setup,
            server: Arc::new(server.into()),
            succession: Succession::new(Arc::clone(&judge)).into(),
            judge,
            digests: RefCell::default(),
            has_lost: false.into(),
        });
        Self {
            nodes: std::array::from_fn(|number| Node::new(number, &common, chance.fork())),
            common,
            clock,
            chance,
        }
    }

    fn note(&self, line: std::fmt::Arguments<'_>) {
        self.common.judge.lock().note(line);
    }

    /// The last to claim the lease.
    fn holder(&self) -> usize {
        let name = &self.common.server.lock().tables.lease.holder.name;
        (0..HOSTS).find(|host| name_of(*host) == *name).unwrap_or(0)
    }

    fn serving(&self) -> Option<Rc<Host>> {
        self.nodes.iter().find_map(Node::serving)
    }

    fn step(&mut self, step: &Step) -> Checked {
        self.note(format_args!("step {}: {:?}", step.number, step.action));
        self.chance.seed(step.chance);
        self.common.server.lock().rng = self.chance.fork();
        let some = [self.holder(), self.chance.usize(..HOSTS)][self.chance.usize(..2)];
        let (machine, whom) = (&mut self.nodes[some].machine, Whom::Host(some));
        let client = step.number;
        match step.action {
            Action::Ask(ref request) => self.visit(|host| host.ask(client, request, false))?,
            Action::AskAndVanish(ref request) => {
                self.visit(|host| host.ask(client, request, true))?
            }
            Action::Order(queue, order) => self.visit(|host| host.order(client, queue, order))?,
            Action::FailNextStart => self.visit(Host::fail_next_start)?,
            Action::Pass(millis) => drop(self.pass_until(millis, |_| false)?),
            Action::Audit => self.audit()?,
            Action::SetClock { by } => machine.set_clock(by),
            Action::FillDisk { completely } => machine.fill_disk(completely),
            Action::FreeDisk => self.nodes.iter().for_each(|node| node.machine.free_disk()),
            Action::FailDisk { after_calls } => {
                machine.disk.state().fails_after = Some(after_calls)
            }
            Action::Stall(millis) => self.harm(whom, Harm::CutOff(millis)),
            Action::Freeze(millis) => self.harm(Whom::Owner, Harm::Freeze(millis)),
            Action::Die { after_calls, .. } => self.harm(whom, Harm::Die(after_calls)),
            Action::Restart(end) => self.harm(whom, Harm::End(end, 0)),
            Action::Damage => self.harm(whom, Harm::DamageFile),
            Action::Fault(ref fault) => self.cause(fault.clone()),
            Action::Spread(_) | Action::Payments(_) | Action::Consumers(_) => {
                unreachable!("only a fleet has these")
            }
        }
        // A statement takes several.
        for _ in 0..2 * step.moves {
            if !self.make_a_move()? {
                break;
            }
        }
        Ok(())
    }

    /// A client waits a little for an owner, and goes to any host that takes itself for one.
    fn visit(&mut self, act: impl FnOnce(&Host)) -> Checked {
        let is_awake = |node: &Node| {
            let process = node.process.as_ref().filter(|_| !node.is_still());
            process.is_some_and(|it| it.member.is_confirmed() && it.host().is_some())
        };
        let has_owner = |cluster: &Self| cluster.nodes.iter().any(is_awake);
        if !has_owner(self) {
            self.pass_until(2 * BEAT, has_owner)?;
        }
        let hosts: Vec<_> = self.nodes.iter().filter_map(Node::host).collect();
        if let Some(host) = self.chance.choice(hosts) {
            *host.chance.borrow_mut() = self.chance.fork();
            act(&host);
        }
        Ok(())
    }

    fn cause(&mut self, fault: Fault) {
        let server = &self.common.server;
        match fault {
            Fault::Traps(traps) => server.lock().traps.extend(traps),
            Fault::DatabaseCrashes(time) => server.lock().crash(time),
            Fault::DatabaseFull(time) => server.lock().full_until = self.clock.ran() + time,
            Fault::Harm(whom, harm) => self.harm(whom, harm),
            Fault::Handover { to } => {
                if let Some(process) = &self.nodes[self.holder()].process {
                    process.member.name_successor(&name_of(to));
                    process.is_leaving.set(true);
                }
            }
        }
    }

    fn harm(&mut self, whom: Whom, harm: Harm) {
        match whom {
            Whom::Owner => self.nodes[self.holder()].harm(harm),
            Whom::Host(host) => self.nodes[host].harm(harm),
            Whom::All => self.nodes.iter_mut().for_each(|node| node.harm(harm)),
        }
    }

    /// The owner is compared with the oracle now, and each follower when it has caught up.
    fn audit(&mut self) -> Checked {
        self.come_to_rest()?;
        // Each question costs a turn, and the first may remove what has expired.
        self.serving().inspect(|host| host.turn());
        self.come_to_rest()?;
        for (number, node) in self.nodes.iter().enumerate() {
            if let Some(host) = node.serving() {
                host.audit();
                self.common.compare(number, host.store().digest());
            }
            if let Some(process) = &node.process {
                process.owes_digest.set(node.host().is_none());
            }
        }
        self.verdict()
    }
}
