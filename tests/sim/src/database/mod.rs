//! A database that is as nasty as the contract of `Connection` allows.
//!
//! A statement goes through its stages by itself, whatever becomes of the host that sent it.

mod line;
mod tables;

use std::io::ErrorKind;
use std::sync::{Arc, OnceLock};

use fastrand::Rng;
use oncue_core::time::Millis;
use oncue_manager::{Clock, ManualClock};
use parking_lot::Mutex;

pub(crate) use self::line::Client;
pub(crate) use self::tables::Tables;
use crate::plan::{HOSTS, Harm, Mishap, Sharing, Statement, TICK, Trap};

pub(crate) type SharedServer = Arc<Mutex<Server>>;

/// How a statement has ended for its sender. The first word counts.
type Reply = Arc<OnceLock<Result<(), ErrorKind>>>;
type Effect = Box<dyn FnOnce(&mut Tables) + Send>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Sent,
    /// An append holds the lease still.
    Locking,
    /// Others see it, and the standby may not have it yet.
    Committed,
    Answered,
}

struct UnderWay {
    host: usize,
    statement: Statement,
    mishap: Option<Mishap>,
    effect: Option<Effect>,
    reply: Reply,
    stage: Stage,
    due: Millis,
}

pub(crate) struct Server {
    pub(crate) tables: Tables,
    pub(crate) rng: Rng,
    pub(crate) sharing: Sharing,
    pub(crate) traps: Vec<Trap>,
    pub(crate) full_until: Millis,
    pub(crate) cut_off_until: [Millis; HOSTS],
    /// What a sprung trap does to a host, until the cluster has done it.
    pub(crate) harm: Option<(usize, Statement, Harm)>,
    /// What came about, until the cluster has counted it.
    pub(crate) reached: Vec<&'static str>,
    pub(crate) trace: Option<Vec<String>>,
    clock: Arc<ManualClock>,
    under_way: Vec<UnderWay>,
    /// Counts crashes and failovers. Each breaks the lines.
    generation: u64,
    down_until: Millis,
    /// The time by which every statement that lost its request or its response has timed out.
    lost_until: Millis,
    /// Until then the standby confirms nothing; then it takes over.
    fails_over_at: Option<Millis>,
    /// The tables before each commit that it has not confirmed.
    unconfirmed: Vec<Tables>,
    /// The server before the last failover, and until when it answers reads on its old lines.
    replaced: Option<(Tables, Millis)>,
}

impl Server {
    pub(crate) fn new(sharing: Sharing, clock: Arc<ManualClock>, rng: Rng) -> Self {
        Self {
            tables: Tables::default(),
            rng,
            sharing,
            traps: Vec::new(),
            full_until: 0,
            cut_off_until: [0; HOSTS],
            harm: None,
            reached: Vec::new(),
            trace: None,
            clock,
            under_way: Vec::new(),
            generation: 0,
            down_until: 0,
            lost_until: 0,
            fails_over_at: None,
            unconfirmed: Vec::new(),
            replaced: None,
        }
    }

    fn note(&mut self, line: std::fmt::Arguments<'_>) {
        if let Some(trace) = &mut self.trace {
            trace.push(line.to_string());
        }
    }

    /// Takes a statement from a line that was opened in that `generation`.
    fn receive(
        &mut self,
        (host, generation): (usize, u64),
        statement: Statement,
        effect: Effect,
    ) -> Reply {
        let (now, reply) = (self.clock.ran(), Reply::default());
        if now < self.cut_off_until[host] {
            self.note_lost();
            return reply;
        }
        if let Some((tables, until)) = &mut self.replaced
            && (generation + 1 == self.generation && now < *until && statement.is_read())
        {
            tables.now = self.clock.now();
            effect(tables);
            self.reached.push("read from a replaced server");
            return Arc::new(Ok(()).into());
        }
        if generation != self.generation || now < self.down_until {
            return Arc::new(Err(ErrorKind::ConnectionRefused).into());
        }
        let mishap = self.spring_trap(host, statement, &reply);
        let delay = match mishap {
            Some(Mishap::RequestLost) => {
                self.note_lost();
                return reply;
            }
            Some(Mishap::Late(delay)) => delay,
            _ => self.latency(),
        };
        self.under_way.push(UnderWay {
            host,
            statement,
            mishap,
            effect: Some(effect),
            reply: Arc::clone(&reply),
            stage: Stage::Sent,
            due: now + delay,
        });
        reply
    }

    fn execute_at_once<T>(&mut self, effect: impl FnOnce(&mut Tables) -> T) -> T {
        self.tables.now = self.clock.now();
        effect(&mut self.tables)
    }

    fn spring_trap(&mut self, host: usize, statement: Statement, reply: &Reply) -> Option<Mishap> {
        let found = self.traps.iter().position(|it| it.statement == statement)?;
        let trap = &mut self.traps[found];
        if trap.spares > 0 {
            trap.spares -= 1;
            return None;
        }
        let trap = self.traps.remove(found);
        self.note(format_args!("host {host} meets {trap:?}"));
        if trap.breaks_line {
            reply.get_or_init(|| Err(ErrorKind::ConnectionReset));
        }
        self.harm = trap.harm.map(|harm| (host, statement, harm));
        trap.mishap
    }

    fn latency(&mut self) -> Millis {
        u64::from(self.rng.u8(..100) < self.sharing.slow_percent) * TICK
    }

    fn is_locked(&self) -> bool {
        self.under_way.iter().any(|it| it.stage == Stage::Locking)
    }

