//! Scripted tasks in place of the sandbox.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use oncue_core::outcome::{CallEnd, Failure, Outcome};
use oncue_core::time::Millis;
use oncue_manager::contract::port::{GetOptions, Got, PortError};
use oncue_manager::contract::task::{CallReport, Delivered, TaskCost};
use oncue_manager::tasks::{Handler, StartError, TaskHost, TaskSession, drain, trigger_style};
use oncue_manager::{Clock, ManualClock};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::definitions::put_request;
use crate::auditor::{Call, SharedAuditor};
use crate::oracle::{Cause, Place, Standing};
use crate::plan::{Act, DEFERRAL, Letter, OUT, Queue, Setup, TRIGGER_STYLE, label_of, queue_of};

const DAWDLE: Millis = 20;
const DEADLINE: Millis = 200;

/// The delays and expiries of a slow handler's puts. The last would expire during the call if it
/// counted from the put.
const TIMERS: [(Option<Millis>, Option<Millis>); 4] = [
    (Some(30), None),
    (None, Some(100)),
    (Some(10), Some(100)),
    (None, Some(DAWDLE)),
];

/// Keeps started tasks until the host picks them up.
pub(super) struct Starter {
    pub(super) auditor: SharedAuditor,
    pub(super) started: Mutex<Vec<Arc<TaskSession>>>,
    pub(super) fails_next: AtomicBool,
}

impl TaskHost for Starter {
    fn workers(&self) -> usize {
        2
    }

    fn start(&self, session: Arc<TaskSession>) -> Result<(), StartError> {
        let (spec, mut auditor) = (session.spec(), self.auditor.lock());
        if self.fails_next.swap(false, Ordering::Relaxed) {
            auditor.start_fails(queue_of(&spec.queue));
            return Err(StartError("no instance".to_owned()));
        }
        auditor.task_starts(
            spec.id.0,
            queue_of(&spec.queue),
            spec.queue_attributes.trigger,
        );
        self.started.lock().push(session);
        Ok(())
    }
}

/// One task.
pub(super) struct Script {
    pub(super) session: Arc<TaskSession>,
    pub(super) auditor: SharedAuditor,
    pub(super) clock: Arc<ManualClock>,
    pub(super) setup: Setup,
    pub(super) vanished: Notify,
}

impl Script {
    pub(super) async fn run(self) {
        let work = async {
            match self.queue() {
                TRIGGER_STYLE => self.work_the_queue().await,
                _ => drain::drain(&self.session, &mut &self).await,
            }
            self.session.finish(TaskCost::default());
        };
        let was_lost = tokio::select! {
            biased;
            () = work => false,
            () = self.vanished.notified() => true,
        };
        self.auditor.lock().task_ends(self.id(), was_lost);
    }

    fn id(&self) -> u64 {
        self.session.spec().id.0
    }

    fn queue(&self) -> Queue {
        queue_of(&self.session.spec().queue)
    }

    async fn wait(&self, millis: Millis) {
        self.clock.sleep(Duration::from_millis(millis)).await;
    }

    /// Trigger style: units of up to `batch` messages, until none is left or one fails.
    async fn work_the_queue(&self) {
        loop {
            let (mut calls, mut end, mut hop) = (Vec::new(), CallEnd::Ok, 0);
            while end == CallEnd::Ok
                && calls.len() < self.setup.batch
                && let Ok(Got::Message(message)) = self.session.get(GetOptions::default()).await
            {
                hop = message.message.header.hop_count.max(hop);
                end = self.handle(&message, hop, &mut calls).await;
            }
            let is_full = calls.len() == self.setup.batch;
            let report = self.report(calls, end);
            match report.end {
                CallEnd::Ok if is_full => {
                    if self.session.commit().await.is_err() {
                        return trigger_style::end(&self.session, report).await;
                    }
                }
                CallEnd::Failed(Failure::Retry { .. }) => {
                    self.session.backout().await;
                    self.wait(DAWDLE).await;
                }
                _ => return trigger_style::end(&self.session, report).await,
            }
        }
    }

