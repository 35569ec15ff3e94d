//! The home of a queue, and its move to another manager.

use oncue_core::home::MovePhase;
use oncue_core::names::QueueName;

api_types! {
    /// This manager's view of a queue's home, which is the queue manager that stores the queue's
    /// messages.
    pub struct HomeView as Home {
        /// The name of the queue.
        pub queue: QueueName as String,
        /// The queue manager that stores the queue's messages. During a move, this is the old home.
        pub home: String,
        /// Whether this queue manager is the home.
        pub is_here: bool,
        /// A human-readable summary of the home and of any move.
        pub sentence: String,
        /// The progress of moving the queue from or to this manager, if a move is under way.
        pub moving: Option<MoveView>,
    }

    /// The progress of a queue's move to another queue manager.
    pub struct MoveView as Move {
        /// The name of the queue manager that will be the new home.
        pub to: String,
        /// The phase of the move. At the old home it is `copying`, `pausing`, `switching`,
        /// `opening` or `cancelling`. At the new home it is `receiving` or `flushing`.
        pub phase: MovePhase as String,
        /// The number of messages that have arrived at the new home.
        pub moved: u64,
        /// The number of messages still to be moved. Only the old home reports it.
        pub left: Option<u64>,
        /// A description of what is blocking the queue's move, or the error from its last attempt.
        pub hindrance: Option<String>,
    }
}