    /// The statements that can go on to their next stage.
    pub(crate) fn movable(&self) -> impl Iterator<Item = usize> {
        (0..self.under_way.len()).filter(|index| {
            let (it, now) = (&self.under_way[*index], self.clock.ran());
            let waits = match it.stage {
                Stage::Sent => it.statement.writes_lease() && self.is_locked(),
                Stage::Committed => self.fails_over_at.is_some(),
                Stage::Locking | Stage::Answered => false,
            };
            !waits && it.due.max(self.down_until) <= now
        })
    }

    pub(crate) fn advance(&mut self, index: usize) {
        let (mut it, now) = (self.under_way.remove(index), self.clock.ran());
        let (stage, delay) = match (it.stage, it.mishap) {
            (Stage::Sent, _) if now < self.full_until && self.needs_room(it.statement) => {
                self.reached.push("database full");
                it.reply.get_or_init(|| Err(ErrorKind::StorageFull));
                return;
            }
            (Stage::Sent, Some(Mishap::Slow(delay))) if it.statement == Statement::Append => {
                (Stage::Locking, delay)
            }
            (Stage::Sent, _) if it.statement == Statement::Append => (Stage::Locking, 0),
            (Stage::Sent, Some(Mishap::Slow(delay))) => (self.execute(&mut it), delay),
            (Stage::Sent | Stage::Locking, _) => (self.execute(&mut it), self.latency()),
            (Stage::Committed, _) => (Stage::Answered, 0),
            (Stage::Answered, mishap) => {
                if mishap != Some(Mishap::AnswerLost) && self.cut_off_until[it.host] <= now {
                    it.reply.get_or_init(|| Ok(()));
                } else {
                    self.note_lost();
                }
                return;
            }
        };
        (it.stage, it.due) = (stage, now + delay);
        self.under_way.push(it);
    }

    /// A row that is replaced mostly finds room in its page.
    fn needs_room(&mut self, statement: Statement) -> bool {
        matches!(statement, Statement::Append | Statement::WritePart)
            || (!statement.is_read() && self.rng.u8(..8) == 0)
    }

    fn execute(&mut self, it: &mut UnderWay) -> Stage {
        if let Some(Mishap::Failover(after)) = it.mishap {
            self.fails_over_at.get_or_insert(self.clock.ran() + after);
        }
        let commits = self.tables.commits;
        let before = self.fails_over_at.map(|_| self.tables.clone());
        self.tables.now = self.clock.now();
        it.effect.take().expect("it runs once")(&mut self.tables);
        if self.tables.commits == commits {
            return Stage::Answered;
        }
        self.unconfirmed.extend(before);
        if it.reply.get().is_some() {
            self.reached.push("commit after its error");
        }
        let is_claim = |it: &UnderWay| (it.statement, it.stage) == (Statement::Claim, Stage::Sent);
        if it.stage == Stage::Locking && self.under_way.iter().any(is_claim) {
            self.reached.push("claim waits for an append");
        }
        let (epoch, end) = (self.tables.lease.epoch, self.end());
        let (host, statement) = (it.host, it.statement);
        self.note(format_args!(
            "{statement:?} of host {host}: epoch {epoch}, end {end}"
        ));
        Stage::Committed
    }

    /// The number of the last entry.
    pub(crate) fn end(&self) -> u64 {
        self.tables.log.keys().next_back().copied().unwrap_or(0)
    }

    /// What is committed stays. What is on its way may still arrive.
    pub(crate) fn crash(&mut self, down_for: Millis) {
        self.generation += 1;
        self.replaced = None;
        self.down_until = self.clock.ran() + down_for;
        self.under_way.retain(|it| {
            if it.stage != Stage::Answered {
                it.reply.get_or_init(|| Err(ErrorKind::ConnectionReset));
            }
            matches!(it.stage, Stage::Sent | Stage::Answered)
        });
    }

    /// The standby has none, some or all of the commits that it has not confirmed.
    pub(crate) fn fail_over_if_due(&mut self) {
        let now = self.clock.ran();
        if self.fails_over_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        self.crash(0);
        self.under_way.retain(|it| it.stage == Stage::Answered);
        self.replaced = Some((self.tables.clone(), now + self.rng.u64(..3) * 300));
        let arrived = self.rng.usize(..=self.unconfirmed.len()) * self.rng.usize(..2);
        if let Some(tables) = self.unconfirmed.drain(..).nth(arrived) {
            self.tables = tables;
            self.reached.push("commit taken back");
        }
        let (epoch, end) = (self.tables.lease.epoch, self.end());
        self.note(format_args!("fails over: epoch {epoch}, end {end}"));
    }

    /// Against the contract: it goes back to a backup.
    pub(crate) fn restore(&mut self, backup: Tables) {
        self.crash(0);
        self.under_way.clear();
        self.tables = backup;
    }

    /// No fault begins from now on.
    pub(crate) fn heal(&mut self) {
        self.traps.clear();
        self.sharing.slow_percent = 0;
        (self.full_until, self.down_until, self.cut_off_until) = (0, 0, [0; HOSTS]);
    }

    fn note_lost(&mut self) {
        self.lost_until = self.clock.ran() + self.sharing.timeout;
    }

    /// Returns how much longer a host may wait for a lost statement.
    pub(crate) fn wait_for_lost(&self) -> Millis {
        self.lost_until.saturating_sub(self.clock.ran())
    }

    /// Whether the faults that have begun are over.
    pub(crate) fn is_sound(&self) -> bool {
        let is_gone = |(_, until): &(Tables, Millis)| *until <= self.clock.ran();
        self.fails_over_at.is_none()
            && self.under_way.is_empty()
            && self.replaced.as_ref().is_none_or(is_gone)
    }
}
