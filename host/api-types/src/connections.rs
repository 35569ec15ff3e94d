//! The connections of AMQP clients.

use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;

api_types! {
    /// An open connection of an AMQP client.
    pub struct ConnectionView as Connection {
        /// The connection's id.
        pub id: u64,
        /// The name that the client gave its connection, if any.
        pub name: Option<String>,
        /// The name and version of the client's library, if it reported them.
        pub library: Option<String>,
        /// The name of the token that the client uses, or `local` on a host without tokens.
        pub identity: String,
        /// The client's address and port.
        pub address: String,
        /// When the connection was opened.
        pub since: Timestamp as u64,
        /// The negotiated heartbeat timeout in seconds, or 0 if heartbeats are off.
        pub heartbeat: u32,
        /// The number of open channels.
        pub channels: u32,
        /// The number of subscriptions to queues.
        pub consumers: u32,
        /// The number of messages that the client has received and not yet acknowledged.
        pub unacked: u64,
        /// Whether the host has blocked the client's publishing.
        pub blocked: bool,
        /// The number of bytes received from the client.
        pub received_bytes: u64,
        /// The number of bytes sent to the client.
        pub sent_bytes: u64,
        /// The queues that closing the connection now would delete, the fullest first.
        pub deleted_on_close: Vec<DeletedQueue>,
    }

    /// A queue that is deleted when a connection closes.
    pub struct DeletedQueue {
        /// The queue's name.
        pub queue: QueueName as String,
        /// The number of messages on the queue, including unacknowledged ones.
        pub messages: u64,
        /// Why the queue is deleted. True means that the queue is exclusive to the connection.
        /// False means that it is an auto-delete queue and no other connection consumes from it.
        pub exclusive: bool,
    }

    /// A page of connections.
    pub struct ConnectionsPage {
        /// The connections, oldest first.
        pub connections: Vec<ConnectionView>,
        /// The cursor of the next page; absent at the end.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next: Option<String>,
    }
}
