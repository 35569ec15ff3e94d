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
        Ok(self.service.0.connections.list())
    }

    /// Asks a connection to close. Its unacknowledged messages return to their queues shortly
    /// after.
    pub async fn close(self, id: u64) -> Result<()> {
        let work = async { self.service.0.connections.close(id) };
        self.perform(CloseConnection, OnObject(&id.to_string()), work)
            .await
    }
}
