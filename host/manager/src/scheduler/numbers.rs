//! The queue manager as a monitoring system sees it: one look at its state and its counts.
//!
//! Two looks, so that the first costs the same however many queues there are: sums over all queues
//! ([`MetricsView`]), and some queues one by one ([`QueuesView`]). The loop answers from memory;
//! what only the store knows (ages) is asked outside of it.

use super::catalog::Catalog;
use crate::contract::numbers::{MAX_QUEUES, QueueNumbers, QueuesView, QueuesWanted};

/// Returns the numbers of individual queues. The caller adds their ages.
pub(super) fn queues_view(catalog: &Catalog, wanted: &QueuesWanted) -> QueuesView {
    let mut view = QueuesView::default();
    for entry in catalog
        .queues
        .iter()
        .filter(|entry| wanted.is_wanted(entry))
    {
        view.matched += 1;
        if view.queues.len() < wanted.max.min(MAX_QUEUES) {
            view.queues.push(QueueNumbers::new(entry));
        }
    }
    view
}
