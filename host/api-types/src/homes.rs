//! The home of a queue, and its move to another manager.

use oncue_core::home::MovePhase;
use oncue_core::names::QueueName;

api_types! {
    /// Where a queue's messages are stored, as far as the responding queue manager knows. The queue
    /// manager that stores them is called the queue's home.
    pub struct HomeView as Home {
        /// The name of the queue.
        pub queue: QueueName as String,
        /// The name of the queue manager that stores the queue's messages. While the queue is being
        /// moved, this is the manager that it is leaving.
        pub home: String,
        /// Whether the responding queue manager is the one that stores the queue's messages.
        pub is_here: bool,
        /// A human-readable summary of where the queue's messages are stored, and of any move in
        /// progress.
        pub sentence: String,
        /// The progress of moving the queue from or to this manager, if a move is under way.
        pub moving: Option<MoveView>,
    }

    /// The progress of a queue's move to another queue manager.
    pub struct MoveView as Move {
        /// The name of the queue manager that the queue is moving to.
        pub to: String,
        /// The phase of the queue's move. The source manager reports `copying`, `pausing`,
        /// `switching`, `opening` or `cancelling`. The destination manager reports `receiving` or
        /// `flushing`.
        pub phase: MovePhase as String,
        /// The number of messages that have arrived at the destination queue manager.
        pub moved: u64,
        /// The number of messages still to be moved. Only the source queue manager reports it.
        pub left: Option<u64>,
        /// A description of what is blocking the queue's move, or the error from its last attempt.
        pub hindrance: Option<String>,
    }
}
