//! A scripted client with one receiver. It polls only when the product has woken it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use fastrand::Rng;
use oncue_core::exchange::ExchangeName;
use oncue_core::message::Body;
use oncue_manager::ApiError;
use oncue_manager::api::Receiver;
use oncue_manager::contract::consumer::{
    self, ConsumerEvent, ConsumerId, Delivery, Ending, Outcome, Subscribe,
};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::routing::{Publish, Routed};

use super::Shared;
use super::ledger::Judged;
use crate::auditor::Promise;
use crate::fleet::ManagerProcess;
use crate::plan::{Deed, OUT, Queue, Submission, label_of, name};

/// The prefetch that the consumers of the last client share.
const SHARED_PREFETCH: usize = 3;

/// One transaction in this many includes an invalid message, and so must be refused.
const REFUSED_ONE_IN: u8 = 10;

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct Subscription {
    queue: Queue,
    prefetch: usize,
    auto_ack: bool,
    is_cancelled: bool,
}

pub(super) struct Client {
    number: usize,
    shared: Arc<Shared>,
    receiver: Receiver,
    woken: Arc<Woken>,
    pub(super) is_reading: bool,
    shared_prefetch: usize,
    subscriptions: BTreeMap<ConsumerId, Subscription>,
    /// The job and the subscription of each unacknowledged delivery.
    unacked: BTreeMap<u64, (usize, Option<ConsumerId>)>,
    /// The jobs whose ack or rejection has been flushed, and has no result yet.
    flushed: Vec<usize>,
}

impl Client {
    pub(super) fn connect(number: usize, manager: &ManagerProcess, shared: &Arc<Shared>) -> Self {
        let client = consumer::Client {
            connection: number as u64,
            channel: 1,
        };
        let consumers = manager.handle.consumers();
        let mut receiver = consumers.open(client, "app".to_owned(), manager.spawner());
        let shared_prefetch = SHARED_PREFETCH * usize::from(number + 1 == crate::plan::CLIENTS);
        receiver.set_shared_prefetch(shared_prefetch as u32);
        Self {
            number,
            shared: Arc::clone(shared),
            receiver,
            woken: Arc::new(Woken(true.into())),
            is_reading: true,
            shared_prefetch,
            subscriptions: BTreeMap::new(),
            unacked: BTreeMap::new(),
            flushed: Vec::new(),
        }
    }

    pub(super) fn act(&mut self, deed: Deed, manager: &ManagerProcess, chance: &mut Rng) -> Judged {
        match deed {
            Deed::Subscribe {
                queue,
                prefetch,
                auto_ack,
            } => {
                let request = Subscribe {
                    auto_ack,
                    ..Subscribe::new(name(queue), prefetch)
                };
                let id = self.receiver.subscribe(request).map_err(untrue)?;
                let subscription = Subscription {
                    queue,
                    prefetch: prefetch as usize,
                    auto_ack,
                    is_cancelled: false,
                };
                self.subscriptions.insert(id, subscription);
            }
            Deed::Cancel => {
                let mut all = self.subscriptions.iter_mut();
                if let Some((id, oldest)) = all.find(|(_, it)| !it.is_cancelled) {
                    oldest.is_cancelled = true;
                    self.receiver.cancel(*id);
                }
            }
            Deed::Get(queue) => {
                let got = self.receiver.get(&name(queue), false).map_err(untrue)?;
                got.map_or(Ok(()), |(delivery, _)| self.receive(&delivery))?;
            }
            Deed::Read(is_reading) => self.is_reading = is_reading,
            Deed::Settle {
                outcome,
                multiple,
                how,
            } => {
                if let Some(&tag) = chance.choice(self.unacked.keys()) {
                    (self.receiver.settle(tag, multiple, outcome)).map_err(untrue)?;
                    let tags = if multiple { 0..=tag } else { tag..=tag };
                    let is_invalid = how == Submission::Commit && chance.u8(..REFUSED_ONE_IN) == 0;
                    self.submit(tags, outcome, (how, is_invalid), manager)?;
                }
            }
            Deed::Close(ending) => self.close(ending),
        }
        Ok(())
    }

    fn submit(
        &mut self,
        tags: std::ops::RangeInclusive<u64>,
        outcome: Outcome,
        (how, is_invalid): (Submission, bool),
        manager: &ManagerProcess,
    ) -> Judged {
        if how == Submission::Rollback {
            self.shared.reach("rolled back");
            self.receiver.rollback();
            return Ok(());
        }
        let settled = self.unacked.extract_if(tags, |_, _| true);
        let mut jobs = Vec::from_iter(settled.map(|(_, (job, _))| job));
        let open = Arc::new(());
        // A refused transaction must leave its jobs on their queues.
        let effect = if is_invalid { Outcome::Return } else { outcome };
        for job in &jobs {
            let mut ledger = self.shared.ledger.lock();
            ledger.submitted(*job, effect, how == Submission::Commit);
            // A flush drops `open` when this function returns.
            ledger.job(*job).transaction = Arc::downgrade(&open);
            ledger.job(*job).is_flushed = how == Submission::Flush;
        }
        jobs.retain(|_| outcome != Outcome::Return);
        if how == Submission::Flush {
            self.flushed.extend(jobs);
            self.woken.wake_by_ref();
            self.receiver.flush();
            return Ok(());
        }
        let acked = jobs.iter().filter(|_| outcome == Outcome::Ack);
        let publishes = acked.map(receipt).chain(is_invalid.then(invalid_receipt));
        let routed: Result<Vec<_>, _> = publishes.map(|it| stage(manager, it)).collect();
        let commit = self.receiver.commit_routed(routed.map_err(untrue)?, None);
        let shared = Arc::clone(&self.shared);
        manager.spawn(|_| async move {
            let result = commit.await;
            drop(open);
            match result {
                Ok(_) => shared.ledger.lock().confirmed(&jobs),
                Err(_) => shared.reach("transaction refused"),
            }
        });
        Ok(())
    }

