//! The names of the queue manager's rows that mark messages as in doubt. A repair reads these rows
//! to tell a lost message from one that may already have been delivered. A restore reads them to
//! warn of messages that other queue managers may have sent since the backup.

/// The key-value namespace for the progress of each channel, including its unconfirmed batch.
pub const CHANNEL_PROGRESS: &str = "oncue/sent";

/// The key-value namespace for the progress of each incoming channel. Each key is a sender's name.
pub const INCOMING_CHANNELS: &str = "oncue/received";

/// The key-value namespace that tracks in-doubt transactions on external databases. Each key ends
/// with `/` and the id of the message that the transaction processed.
pub const INTENTS: &str = "oncue/intents";

/// The key-value namespace that maps a message's id to the record of the request/reply calls made
/// while processing that message.
pub const REQUEST_MARKS: &str = "oncue/requests";

/// The name prefix of the metadata records that track queue moves between queue managers.
///
/// Each record is named `move/QUEUE`. Its JSON field `current` is set while a move is in progress.
pub const MOVE_PREFIX: &str = "move/";