    /// Plays the next act of a message's script, and adds it to `calls`.
    async fn handle(&self, delivered: &Delivered, hop: u8, calls: &mut Vec<Call>) -> CallEnd {
        let message = &delivered.message;
        let sequence = message.header.id.sequence;
        let body = self
            .session
            .read_body(delivered, 0, message.header.size)
            .unwrap_or_default();
        let act = self.auditor.lock().call_begins(self.id(), sequence, &body);
        let act = act.unwrap_or(Act::HostFails);
        let mut call = Call {
            sequence,
            before: Standing::new(self.queue(), Place::Free, message.attempts),
            puts: Vec::new(),
            counted: matches!(act, Act::Count | Act::BackOut),
        };
        let written = self.write(act, &label_of(&body), hop + 1, &mut call);
        calls.push(call);
        self.end(if written.is_ok() { act } else { Act::BackOut })
            .await
    }

    fn write(&self, act: Act, label: &str, hop: u8, call: &mut Call) -> Result<(), PortError> {
        let onward = match act {
            Act::PutTo(queue) => Some((queue, Act::Succeed)),
            Act::Loop => Some((self.queue(), Act::Loop)),
            _ => None,
        };
        let (delay, expiry) = match act {
            Act::Dawdle | Act::Count if self.setup.has_timed_puts => {
                TIMERS[call.sequence.0 as usize % TIMERS.len()]
            }
            _ => (None, None),
        };
        for (queue, act) in std::iter::once((OUT, Act::Succeed)).chain(onward) {
            let letter = Letter {
                label: format!("{label}/{queue}"),
                queue,
                delay,
                expiry,
                script: vec![act],
                ..Letter::default()
            };
            self.session.put(put_request(&letter))?;
            call.puts
                .push((Arc::new(letter), hop, self.auditor.lock().now()));
        }
        if call.counted {
            self.session.state_increment("", "count", 1)?;
        }
        Ok(())
    }

    async fn end(&self, act: Act) -> CallEnd {
        let why = || "scripted".to_owned();
        let stopped = |outcome| CallEnd::Stopped {
            outcome,
            detail: why(),
            backtrace: None,
        };
        match act {
            Act::Succeed | Act::PutTo(_) | Act::Loop => CallEnd::Ok,
            Act::Dawdle | Act::Count => {
                self.wait(DAWDLE).await;
                CallEnd::Ok
            }
            Act::BackOut => CallEnd::Failed(Failure::Retry {
                reason: why(),
                after: None,
            }),
            Act::Reject => CallEnd::Failed(Failure::Reject(why())),
            Act::Defer => CallEnd::Failed(Failure::Defer(DEFERRAL)),
            Act::Trap => stopped(Outcome::Trapped),
            Act::Hang => {
                self.wait(DEADLINE).await;
                stopped(Outcome::PastDeadline)
            }
            Act::HostFails => CallEnd::HostFailed(why()),
            Act::Vanish => {
                self.vanished.notify_one();
                std::future::pending().await
            }
        }
    }

    fn report(&self, calls: Vec<Call>, end: CallEnd) -> CallReport {
        let cause = match end {
            CallEnd::Ok => Some(Cause::Done),
            CallEnd::Failed(Failure::Reject(_)) => Some(Cause::Rejected),
            CallEnd::Failed(Failure::Defer(_)) => Some(Cause::Deferred),
            CallEnd::Failed(Failure::Retry { .. }) | CallEnd::Stopped { .. } => Some(Cause::Failed),
            CallEnd::HostFailed(_) => None,
        };
        self.auditor.lock().calls_end(self.id(), calls, cause);
        CallReport {
            end,
            fuel: 1000,
            log_tail: String::new(),
        }
    }
}

impl Handler for &Script {
    async fn call(&mut self, message: &Arc<Delivered>) -> CallReport {
        let mut calls = Vec::new();
        let end = self
            .handle(message, message.message.header.hop_count, &mut calls)
            .await;
        self.report(calls, end)
    }

    async fn idle_timeout(&mut self) {
        self.wait(self.setup.idle_wait).await;
    }
}
