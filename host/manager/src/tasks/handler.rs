//! The handler as the message-style drain calls it.

use std::sync::Arc;
use std::time::Duration;

use oncue_core::rollout::Side;

use crate::contract::task::{CallReport, Delivered};

/// A handler as the message-style drain calls it: one message, one call. Implemented by the runtime
/// (an instance of a component) and by scripted tests.
pub trait Handler: Send {
    /// Calls the handler for one message, under all its limits, and says how that ended. After
    /// anything but [`CallEnd::Ok`] the instance is not used again.
    fn call(&mut self, message: &Arc<Delivered>) -> impl Future<Output = CallReport> + Send;

    /// Asked before each call during a rollout: makes it a call of that version, with its whole
    /// deadline. False if the handler does not have [`TaskSession::next_version`].
    fn choose(&mut self, side: Side) -> bool {
        side == Side::Current
    }

    /// Resolves when a task that has emptied its queue has waited long enough for the next message:
    /// some milliseconds. At once, where nothing is gained by waiting.
    fn idle_timeout(&mut self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// The drain holds no message and is about to take some. A handler on another machine says how
    /// many it wants at once.
    fn before_fetch(&mut self) -> Option<usize> {
        None
    }

    /// How long the last call took, where that differs from how long the drain waited for it.
    fn last_call_time(&self) -> Option<Duration> {
        None
    }

    /// The next call needs a new instance: this one may remember a call that does not count.
    fn discard_instance(&mut self) {}
}
