//! From a seed to a plan for a manager whose queues are read by subscribed clients.

use fastrand::Rng;
use oncue_core::time::Millis;
use oncue_manager::contract::consumer::{Ending, Outcome};

use super::{Action, End, Layout, Plan, Queue, WORKER_TIMEOUT};

/// The queue that an operator has defined.
pub(crate) const DEFINED: Queue = "a";
/// The quorum queue that a client has declared.
pub(crate) const QUORUM: Queue = "c";
/// All queues that clients read. The second is a declared classic queue.
pub(crate) const CONSUMED: [Queue; 3] = [DEFINED, "b", QUORUM];

pub(crate) const CLIENTS: usize = 3;

#[derive(Clone, Debug)]
pub(crate) enum Occurrence {
    /// Puts the jobs with these numbers in one unit of work, as one group or as none.
    Put {
        queue: Queue,
        jobs: Vec<usize>,
        is_group: bool,
    },
    Client(usize, Deed),
    Pass(Millis),
    Pause(Queue, bool),
    /// Ends the manager and starts it again, on its other host if it has a shared store.
    Restart(End),
    DiskStalls(Millis),
    DiskIsFull(Millis),
}

/// What a client does.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Deed {
    Subscribe {
        queue: Queue,
        prefetch: u32,
        auto_ack: bool,
    },
    /// Cancels its oldest subscription.
    Cancel,
    Get(Queue),
    /// Starts or stops collecting its deliveries.
    Read(bool),
    /// Settles one of its messages, or all up to that one.
    Settle {
        outcome: Outcome,
        multiple: bool,
        how: Submission,
    },
    Close(Ending),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Submission {
    Flush,
    /// A transaction that also publishes a receipt for each acknowledged job.
    Commit,
    Rollback,
}

struct Draw {
    rng: Rng,
    jobs: usize,
}

impl Plan {
    /// Replaces the steps with those of a manager that has subscribed clients.
    #[must_use]
    pub fn consumers(mut self) -> Self {
        let mut rng = Rng::with_seed(!self.seed).fork();
        self.layout = Some(Layout {
            managers: 1,
            workers: 0,
            shared_stores: usize::from(rng.u8(..3) == 0),
            worker_timeout: WORKER_TIMEOUT,
            spares_hosts: false,
            prefetch: 1,
            channel_batch: 1,
        });
        let mut draw = Draw { rng, jobs: 0 };
        for step in &mut self.steps {
            step.action = Action::Consumers(draw.occurrence());
        }
        self.setup.sweep_period = 1_000;
        self.has_consumers = true;
        self
    }
}

impl Draw {
    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.rng.usize(..among.len())]
    }

    fn queue(&mut self) -> Queue {
        let any = self.pick(&CONSUMED);
        self.pick(&[DEFINED, any, any])
    }

    fn occurrence(&mut self) -> Occurrence {
        match self.rng.u8(..100) {
            0..15 => {
                let first = self.jobs;
                self.jobs += self.rng.usize(1..=6);
                Occurrence::Put {
                    queue: self.queue(),
                    jobs: (first..self.jobs).collect(),
                    is_group: self.rng.u8(..4) == 0,
                }
            }
            15..32 => Occurrence::Pass(self.pick(&[1, 1, 1, 40, 1_100])),
            32..35 => Occurrence::Pause(self.queue(), self.rng.bool()),
            35..37 => Occurrence::Restart(self.pick(&[End::Kill, End::PowerCut, End::Stop])),
            37..39 => Occurrence::DiskStalls(self.pick(&[2, 50])),
            39..41 => Occurrence::DiskIsFull(self.pick(&[2, 50])),
            _ => Occurrence::Client(self.rng.usize(..CLIENTS), self.deed()),
        }
    }

    fn deed(&mut self) -> Deed {
        use Outcome::{Ack, Reject, Return};
        use Submission::{Commit, Flush, Rollback};
        match self.rng.u8(..20) {
            0..5 => Deed::Subscribe {
                queue: self.queue(),
                prefetch: self.pick(&[0, 1, 1, 2, 3]),
                auto_ack: self.rng.u8(..12) == 0,
            },
            5 => Deed::Cancel,
            6 => Deed::Get(self.queue()),
            7 | 8 => Deed::Read(self.rng.bool()),
            9 | 10 => Deed::Close(self.pick(&[Ending::Orderly, Ending::Lost, Ending::Lost])),
            _ => Deed::Settle {
                outcome: self.pick(&[Ack, Ack, Ack, Return, Return, Reject]),
                multiple: self.rng.bool(),
                how: self.pick(&[Flush, Flush, Flush, Commit, Commit, Rollback]),
            },
        }
    }
}
