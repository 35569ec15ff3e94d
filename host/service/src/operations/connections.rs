//! What operators do with the connections of AMQP clients.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use oncue_api_types::{ConnectionView, DeletedQueue};
use oncue_core::names::QueueName;
use oncue_manager::contract::status::VisibleQueues;

use super::facet::facet;
use crate::error::Result;
use crate::operation::Operation::*;
use crate::session::Subject::*;

facet!(Connections, connections, "client connections");

impl Connections<'_> {
    /// Returns the open connections, oldest first.
    pub fn list(self) -> Result<Vec<ConnectionView>> {
        self.authorize(ListConnections, OnHost)?;
        let mut connections = self.service.0.connections.list();
        let consumers = self.handle().consumers();
        // The connection of each queue's consumers, or `None` if they are on several.
        let mut sole_readers: BTreeMap<QueueName, Option<u64>> = BTreeMap::new();
        for consumer in consumers.list(None, &self.visible()) {
            let id = consumer.client.connection;
            if let Ok(index) = connections.binary_search_by_key(&id, |it| it.id) {
                connections[index].consumers += 1;
            }
            let reader = sole_readers.entry(consumer.queue).or_insert(Some(id));
            *reader = reader.filter(|other| *other == id);
        }
        for (queue, reader) in sole_readers {
            if let Some(id) = reader
                && let Ok(index) = connections.binary_search_by_key(&id, |it| it.id)
                && let Some(messages) = self.handle().declared().auto_delete_depth(&queue)
            {
                let deleted = DeletedQueue {
                    queue,
                    messages,
                    exclusive: false,
                };
                connections[index].deleted_on_close.push(deleted);
            }
        }
        for connection in &mut connections {
            connection.unacked = consumers.unacked_of(connection.id);
            let deleted = &mut connection.deleted_on_close;
            deleted.extend(self.exclusive_queues(connection.id));
            deleted.sort_by_key(|it| Reverse(it.messages));
        }
        Ok(connections)
    }

    /// Returns the exclusive queues of connection `id`, omitting any that the client may not see.
    fn exclusive_queues(self, id: u64) -> Vec<DeletedQueue> {
        let Some(owner) = self.service.0.connections.owner_of(id) else {
            return Vec::new();
        };
        let queues = self.handle().declared().exclusive_depths(&owner);
        queues
            .into_iter()
            .filter(|(queue, _)| self.identity().sees(queue))
            .map(|(queue, messages)| DeletedQueue {
                queue,
                messages,
                exclusive: true,
            })
            .collect()
    }

    /// Returns the queues that connection `id` consumes or owns, even those that the client may not
    /// see.
    fn used_queues(self, id: u64) -> BTreeSet<QueueName> {
        let all = VisibleQueues::by(|_| true);
        let mut consumers = self.handle().consumers().list(None, &all);
        consumers.retain(|it| it.client.connection == id);
        let mut queues: BTreeSet<_> = consumers.into_iter().map(|it| it.queue).collect();
        if let Some(owner) = self.service.0.connections.owner_of(id) {
            let owned = self.handle().declared().exclusive_depths(&owner);
            queues.extend(owned.into_iter().map(|(queue, _)| queue));
        }
        queues
    }

    /// Asks a connection to close. As when the client closes it, this can delete exclusive and
    /// auto-delete queues, and releases the unacknowledged messages of the other queues.
    pub async fn close(self, id: u64) -> Result<()> {
        let work = async {
            for queue in self.used_queues(id) {
                self.check_consumer_stop(&queue)?;
            }
            self.service.0.connections.close(id)
        };
        self.perform(CloseConnection, OnObject(&id.to_string()), work)
            .await
    }
}
