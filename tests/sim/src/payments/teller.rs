//! The scripted handler that books payments, the same on a host and on a worker.

use std::sync::Arc;

use oncue_core::outcome::{CallEnd, Failure, Outcome};
use oncue_core::sql::{SqlAction, SqlRequest};
use oncue_manager::contract::database::Databases;
use oncue_manager::contract::database::simulated::SimulatedDatabase;
use oncue_manager::contract::port::{GetOptions, Got, PortError, PutOptions, PutRequest};
use oncue_manager::contract::task::{CallReport, Delivered, TaskCost};
use oncue_manager::tasks::{Handler, TaskSession, drain, trigger_style};
use parking_lot::Mutex;

use super::books::Books;
use crate::auditor::SharedAuditor;
use crate::fleet::{Site, Task, Workload};
use crate::plan::{Handling, OUT, label_of, name};
use crate::spread::guest::report;

/// The number of messages in a trigger-style unit of work.
const UNIT: usize = 2;

/// What outlives every process: the database, and the oracle.
pub(super) struct Bank {
    pub(super) database: SimulatedDatabase,
    pub(super) books: Mutex<Books>,
    pub(super) journal: SharedAuditor,
}

impl Workload for Bank {
    fn task(self: Arc<Self>, site: Site, session: Arc<TaskSession>) -> Task {
        let bank = self;
        Box::pin(
            Teller {
                bank,
                site,
                session,
            }
            .run(),
        )
    }

    fn databases(&self, site: &Site) -> Option<Arc<dyn Databases>> {
        Some(Arc::new(self.database.with_latency(site.clock.clone())))
    }
}

struct Teller {
    bank: Arc<Bank>,
    site: Site,
    session: Arc<TaskSession>,
}

impl Teller {
    async fn run(mut self) {
        let session = Arc::clone(&self.session);
        let work = async {
            if session.spec().component.style.works_the_queue() {
                let end = self.work_the_queue().await.unwrap_or_else(terminated);
                trigger_style::end(&session, report(end)).await;
            } else {
                drain::drain(&session, &mut self).await;
            }
        };
        tokio::select! {
            biased;
            () = session.stopped() => {}
            () = work => {}
        }
        session.finish(TaskCost::default());
    }

    async fn work_the_queue(&self) -> Result<CallEnd, PortError> {
        loop {
            for _ in 0..UNIT {
                let Got::Message(message) = self.session.get(GetOptions::default()).await? else {
                    return Ok(CallEnd::Ok);
                };
                let end = self.book(&message).await?;
                if end != CallEnd::Ok {
                    return Ok(end);
                }
            }
            self.session.commit().await?;
        }
    }

    async fn sql(&self, action: SqlAction) -> Result<(), PortError> {
        let database = None;
        // Errors of statements are ignored, so that the host must notice them.
        let result = self.session.sql(SqlRequest { database, action }).await;
        result.map(drop)
    }

    async fn query(&self, statement: String) -> Result<(), PortError> {
        let parameters = Vec::new();
        self.sql(SqlAction::Query {
            statement,
            parameters,
        })
        .await
    }

    async fn book(&self, message: &Delivered) -> Result<CallEnd, PortError> {
        let body = (self.session).read_body(message, 0, message.message.header.size)?;
        let number = label_of(&body).parse().expect("a payment's number");
        let handling = self.bank.books.lock().call_begins(number);
        self.note(number, handling);
        self.query(format!("insert {number}")).await?;
        let announcement = PutRequest {
            queue: name(OUT),
            body,
            options: PutOptions {
                persistent: Some(true),
                ..PutOptions::default()
            },
        };
        self.session.put_async(announcement).await?;
        let (reason, after) = ("scripted".to_owned(), None);
        match handling {
            Handling::Succeed => {}
            Handling::Dawdle => self.site.clock.wait(30).await,
            Handling::DeadlockOnce => self.query("deadlock".to_owned()).await?,
            Handling::IgnoreErrorOnce => self.query("nonsense".to_owned()).await?,
            Handling::Reconsider => {
                self.sql(SqlAction::Begin).await?;
                self.query(format!("insert {number}")).await?;
                self.sql(SqlAction::Rollback).await?;
            }
            Handling::RetryOnce => return Ok(CallEnd::Failed(Failure::Retry { reason, after })),
            Handling::Reject => return Ok(CallEnd::Failed(Failure::Reject(reason))),
        }
        Ok(CallEnd::Ok)
    }

    fn note(&self, number: usize, handling: Handling) {
        let (
            mut journal,
            Site {
                layout, address, ..
            },
        ) = (self.bank.journal.lock(), &self.site);
        let machine = layout.name(*address);
        journal.note(format_args!("  {machine}: payment {number}: {handling:?}"));
        if layout.is_worker(*address) {
            journal.reach("handled on a worker");
        }
    }
}

/// Returns how a call ends when the handler gives up on an error, or is terminated by it.
fn terminated(error: PortError) -> CallEnd {
    match error {
        PortError::Cut(detail) => CallEnd::Stopped {
            outcome: Outcome::Trapped,
            detail,
            backtrace: None,
        },
        error => CallEnd::HostFailed(error.to_string()),
    }
}

impl Handler for Teller {
    async fn call(&mut self, message: &Arc<Delivered>) -> CallReport {
        report(self.book(message).await.unwrap_or_else(terminated))
    }
}
