//! Backups in progress.

api_types! {
    /// A backup in progress. The host keeps a snapshot of the store open while the client downloads
    /// it.
    pub struct Backup {
        pub id: String,
        /// The time of the snapshot, in milliseconds since the Unix epoch.
        pub time: u64,
        pub queues: u64,
        /// The number of persistent messages in the backup.
        pub messages: u64,
        /// The total size of the message bodies, in bytes. The backup file is larger.
        pub body_bytes: u64,
        /// The time since a client last read from this backup, in milliseconds.
        pub idle: u64,
    }

    /// The backups in progress. There are at most two.
    pub struct Backups {
        pub backups: Vec<Backup>,
    }
}
