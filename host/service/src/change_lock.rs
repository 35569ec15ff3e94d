//! Makes a restricted caller's change to definitions atomic with its permission checks.
//!
//! The rights that a change needs depend on the present queues, exchanges and bindings. Two
//! concurrent changes could each pass their checks, although neither is allowed after the other.
//! Operators and administrators take no lock, so their changes can still share a commit.

use oncue_access::identity::Right;
use tokio::sync::Mutex;

use crate::error::Result;
use crate::session::Session;

/// The lock that restricted callers share. Its value is whether the last holder's request was
/// cancelled, which can leave a command waiting in the queue manager.
#[derive(Default)]
pub(crate) struct ChangeLock(Mutex<bool>);

impl Session {
    /// Runs `work`, which checks and makes a change, while no other restricted caller does so.
    /// `work` must not wait for anything that a client controls.
    pub(crate) async fn serialized<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        if self.identity().role.gives(Right::Define) {
            return work.await;
        }
        let mut is_unfinished = self.limits().changing.0.lock().await;
        if *is_unfinished {
            self.handle().finish_commands().await?;
        }
        self.check_credentials()?;
        *is_unfinished = true;
        let result = work.await;
        *is_unfinished = false;
        result
    }
}
