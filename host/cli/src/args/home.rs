//! Arguments of `queue move`.

use clap::Args;
use oncue_core::names::{ManagerName, QueueName};
use oncue_terminal::fields::queue_name;

pub(super) const MOVE_QUEUE: &str = "\
Examples:
  oncue queue move orders --to berlin

Run this command against the queue's current home, the queue manager that stores its messages. \
Messages keep their order, attempt counts and delays, but get new ids. Idempotency keys move with \
them; attributes, plugin state and dead letters do not. Gets are rejected until the move finishes. \
The move continues even if this command or a host is interrupted.

A move must not lift a restriction, so it is rejected until the new home has the same \
restrictions. These include a pause, a schedule, limits on calls to the queue's target service, \
and a rollback to an earlier plugin version. If the queue's handler has put messages for other \
queue managers, the move waits until they are sent.

To cancel a move, set --to to the queue manager that the queue is moving from. Messages that have \
already moved would return behind the messages that stayed, so such a cancel needs \
--allow-reorder. To preserve the order, let the move finish and then move the queue back.";

#[derive(Args, Debug)]
pub(crate) struct MoveQueueArgs {
    /// Name of the queue to move
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// Queue manager to move the queue to
    #[arg(long, value_name = "MANAGER")]
    pub(crate) to: ManagerName,
    /// Move the queue even if its plugin has key-value state here; that state stays behind
    #[arg(long)]
    pub(crate) leave_state: bool,
    /// Move the queue even if its plugin already has state at the destination, and use that state
    #[arg(long)]
    pub(crate) reuse_state: bool,
    /// Allow a cancel that reorders messages, or a move that could reorder outputs or failures
    #[arg(long)]
    pub(crate) allow_reorder: bool,
    /// Return as soon as the move has started
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Record the queue's new location on this queue manager only, without consulting the others.
    /// Use this if a queue manager is permanently lost, or if the managers disagree about which one
    /// stores the queue. Run it on every queue manager. Message order is not preserved
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not ask for confirmation of --force
    #[arg(long, short)]
    pub(crate) yes: bool,
}
