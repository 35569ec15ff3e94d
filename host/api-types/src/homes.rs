//! The home of a queue, and its move to another manager.

use oncue_core::home::MovePhase;
use oncue_core::names::QueueName;

api_types! {
    /// Where a queue lives, as this manager knows it.
    pub struct HomeView as Home {
        /// The queue.
        pub queue: QueueName as String,
        /// The manager that holds it; the old one until a move has ended.
        pub home: String,
        /// Whether that is this manager.
        pub is_here: bool,
        /// All of it in words.
        pub sentence: String,
        /// While it moves from or to this manager.
        pub moving: Option<MoveView>,
    }

    /// How far a move is.
    pub struct MoveView as Move {
        /// The new home.
        pub to: String,
        /// `copying`, `pausing`, `switching`, `opening` or `cancelling`; at the new home
        /// `receiving` or `flushing`.
        pub phase: MovePhase as String,
        /// Messages that have arrived.
        pub moved: u64,
        /// Messages that have not; only the old home knows.
        pub left: Option<u64>,
        /// What it waits for, or why its last try failed.
        pub hindrance: Option<String>,
    }
}