    fn close(&mut self, ending: Ending) {
        for (job, _) in std::mem::take(&mut self.unacked).into_values() {
            let mut ledger = self.shared.ledger.lock();
            let job = ledger.job(job);
            if job.was_lost && ending == Ending::Lost {
                self.shared.reach("lost twice");
            }
            (job.holder, job.was_lost) = (None, job.was_lost || ending == Ending::Lost);
        }
        self.receiver.close(ending);
    }

    /// Collects what the receiver has, if it has woken the client. Returns whether it had.
    pub(super) fn poll(&mut self) -> Result<bool, (Promise, String)> {
        if !self.is_reading || !self.woken.0.swap(false, Ordering::Relaxed) {
            return Ok(false);
        }
        let waker = Waker::from(Arc::clone(&self.woken));
        let (cx, mut events) = (&mut Context::from_waker(&waker), Vec::new());
        // Asked first, because a failure is reported before its flush ends.
        let is_flushed = self.receiver.poll_flushed(cx).is_ready();
        while self.receiver.poll_events(cx, 1_000, &mut events).is_ready() {}
        for event in events {
            match event {
                ConsumerEvent::Delivery(delivery) => self.receive(&delivery)?,
                ConsumerEvent::Cancelled { reason, .. } => return Err(untrue(reason)),
                ConsumerEvent::Failed(_) => self.flushed.clear(),
            }
        }
        if is_flushed {
            let flushed = std::mem::take(&mut self.flushed);
            self.shared.ledger.lock().confirmed(&flushed);
        }
        Ok(true)
    }

    fn receive(&mut self, delivery: &Delivery) -> Judged {
        let job = match &delivery.message.body {
            Body::Whole(body) => label_of(body).parse().map_err(untrue)?,
            Body::Stored { .. } => return Err(untrue("a delivery has no body")),
        };
        let (number, id, redelivered) = (self.number, delivery.consumer, delivery.redelivered);
        (self.shared.journal.lock()).note(format_args!("  client {number} gets job {job}"));
        if redelivered {
            self.shared.reach("redelivered");
        }
        if id.is_some_and(|id| !self.has_credit(id)) {
            let detail = format!("client {number} gets job {job} beyond its prefetch");
            return Err((Promise::Limits, detail));
        }
        let mut ledger = self.shared.ledger.lock();
        ledger.delivered(job, number, id.is_some(), redelivered)?;
        if id.is_some_and(|id| self.subscriptions[&id].auto_ack) {
            ledger.submitted(job, Outcome::Ack, false);
        } else {
            self.unacked.insert(delivery.tag, (job, id));
        }
        Ok(())
    }

    fn has_credit(&self, id: ConsumerId) -> bool {
        let subscription = &self.subscriptions[&id];
        let pushed = || self.unacked.values().filter_map(|(_, by)| *by);
        let is_below = |limit, count| limit == 0 || count < limit;
        subscription.auto_ack
            || (is_below(
                subscription.prefetch,
                pushed().filter(|by| *by == id).count(),
            ) && is_below(self.shared_prefetch, pushed().count()))
    }

    /// Returns whether the client must be sent any message that is ready on `queue`.
    pub(super) fn awaits(&self, queue: Queue) -> bool {
        let wants = |(id, it): (&ConsumerId, &Subscription)| {
            it.queue == queue && !it.is_cancelled && self.has_credit(*id)
        };
        let mut ledger = self.shared.ledger.lock();
        let is_isolating = self.unacked.values().any(|it| ledger.job(it.0).was_lost);
        self.is_reading && !is_isolating && self.subscriptions.iter().any(wants)
    }

    /// Returns whether messages of `queue` may be waiting for the client to read them.
    pub(super) fn may_have_unread(&self, queue: Queue) -> bool {
        !self.is_reading && self.subscriptions.values().any(|it| it.queue == queue)
    }
}

fn receipt(job: &usize) -> Publish {
    Publish {
        exchange: ExchangeName::default(),
        key: OUT.to_owned(),
        body: job.to_string().into(),
        options: PutOptions::default(),
    }
}

/// Returns a message that would expire before its delay ends. Routing accepts the message, and only
/// the commit refuses it.
fn invalid_receipt() -> Publish {
    let mut publish = receipt(&0);
    (publish.options.delay, publish.options.expiry) = (Some(2), Some(1));
    publish
}

/// Routes a message and pins its destinations, as a publish in an AMQP transaction does.
fn stage(manager: &ManagerProcess, publish: Publish) -> Result<Routed, ApiError> {
    let mut routed = manager.handle.exchanges().route(publish)?;
    manager.handle.exchanges().pin_destinations(&mut routed)?;
    Ok(routed)
}

fn untrue(error: impl std::fmt::Display) -> (Promise, String) {
    (Promise::TrueAnswers, error.to_string())
}
