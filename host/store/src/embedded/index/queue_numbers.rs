//! The map from queue names to queue numbers, which can be read without locking the index.

use std::sync::Arc;

use oncue_core::names::QueueName;
use oncue_core::quick_hash::QuickMap;
use parking_lot::RwLock;

use crate::embedded::format::layout::QueueNo;

/// A thread-safe map from queue names to queue numbers. It is only changed while the index is
/// locked.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueueNumbers(Arc<RwLock<QuickMap<QueueName, QueueNo>>>);

impl QueueNumbers {
    pub(crate) fn get(&self, name: &QueueName) -> Option<QueueNo> {
        self.0.read().get(name).copied()
    }

    pub(crate) fn insert(&self, name: QueueName, number: QueueNo) {
        self.0.write().insert(name, number);
    }

    pub(crate) fn remove(&self, name: &QueueName) -> Option<QueueNo> {
        self.0.write().remove(name)
    }
}
