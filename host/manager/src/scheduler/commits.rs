//! Commits of the loop's own, and of tasks that are lost: submitted, polled in each turn, and what
//! they held given back when they are refused. The loop waits for none of them.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use oncue_core::unit_of_work::Unit;

use super::main_loop::Manager;
use crate::observe::traces::Span;
use crate::queues::event::LoopWaker;
use crate::queues::pending::{HeldBy, Pending};

impl Manager {
    /// Submits a commit of the manager's own. What `held` names is given back if it is refused.
    pub(crate) fn submit(&mut self, unit: Unit, held: Option<HeldBy>) {
        self.submit_traced(unit, held, Vec::new());
    }

    /// The same; `spans` are emitted once it is durable.
    pub(crate) fn submit_traced(&mut self, unit: Unit, held: Option<HeldBy>, spans: Vec<Span>) {
        let commit = self.shared.store.commit(unit);
        self.pending.push(Pending {
            commit,
            held,
            spans,
        });
    }

    /// Takes the answers that are there.
    pub(crate) fn poll_commits(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        let waker = Waker::from(Arc::new(LoopWaker(Arc::clone(&self.shared.inbox))));
        let mut context = Context::from_waker(&waker);
        let shared = Arc::clone(&self.shared);
        self.pending.retain_mut(
            |pending| match Pin::new(&mut pending.commit).poll(&mut context) {
                Poll::Pending => true,
                Poll::Ready(Ok(_)) => {
                    shared.emit_spans(std::mem::take(&mut pending.spans));
                    false
                }
                Poll::Ready(Err(error)) => {
                    tracing::warn!(%error, "a unit of work that no task waits for was refused");
                    shared.note_refusal(&error);
                    if let Some((owner, places)) = pending.held.take() {
                        shared.store.release(owner, &places);
                    }
                    false
                }
            },
        );
    }
}
