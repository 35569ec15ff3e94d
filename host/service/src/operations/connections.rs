//! What operators do with the connections of AMQP clients.

use oncue_api_types::ConnectionView;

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
        for consumer in consumers.list(None, &self.visible()) {
            let id = consumer.client.connection;
            if let Ok(index) = connections.binary_search_by_key(&id, |it| it.id) {
                connections[index].consumers += 1;
            }
        }
        for connection in &mut connections {
            connection.unacked = consumers.unacked_of(connection.id);
        }
        Ok(connections)
    }

    /// Asks a connection to close. As when the client closes it, this can delete exclusive and
    /// auto-delete queues, and releases the unacknowledged messages of the other queues.
    pub async fn close(self, id: u64) -> Result<()> {
        let work = async { self.service.0.connections.close(id) };
        self.perform(CloseConnection, OnObject(&id.to_string()), work)
            .await
    }
}
