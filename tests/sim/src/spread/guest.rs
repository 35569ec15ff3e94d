//! Scripted handlers, the same on a host and on a worker.

use std::future::pending;
use std::sync::Arc;

use oncue_core::outcome::{CallEnd, Failure, Outcome};
use oncue_core::rollout::Side;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::Unit;
use oncue_manager::contract::port::{GetOptions, Got, PortError, PutOptions, PutRequest};
use oncue_manager::contract::task::{CallReport, Delivered, TaskCost};
use oncue_manager::tasks::{Handler, TaskSession, drain, trigger_style};
use parking_lot::Mutex;

use super::ledger::{Assignment, Ledger, SharedLedger};
use crate::fleet::{Site, Task, Workload};
use crate::plan::{Address, Conduct, DEFERRAL, MISSING, RECEIPTS, WORKER_TIMEOUT, name};

const DAWDLE: Millis = 20;

/// Ends the digest of a version that traps after its put.
pub(super) const BAD_VERSION: &str = "bad";

/// Messages of a unit in trigger style.
const UNIT: usize = 2;

impl Workload for Mutex<Ledger> {
    fn task(self: Arc<Self>, site: Site, session: Arc<TaskSession>) -> Task {
        let alive = self.lock().task_starts(site.address, session.spec());
        let guest = Guest {
            ledger: self,
            site,
            session,
        };
        Box::pin(async move {
            guest.run().await;
            drop(alive);
        })
    }

    fn submitted(&self, manager: Address, unit: &Unit) {
        self.lock().submitted(manager, unit);
    }
}

struct Guest {
    ledger: SharedLedger,
    site: Site,
    session: Arc<TaskSession>,
}

pub(crate) fn report(end: CallEnd) -> CallReport {
    CallReport {
        end,
        fuel: 1000,
        log_tail: String::new(),
    }
}

fn retry(reason: String) -> CallEnd {
    CallEnd::Failed(Failure::Retry {
        reason,
        after: None,
    })
}

impl Guest {
    async fn run(self) {
        let session = &self.session;
        if session.spec().component.style.works_the_queue() {
            tokio::select! {
                biased;
                () = session.stopped() => {}
                end = self.work_the_queue() => trigger_style::end(session, report(end)).await,
            }
        } else {
            let (guest, side) = (&self, Side::Current);
            drain::drain(session, &mut Versions { guest, side }).await;
        }
        session.finish(TaskCost::default());
    }

    async fn work_the_queue(&self) -> CallEnd {
        loop {
            for _ in 0..UNIT {
                let Ok(Got::Message(message)) = self.session.get(GetOptions::default()).await
                else {
                    return CallEnd::Ok;
                };
                let end = self.handle(&message, Side::Current).await;
                if end != CallEnd::Ok {
                    return end;
                }
            }
            if self.session.commit().await.is_err() {
                return CallEnd::Ok;
            }
        }
    }

    async fn handle(&self, delivered: &Delivered, side: Side) -> CallEnd {
        let body = match self
            .session
            .read_body(delivered, 0, delivered.message.header.size)
        {
            Ok(body) => body,
            Err(error) => return CallEnd::HostFailed(error.to_string()),
        };
        let Some(mut call) = self
            .ledger
            .lock()
            .call_begins(self.site.address, delivered, &body)
        else {
            return pending().await;
        };
        if let Some(next) = self.session.next_version().filter(|_| side == Side::Next) {
            self.ledger.lock().call_is_trial(call.number);
            if next.digest.ends_with(BAD_VERSION) {
                call.conduct = Conduct::Trap;
            }
        }
        let end = match self.act(&call).await {
            Ok(end) => end,
            Err(PortError::Full(why) | PortError::UnknownQueue(why)) => retry(why),
            Err(error) => CallEnd::HostFailed(error.to_string()),
        };
        self.ledger.lock().call_ends(call.number, &end);
        end
    }

    async fn act(&self, call: &Assignment) -> Result<CallEnd, PortError> {
        let (
            session,
            Site {
                layout,
                address,
                clock,
                ..
            },
        ) = (&self.session, &self.site);
        let note_to = |queue| PutRequest {
            queue: name(queue),
            body: call.onward.to_string().into(),
            options: PutOptions::default(),
        };
        let why = "scripted".to_owned();
        session
            .put_async(
                call.onward
                    .put(&call.parcel, *layout, layout.owner(*address)),
            )
            .await?;
        match call.conduct {
            Conduct::Succeed => {}
            Conduct::Dawdle => clock.wait(DAWDLE).await,
            Conduct::LoseLink => {
                self.site.lose_owner(WORKER_TIMEOUT * 3 / 2);
                clock.wait(WORKER_TIMEOUT * 3 / 2).await;
            }
            Conduct::Count => {
                let count = session.state_increment_async("", "count", 1).await?;
                clock.wait(1).await;
                let receipt = session.put_async(note_to(RECEIPTS)).await?;
                self.ledger.lock().call_counts(call.number, count, receipt);
            }
            Conduct::Misaddress => {
                if session.put_async(note_to(MISSING)).await.is_ok() {
                    self.ledger.lock().call_is_misled(call.number);
                }
            }
            Conduct::RetryOnce => return Ok(retry(why)),
            Conduct::DeferOnce => return Ok(CallEnd::Failed(Failure::Defer(DEFERRAL))),
            Conduct::Reject => return Ok(CallEnd::Failed(Failure::Reject(why))),
            Conduct::Poison if layout.is_worker(*address) => {
                self.site.exit();
                return pending().await;
            }
            Conduct::Trap | Conduct::Poison => {
                return Ok(CallEnd::Stopped {
                    outcome: Outcome::Trapped,
                    detail: why,
                    backtrace: None,
                });
            }
        }
        Ok(CallEnd::Ok)
    }
}

/// A guest that can be called as the current or the next version.
struct Versions<'a> {
    guest: &'a Guest,
    side: Side,
}

impl Handler for Versions<'_> {
    async fn call(&mut self, message: &Arc<Delivered>) -> CallReport {
        report(self.guest.handle(message, self.side).await)
    }

    fn choose(&mut self, side: Side) -> bool {
        self.side = side;
        true
    }
}
