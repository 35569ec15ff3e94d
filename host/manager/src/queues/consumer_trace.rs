//! What consumers outside of the host do with a message, in its trace.
//!
//! A consumer's steps are moments, each a child of what the message carries, so that they are right
//! after a restart, too, when nobody remembers the get. Where the consumer says which place of its
//! own trace it asks from, the step has a link to it.

use oncue_core::message::Message;
use oncue_core::names::QueueName;
use oncue_core::trace::{TraceContext, state_of};
use oncue_core::unit_of_work::Disposition;

use super::ManagerState;
use crate::observe::traces::consumer::{Consumed, ConsumerAction};
use crate::observe::traces::{Span, What, new_span};

/// A step that is not yet durable.
pub(crate) struct ConsumerStep<'a> {
    pub(crate) queue: &'a QueueName,
    pub(crate) message: &'a Message,
    pub(crate) step: ConsumerAction,
    /// What becomes of the message.
    pub(crate) disposition: Option<&'a Disposition>,
    /// When it began, by [`ManagerState::trace_time`].
    pub(crate) began: u64,
    /// The place in the consumer's own trace.
    pub(crate) caller: Option<TraceContext>,
}

impl ConsumerStep<'_> {
    /// What is to be told once it is durable; nothing where the message's trace is not recorded.
    pub(crate) fn span(&self, shared: &ManagerState) -> Option<Span> {
        shared.tracer.as_ref()?;
        let header = &self.message.header;
        let context = TraceContext::of(&header.properties).filter(|context| context.sampled)?;
        let moved_to = match self.disposition {
            Some(Disposition::Move { to, .. }) => Some(to.clone()),
            _ => None,
        };
        Some(Span {
            context: context.at(new_span(&shared.random)),
            parent: Some(context.span),
            state: state_of(&header.properties).map(Into::into),
            began: self.began,
            ended: shared.trace_time().max(self.began),
            what: What::Consumer(Box::new(Consumed {
                queue: self.queue.clone(),
                message: header.id,
                size: header.size,
                backout_count: self.message.attempts.backout_count,
                step: self.step,
                moved_to,
            })),
            links: self.caller.into_iter().collect(),
            more_links: 0,
        })
    }

    /// Reports it.
    pub(crate) fn emit(&self, shared: &ManagerState) {
        shared.emit_spans(self.span(shared));
    }
}

impl ManagerState {
    /// Hands spans over, if anybody takes them.
    pub(crate) fn emit_spans(&self, spans: impl IntoIterator<Item = Span>) {
        if let Some(tracer) = &self.tracer {
            spans.into_iter().for_each(|span| tracer.emit(span));
        }
    }
}
