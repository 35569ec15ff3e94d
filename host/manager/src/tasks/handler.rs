//! The interface through which a task calls a handler once per message.

use std::sync::Arc;
use std::time::Duration;

use oncue_core::rollout::Side;

use crate::contract::task::{CallReport, Delivered};

/// A handler that is called once for each message. The runtime implements it with an instance of a
/// component, and tests implement it with scripts.
pub trait Handler: Send {
    /// Calls the handler for one message with all limits enforced, and reports the outcome. The
    /// instance is reused only if the outcome is `CallEnd::Ok`.
    fn call(&mut self, message: &Arc<Delivered>) -> impl Future<Output = CallReport> + Send;

    /// Selects whether the next call uses the old or the new version during a gradual rollout, and
    /// resets the call's deadline. Returns false if the new version
    /// ([`Task::next_version`](super::Task::next_version)) is requested but unavailable.
    fn choose(&mut self, side: Side) -> bool {
        side == Side::Current
    }

    /// Resolves when a task that has emptied its queue should stop waiting for the next message,
    /// usually after a few milliseconds. The default does not wait.
    fn idle_timeout(&mut self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Notifies the handler that messages are about to be fetched. A handler on a remote worker
    /// returns the number of messages to fetch at once. A local handler returns `None`.
    fn before_fetch(&mut self) -> Option<usize> {
        None
    }

    /// Returns the duration of the last handler call if it was measured elsewhere, such as on a
    /// remote worker. On `None`, the caller uses its own measurement.
    fn last_call_time(&self) -> Option<Duration> {
        None
    }

    /// Makes the next call use a new instance, because this one may have state from a discarded
    /// call.
    fn discard_instance(&mut self) {}
}
