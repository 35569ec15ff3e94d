//! Brings the counts of dead letters up to date before queues or plugins are shown.

use oncue_core::names::QueueName;

use crate::app::App;
use crate::content::off_the_loop;

/// Counts those of one queue, or of all. If that fails, the last counts are shown: a list of queues
/// is needed most when the store is in trouble.
pub(crate) async fn recount(app: &App, queue: Option<&QueueName>) {
    let holders = app.handle.uncounted_holders(queue);
    if holders.is_empty() {
        return;
    }
    let handle = app.handle.clone();
    if let Ok(Err(error)) = off_the_loop(move || handle.count_dead_letters(holders)).await {
        tracing::debug!("dead letters could not be counted: {}", error.message);
    }
}
