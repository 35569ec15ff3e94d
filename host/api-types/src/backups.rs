//! Backups in progress.

api_types! {
    /// A moment of the store that the host holds.
    pub struct Backup {
        pub id: String,
        /// The moment, in milliseconds since the Unix epoch.
        pub time: u64,
        pub queues: u64,
        /// Persistent messages.
        pub messages: u64,
        /// Bytes of their bodies; the file is longer.
        pub body_bytes: u64,
        /// Milliseconds since it was last read.
        pub idle: u64,
    }

    /// The backups that the host holds: two at most.
    pub struct Backups {
        pub backups: Vec<Backup>,
    }
}
