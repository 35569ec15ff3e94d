//! The oracle for consumers. It knows only what clients sent and what they were told.

use std::collections::BTreeMap;
use std::sync::Weak;

use oncue_manager::contract::consumer::Outcome;

use crate::auditor::Promise;
use crate::plan::{DEFINED, Queue};

pub(super) type Judged = Result<(), (Promise, String)>;

#[derive(Debug, Default)]
pub(super) struct Job {
    queue: Queue,
    /// The number of the first job of its group.
    group: Option<usize>,
    is_durable: bool,
    /// Whether the job was put during a pause that still lasts.
    is_paused: bool,
    has_seen_restart: bool,
    was_delivered: bool,
    /// Whether a connection was ever lost while it held the job.
    pub(super) was_lost: bool,
    pub(super) holder: Option<usize>,
    /// Whether the outcome of the job's last delivery was flushed, and so may wait for disk space.
    pub(super) is_flushed: bool,
    /// Alive while the transaction that settles the job's last delivery is being committed.
    pub(super) transaction: Weak<()>,
    /// Whether an ack was submitted without a receipt, with one, and whether a rejection was.
    is_acked: bool,
    is_acked_with_receipt: bool,
    is_rejected: bool,
    /// Whether a client knows that the job's ack or rejection is durable.
    is_confirmed: bool,
}

impl Job {
    fn may_be_gone(&self) -> bool {
        self.is_acked || self.is_acked_with_receipt || self.is_rejected
    }
}

/// Where the jobs have ended, as lists of their numbers.
pub(super) struct Census {
    pub(super) waiting: Vec<usize>,
    pub(super) receipts: Vec<usize>,
    pub(super) dead: Vec<usize>,
}

#[derive(Default)]
pub(super) struct Ledger {
    jobs: BTreeMap<usize, Job>,
}

impl Ledger {
    pub(super) fn job(&mut self, number: usize) -> &mut Job {
        self.jobs.get_mut(&number).expect("a job of the plan")
    }

    pub(super) fn put_begins(&mut self, queue: Queue, jobs: &[usize], is_group: bool, pause: bool) {
        for number in jobs {
            let job = Job {
                queue,
                group: is_group.then_some(jobs[0]),
                is_paused: pause,
                ..Job::default()
            };
            self.jobs.insert(*number, job);
        }
    }

    pub(super) fn put_ends(&mut self, jobs: &[usize]) {
        jobs.iter().for_each(|it| self.job(*it).is_durable = true);
    }

    pub(super) fn resumed(&mut self, queue: Queue) {
        let jobs = self.jobs.values_mut();
        jobs.for_each(|job| job.is_paused &= job.queue != queue);
    }

    pub(super) fn restarted(&mut self) {
        for job in self.jobs.values_mut() {
            (job.has_seen_restart, job.holder) = (true, None);
            job.is_flushed = false;
        }
    }

    /// Checks a delivery, and records that `client` holds the job.
    pub(super) fn delivered(
        &mut self,
        number: usize,
        client: usize,
        is_pushed: bool,
        redelivered: bool,
    ) -> Judged {
        let job = &self.jobs[&number];
        let is_ahead = |(other, it): (&usize, &Job)| {
            let is_unsettled = *other < number && !it.may_be_gone();
            job.group.is_some() && it.group == job.group && (it.holder.is_some() || is_unsettled)
        };
        let broken = if job.holder.is_some() || job.is_confirmed {
            Some(Promise::NothingTwice)
        } else if self.jobs.iter().any(is_ahead) {
            Some(Promise::Order)
        } else if redelivered != job.was_delivered && !(redelivered && job.has_seen_restart) {
            Some(Promise::TrueAnswers)
        } else {
            (is_pushed && job.is_paused).then_some(Promise::Limits)
        };
        if let Some(promise) = broken {
            let detail = format!("job {number} is delivered (redelivered: {redelivered}): {job:?}");
            return Err((promise, detail));
        }
        let job = self.job(number);
        (job.was_delivered, job.holder) = (true, Some(client));
        (job.is_flushed, job.transaction) = (false, Weak::new());
        Ok(())
    }

    pub(super) fn submitted(&mut self, number: usize, outcome: Outcome, has_receipt: bool) {
        let job = self.job(number);
        job.holder = None;
        match outcome {
            Outcome::Ack if has_receipt => job.is_acked_with_receipt = true,
            Outcome::Ack => job.is_acked = true,
            Outcome::Reject => job.is_rejected = true,
            Outcome::Return => {}
        }
    }

    pub(super) fn confirmed(&mut self, jobs: &[usize]) {
        jobs.iter().for_each(|it| self.job(*it).is_confirmed = true);
    }

    /// Returns the first broken promise.
    pub(super) fn check(&self, census: &Census) -> Judged {
        for (number, job) in &self.jobs {
            let times = |list: &[usize]| list.iter().filter(|other| *other == number).count();
            let [waiting, receipts, dead] =
                [&census.waiting, &census.receipts, &census.dead].map(|list| times(list));
            let may_vanish = job.is_acked || (job.is_rejected && job.queue != DEFINED);
            let is_missing = waiting + receipts + dead == 0;
            let broken = if waiting + receipts + dead > 1 || (job.is_confirmed && waiting > 0) {
                Promise::NothingTwice
            } else if dead > 0 && !job.is_rejected {
                Promise::Attempts
            } else if is_missing && !may_vanish && job.is_acked_with_receipt {
                Promise::WholeUnits
            } else if is_missing && !may_vanish && (job.is_durable || job.was_delivered) {
                Promise::NothingLost
            } else {
                continue;
            };
            let detail = format!(
                "job {number} is on its queue {waiting} times, has {receipts} receipts and is a \
                 dead letter {dead} times: {job:?}"
            );
            return Err((broken, detail));
        }
        Ok(())
    }
}
