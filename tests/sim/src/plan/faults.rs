//! What befalls hosts that share a store, and their database.

use fastrand::Rng;
use oncue_core::time::Millis;

use super::{Action, End, Plan, Step};

pub(crate) const HOSTS: usize = 3;
/// How long an owner may be silent.
pub(crate) const STORE_LEASE: Millis = 500;

/// What holds for a whole run on a shared store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sharing {
    /// After which a statement without an answer fails.
    pub(crate) timeout: Millis,
    /// Of requests and answers, so many take a tick.
    pub(crate) slow_percent: u8,
}

#[derive(Clone, Debug)]
pub(crate) enum Fault {
    /// Those for the same statement spring one after the other.
    Traps(Vec<Trap>),
    Harm(Whom, Harm),
    Handover {
        to: usize,
    },
    DatabaseCrashes(Millis),
    DatabaseFull(Millis),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Whom {
    Owner,
    Host(usize),
    All,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Harm {
    /// The process ends, and the next starts after that time.
    End(End, Millis),
    Freeze(Millis),
    /// Nothing passes between it and the database.
    CutOff(Millis),
    /// It dies in a call to its disk or tables, after so many.
    Die(u32),
    /// Its machine is replaced by an empty one.
    LoseCopy,
    /// A file of it is damaged while it is down.
    DamageFile,
    /// It loses one of its tables while it is down.
    LoseTable,
}

/// Waits for a statement of any host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trap {
    pub(crate) statement: Statement,
    /// So many pass first.
    pub(crate) spares: u8,
    pub(crate) mishap: Option<Mishap>,
    /// The sender has an error at once, while the statement goes on.
    pub(crate) breaks_line: bool,
    /// To the sender.
    pub(crate) harm: Option<Harm>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mishap {
    RequestLost,
    AnswerLost,
    /// It arrives after that time.
    Late(Millis),
    /// An append holds its lock so long; the answer to any other statement takes so long.
    Slow(Millis),
    /// The standby confirms neither it nor what follows, and takes over after that time.
    Failover(Millis),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Statement {
    Look,
    Claim,
    Beat,
    Fence,
    Release,
    Append,
    Read,
    BeginBase,
    WritePart,
    PublishBase,
    ReadPart,
    Prune,
    Announce,
    Roster,
}

impl Statement {
    pub(crate) fn is_read(self) -> bool {
        matches!(
            self,
            Self::Look | Self::Read | Self::ReadPart | Self::Roster
        )
    }

    pub(crate) fn writes_lease(self) -> bool {
        matches!(self, Self::Claim | Self::Beat | Self::Fence | Self::Release)
    }
}

type Kind = fn(&mut Draw) -> Fault;

/// Each kind of fault with the weights that a seed may give it.
const KINDS: [(Kind, [usize; 3]); 8] = [
    (Draw::conspire, [1, 3, 8]),
    (|draw| draw.trap(&[Statement::Append]), [1, 4, 8]),
    (Draw::trap_lease, [0, 3, 8]),
    (Draw::trap_read, [0, 2, 6]),
    (Draw::trap_base, [0, 2, 6]),
    (Draw::harm_host, [1, 3, 6]),
    (Draw::hand_over, [0, 1, 3]),
    (Draw::harm_database, [0, 1, 4]),
];

impl Plan {
    /// The same work for three hosts on a shared store, with faults in place of some steps.
    #[must_use]
    pub fn shared(mut self) -> Self {
        let mut draw = Draw(Rng::with_seed(!self.seed).fork());
        self.sharing = Some(Sharing {
            timeout: draw.pick(&[200, STORE_LEASE, 2 * STORE_LEASE]),
            slow_percent: draw.pick(&[0, 0, 5, 20]),
        });
        // It also sets when a base is due, the size of its parts, and how much log is kept.
        self.setup.layer_bytes = draw.pick(&[1_024, 4_096, 4_096, 32_768]);
        let mut kinds = Vec::new();
        for (kind, weights) in KINDS {
            kinds.extend(std::iter::repeat_n(kind, draw.pick(&weights)));
        }
        let percent = draw.pick(&[10, 20, 30]);
        for Step { action, .. } in &mut self.steps {
            if draw.0.u8(..100) < percent {
                *action = Action::Fault(draw.pick(&kinds)(&mut draw));
            }
        }
        self
    }
}

struct Draw(Rng);

impl Draw {
    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.0.usize(..among.len())]
    }

    /// Around a beat, the beats that are trusted, the lease, and an owner's patience.
    fn time(&mut self) -> Millis {
        self.pick(&[10, 50, 150, 350, 550, 700, 900, 2_000])
    }

    fn harm(&mut self) -> Harm {
        match self.0.u8(..12) {
            0..3 => Harm::End(self.pick(&[End::Kill, End::PowerCut]), self.time()),
            3..6 => Harm::Freeze(self.time()),
            6..8 => Harm::CutOff(self.time()),
            8..10 => Harm::Die(self.0.u32(..10)),
            _ => self.pick(&[Harm::LoseCopy, Harm::DamageFile, Harm::LoseTable]),
        }
    }

    fn trap(&mut self, statements: &[Statement]) -> Fault {
        use Mishap::{AnswerLost, Failover, Late, RequestLost, Slow};
        let time = self.time();
        let mishap = match self.0.u8(..4) {
            0 => self.pick(&[RequestLost, AnswerLost]),
            _ => self.pick(&[Late(time), Slow(time), Failover(time)]),
        };
        let harm = self.0.bool().then(|| self.harm());
        Fault::Traps(vec![Trap {
            statement: self.pick(statements),
            spares: self.pick(&[0, 0, 0, 1, 2]),
            mishap: (harm.is_none() || self.0.bool()).then_some(mishap),
            breaks_line: self.0.bool(),
            harm,
        }])
    }

    /// Faults that are hard together, and that chance alone seldom lines up.
    fn conspire(&mut self) -> Fault {
        use Mishap::{AnswerLost, Failover, Late, RequestLost, Slow};
        use Statement::{Append, Beat, Fence, PublishBase, ReadPart, Roster, WritePart};
        let meets = |statement, mishap| Trap {
            statement,
            spares: 0,
            mishap: Some(mishap),
            breaks_line: false,
            harm: None,
        };
        let breaks = |statement, mishap| Trap {
            breaks_line: true,
            ..meets(statement, mishap)
        };
        let harms = |statement, mishap, harm| Trap {
            harm: Some(harm),
            ..meets(statement, mishap)
        };
        let (time, death) = (self.time(), Harm::End(End::PowerCut, 10));
        let doubt = self.pick(&[
            RequestLost,
            AnswerLost,
            Slow(700),
            Late(time),
            Failover(time),
        ]);
        Fault::Traps(match self.0.u8(..8) {
            // An append arrives between the next owner's claim and its first entry.
            0 => vec![
                harms(Append, Late(750), Harm::Freeze(900)),
                meets(Append, Late(180)),
            ],
            // An owner wakes deposed, with a batch in doubt.
            1 => vec![harms(Append, doubt, Harm::Freeze(900))],
            // What should settle a doubt is in doubt itself.
            2 => vec![
                breaks(Append, doubt),
                breaks(Fence, self.pick(&[Late(time), Failover(time)])),
            ],
            // After a failover, epoch and beat are again those that a follower saw stand still.
            3 | 4 => vec![
                breaks(Beat, RequestLost),
                meets(Fence, Failover(650)),
                meets(Beat, Late(180)),
            ],
            5 => vec![harms(WritePart, doubt, death)],
            // The time in an answer is old when it is read.
            6 => vec![harms(Roster, Slow(10), Harm::Freeze(350)); HOSTS],
            _ => vec![
                harms(PublishBase, AnswerLost, Harm::LoseCopy),
                Trap {
                    spares: 1,
                    ..harms(ReadPart, AnswerLost, death)
                },
            ],
        })
    }

    fn trap_lease(&mut self) -> Fault {
        use Statement::{Beat, Claim, Fence, Release};
        self.trap(&[Claim, Claim, Fence, Fence, Beat, Release])
    }

    fn trap_read(&mut self) -> Fault {
        use Statement::{Look, Read, ReadPart, Roster};
        self.trap(&[Look, Look, Read, Read, ReadPart, ReadPart, Roster])
    }

    fn trap_base(&mut self) -> Fault {
        use Statement::{BeginBase, Prune, PublishBase, ReadPart, WritePart};
        self.trap(&[BeginBase, WritePart, PublishBase, Prune, ReadPart])
    }

    fn harm_host(&mut self) -> Fault {
        let whom = match self.0.u8(..8) {
            0 => Whom::All,
            1..4 => Whom::Owner,
            _ => Whom::Host(self.0.usize(..HOSTS)),
        };
        Fault::Harm(whom, self.harm())
    }

    fn hand_over(&mut self) -> Fault {
        Fault::Handover {
            to: self.0.usize(..HOSTS),
        }
    }

    fn harm_database(&mut self) -> Fault {
        match self.0.bool() {
            true => Fault::DatabaseCrashes(self.time()),
            false => Fault::DatabaseFull(self.time()),
        }
    }
}
