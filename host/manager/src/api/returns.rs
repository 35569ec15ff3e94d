//! Limits how many messages another queue manager can pass off as returning from a queue move.
//!
//! A returning message is exempt from its queue's limits and keeps its `put-by`, but only the
//! sender says that a message is one. The exemption therefore ends once as many messages have
//! returned as had left.

use std::collections::BTreeMap;

use oncue_core::names::{ManagerName, QueueName};
use serde::{Deserialize, Serialize};

use crate::contract::transfer::Carried;
use crate::queues::homes::{Homes, Shipment};

/// The messages that have returned from one queue manager, by queue. The counts are committed with
/// each batch from that manager.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Returns(BTreeMap<QueueName, Shipment>);

impl Returns {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the new count for `queue` if `carried` can be a message that a move has taken from
    /// here to the manager `from`. Pass the count to [`Self::record`] if the message is stored.
    pub(super) fn admit(
        &self,
        homes: &Homes,
        from: &ManagerName,
        queue: &QueueName,
        carried: &Carried,
    ) -> Option<Shipment> {
        if !carried.is_stray || carried.is_new {
            return None;
        }
        let shipped_to = homes.shipped_to.read();
        let (_, shipped) = shipped_to.get(queue).filter(|(to, _)| to == from)?;
        let returned = self.0.get(queue).filter(|it| it.id == shipped.id);
        let messages = returned.map_or(0, |it| it.messages) + 1;
        (messages <= shipped.messages).then_some(Shipment {
            messages,
            ..*shipped
        })
    }

    /// Records a count from [`Self::admit`]. The first count of a shipment removes obsolete ones.
    pub(super) fn record(&mut self, homes: &Homes, queue: QueueName, count: Shipment) {
        if count.messages == 1 {
            let shipped_to = homes.shipped_to.read();
            (self.0).retain(|queue, old| shipped_to.get(queue).is_some_and(|it| it.1.id == old.id));
        }
        self.0.insert(queue, count);
    }
}
