//! A message's lineage.

api_types! {
    /// A message with its ancestors and all that came of them.
    pub struct LineageJson as Lineage {
        /// A tree, depth first: a message's parent is the last one before it of a lower depth.
        pub messages: Vec<RelativeJson>,
        /// There are more than the 200 messages shown.
        pub truncated: bool,
        /// A handler put the first one, for a message that is forgotten or may not be browsed.
        pub earlier_unknown: bool,
    }

    /// One message of a lineage.
    pub struct RelativeJson as Relative {
        /// Its identity.
        pub id: String,
        /// Messages above it in the tree.
        pub depth: usize,
        /// The queue that it was put to.
        pub queue: String,
        /// When it was put.
        pub put_time: u64,
        /// The last things that happened to it, oldest first.
        pub events: Vec<EventJson>,
        /// The queue that it is on; absent when it is gone, or where it may not be browsed.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub now_on: Option<String>,
        /// Its state there.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub state: Option<&'static str> as Option<String>,
        /// Why it failed, while it is a dead letter.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub detail: Option<String>,
    }

    /// Something that happened to a message.
    pub struct EventJson as MessageEvent {
        /// `handled`, `acknowledged`, `failed`, `deferred`, `dead-lettered`, `parked`, `redriven`,
        /// `resent`, `removed` or `expired`.
        pub event: &'static str as String,
        /// How often in a row.
        pub count: u32,
        /// When it happened last.
        pub time: u64,
        /// In which task.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub task: Option<u64>,
        /// Why it became a dead letter.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub reason: Option<&'static str> as Option<String>,
    }
}
