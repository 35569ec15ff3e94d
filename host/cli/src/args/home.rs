//! Arguments of `queue move`.

use clap::Args;
use oncue_core::names::{ManagerName, QueueName};
use oncue_terminal::fields::queue_name;

pub(super) const MOVE_QUEUE: &str = "\
Examples:
  oncue queue move orders --to berlin

Ask the present home. Messages keep their order, attempts and delays and get new ids; idempotency \
keys go along. Attributes, plugin state and dead letters stay. Gets are refused until the move has \
ended, and it goes on if this command or a host ends.

The move is refused unless the new home has the same pause, target limits, schedule and plugin \
rollback. It waits until the outputs of the queue's handler have left by their channels.

Naming the present home cancels a move. What has moved then comes back behind the rest; to keep \
the order, let it end and move back.";

#[derive(Args, Debug)]
pub(crate) struct MoveQueueArgs {
    /// The queue
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// The queue manager that is to be its home
    #[arg(long, value_name = "MANAGER")]
    pub(crate) to: ManagerName,
    /// Move although the state of the queue's plugin stays behind
    #[arg(long)]
    pub(crate) leave_state: bool,
    /// Move although the plugin has state at the new home, and go on with that
    #[arg(long)]
    pub(crate) reuse_state: bool,
    /// Return once the move has begun
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Change this manager alone, when another is lost or they disagree; keeps no order
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not ask before --force
    #[arg(long, short, requires = "force")]
    pub(crate) yes: bool,
}
