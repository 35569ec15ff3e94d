//! The list of all error codes.
//!
//! Programs match on these codes, so a code is never renamed or reused. Task outcomes and hold
//! reasons are not errors and have their own lists. This crate knows no HTTP status or exit code;
//! the outer crates derive those from [`Class`].

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The category of an error, which tells the caller what to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Class {
    /// The object does not exist. Create it, or name a different one.
    Absent,
    /// The object is not in the state that the caller assumed. Read it again before retrying.
    Conflict,
    /// The request is valid but not allowed. Change a definition, grant or limit, then retry.
    Refused,
    /// The request is malformed. Retrying it unchanged will fail again.
    Invalid,
    /// The failure is temporary. Retry the request later.
    Unavailable,
    /// Stored data is damaged or unreadable, and an operator must act.
    Corrupt,
    /// The failure is a bug in oncue and should be reported.
    Internal,
}

macro_rules! codes {
    ($($(#[doc = $doc:literal])+ $code:ident = $text:literal, $class:ident;)+) => {
        /// An error code, such as `queue-full`. Codes are always written in kebab-case, and never
        /// change between releases.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $($(#[doc = $doc])+ $code,)+
        }

        impl Code {
            /// All codes, in declaration order.
            pub const ALL: &[Code] = &[$(Code::$code,)+];

            /// Returns the code in its kebab-case form.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Code::$code => $text,)+
                }
            }

            /// Returns the code's category.
            #[must_use]
            pub const fn class(self) -> Class {
                match self {
                    $(Code::$code => Class::$class,)+
                }
            }

            /// Returns a human-readable description of this error code.
            #[must_use]
            pub const fn meaning(self) -> &'static str {
                match self {
                    $(Code::$code => concat!($($doc),+),)+
                }
            }
        }
    };
}

codes! {
    // Queues and messages.
    /// No queue of that name is defined.
    UnknownQueue = "unknown-queue", Absent;
    /// Another queue manager stores the queue, and this operation cannot be forwarded to it.
    HomeElsewhere = "home-elsewhere", Conflict;
    /// The queue manager that stores the queue cannot be reached. Nothing was done.
    HomeUnreachable = "home-unreachable", Unavailable;
    /// Queue managers disagree about which of them stores the queue.
    HomeDisputed = "home-disputed", Conflict;
    /// The queue is moving to another queue manager. Nothing was done.
    QueueMoving = "queue-moving", Unavailable;
    /// In its current state, the queue cannot be moved to that queue manager.
    MoveRefused = "move-refused", Conflict;
    /// The queue holds as many messages as its max-depth allows.
    QueueFull = "queue-full", Refused;
    /// The queue still holds messages and may not be deleted without force.
    QueueNotEmpty = "queue-not-empty", Conflict;
    /// The queue is in use, for example by a task, a lease, a consumer, a channel or a move.
    QueueInUse = "queue-in-use", Conflict;
    /// Another connection has exclusive use of the queue, or the client declared an existing
    /// non-exclusive queue as exclusive.
    QueueLocked = "queue-locked", Conflict;
    /// The queue exists with other flags or arguments than the client declared.
    InequivalentDeclaration = "inequivalent-declaration", Conflict;
    /// Puts to the queue are disabled by its definition.
    PutDisabled = "put-disabled", Refused;
    /// Gets from the queue are disabled by its definition.
    GetDisabled = "get-disabled", Refused;
    /// The message is longer than the queue's max-message-length.
    TooLarge = "too-large", Refused;
    /// A field of the message is malformed or out of range.
    InvalidMessage = "invalid-message", Invalid;
    /// No message of that id is on the queue.
    UnknownMessage = "unknown-message", Absent;
    /// The message is parked until an operator releases or removes it.
    MessageParked = "message-parked", Conflict;
    /// The message is in a unit of work, leased or delayed, so it cannot be changed now.
    MessageInUse = "message-in-use", Conflict;
    /// The message has already passed through as many handlers as hop-limit allows.
    HopLimit = "hop-limit", Refused;
    /// The idempotency key was used before with another message.
    DuplicateKey = "duplicate-key", Conflict;
    /// The idempotency key is empty or too long.
    InvalidKey = "invalid-key", Invalid;
    /// The browse cursor was not issued for this list.
    InvalidCursor = "invalid-cursor", Invalid;
    /// The unit of work has too many messages or too many bytes.
    UnitTooLarge = "unit-too-large", Refused;
    /// The requested wait is longer than the manager allows.
    WaitTooLong = "wait-too-long", Invalid;
    /// The dead letter cannot be sent back for another attempt, because it names no queue to return
    /// to.
    NoOrigin = "no-origin", Refused;
    // Exchanges.
    /// No exchange of that name is defined.
    UnknownExchange = "unknown-exchange", Absent;
    /// The exchange exists with other attributes.
    ExchangeMismatch = "exchange-mismatch", Conflict;
    /// The exchange has bindings, and was to be deleted only if it had none.
    ExchangeInUse = "exchange-in-use", Conflict;
    /// The exchange accepts messages only from other exchanges.
    InternalExchange = "internal-exchange", Refused;
    /// The message would reach too many queues, or its copies would be too large in total.
    FanOutTooLarge = "fan-out-too-large", Refused;
    /// The message matches no binding that leads to a queue.
    Unroutable = "unroutable", Refused;
    // Leases.
    /// No consumer has that id; it may have been cancelled.
    UnknownConsumer = "unknown-consumer", Absent;
    /// An exclusive consumer cannot share its queue with another consumer.
    ConsumerConflict = "consumer-conflict", Conflict;
    /// No lease has that token.
    UnknownLease = "unknown-lease", Absent;
    /// The consumer's lease expired before it acknowledged or returned the message; the message is
    /// back on its queue.
    LeaseExpired = "lease-expired", Conflict;
    /// The limit on open leases is reached.
    TooManyLeases = "too-many-leases", Refused;
    // Definitions.
    /// The definition is invalid; the error lists all of its problems.
    InvalidDefinition = "invalid-definition", Invalid;
    /// The name has an invalid character or length.
    InvalidName = "invalid-name", Invalid;
    /// The size, count or duration cannot be parsed.
    InvalidQuantity = "invalid-quantity", Invalid;
    /// The definitions changed between reading or previewing them and applying a change.
    DefinitionsChanged = "definitions-changed", Conflict;
    /// Names that start with `oncue.` are reserved for the manager.
    ReservedName = "reserved-name", Refused;
    /// The limit on defined queues or processes is reached.
    TooManyDefinitions = "too-many-definitions", Refused;
    /// The request needs a feature that is not implemented.
    NotSupported = "not-supported", Refused;
    /// No process definition of that name exists.
    UnknownProcess = "unknown-process", Absent;
    /// No queue has a target (an external service that its handler calls) of that name.
    UnknownTarget = "unknown-target", Absent;
    /// The process definition (a handler's configuration) is still used by a queue or by a running
    /// task.
    ProcessInUse = "process-in-use", Conflict;
    /// The queue names no process that could be started.
    NoProcess = "no-process", Refused;
    /// The requested trigger setting conflicts with the trigger's type, with gets being disabled,
    /// or with an operator's setting.
    TriggerRefused = "trigger-refused", Refused;
    /// The task needs more than the host's total capacity, so it could never start.
    OverCapacity = "over-capacity", Refused;
    // Workers.
    /// The details that a worker sent about itself exceed a limit, or include a label that is
    /// reserved for oncue.
    InvalidWorker = "invalid-worker", Invalid;
    /// Another worker of that name is connected.
    WorkerNameTaken = "worker-name-taken", Conflict;
    /// Too many workers are connected, or too many are marked as drained (taking no new tasks).
    TooManyWorkers = "too-many-workers", Refused;
    /// No worker or host has that name.
    UnknownMachine = "unknown-machine", Absent;
    // Plugins.
    /// No plugin of that name is in the plugins directory.
    UnknownPlugin = "unknown-plugin", Absent;
    /// The file is not a component that this host can run.
    PluginRefused = "plugin-refused", Refused;
    /// The WebAssembly component implements none of the supported handler interfaces (WIT worlds).
    WrongWorld = "wrong-world", Refused;
    /// The manifest is unreadable or invalid; the error lists all of its problems.
    InvalidManifest = "invalid-manifest", Invalid;
    /// The component could not be compiled within the compiler's limits.
    CompileFailed = "compile-failed", Refused;
    /// This host requires signed plugins, and the file has no signature file.
    SignatureMissing = "signature-missing", Refused;
    /// The signature is for a different file, or was made with a key that this host does not trust.
    SignatureWrong = "signature-wrong", Refused;
    /// Another plugin already handles the queue, or asks to handle it.
    QueueClaimed = "queue-claimed", Conflict;
    /// No earlier good version of the plugin is kept.
    NoPreviousVersion = "no-previous-version", Conflict;
    /// No new version of the plugin is being rolled out, so there is nothing to promote.
    NoRollout = "no-rollout", Conflict;
    /// The plugin's state has no such key, or the key has expired.
    UnknownStateKey = "unknown-state-key", Absent;
    /// A plugin file was still being written or compiled when the wait timed out.
    PluginLoading = "plugin-loading", Unavailable;
    // Tasks.
    /// No task of that id is recorded.
    UnknownTask = "unknown-task", Absent;
    /// The task has no recording that can be replayed.
    NoCase = "no-case", Conflict;
    /// The handler does not have the grant that the call needs.
    NotGranted = "not-granted", Refused;
    /// Another unit of work changed the same entry of the plugin's key-value state first.
    StateConflict = "state-conflict", Conflict;
    /// The call is not allowed in this handler style or at this point in a task.
    NotInUnit = "not-in-unit", Invalid;
    // Store.
    /// The disk is full, or the store has reached its size limit.
    StoreFull = "store-full", Unavailable;
    /// The store's write queue is full; retry the put later.
    StoreBusy = "store-busy", Unavailable;
    /// The host that currently owns the shared store cannot be reached, or no host owns it. The
    /// request had no effect.
    StoreMoved = "store-moved", Unavailable;
    /// The store is unavailable or has stopped writing.
    StoreStopped = "store-stopped", Unavailable;
    /// The store's data failed an integrity check.
    StoreCorrupt = "store-corrupt", Corrupt;
    /// The store's data was written by a version that this one cannot read.
    StoreVersion = "store-version", Corrupt;
    /// Another host has the data directory open.
    StoreInUse = "store-in-use", Conflict;
    /// It is unknown whether the commit reached the disk; retry with the same idempotency key.
    CommitUnknown = "commit-unknown", Unavailable;
    /// Another host now owns the store, so the task's commit was rejected.
    Fenced = "fenced", Conflict;
    // Databases.
    /// No database of that name is defined.
    UnknownDatabase = "unknown-database", Absent;
    /// The database definition cannot be deleted, because a process still has access to it or the
    /// outcome of a commit is still unknown.
    DatabaseInUse = "database-in-use", Conflict;
    /// The database cannot be reached or refuses the connection, or its inbox table of processed
    /// messages is unusable.
    DatabaseFailed = "database-failed", Refused;
    // Channels.
    /// There is no channel to or from a queue manager of that name.
    UnknownChannel = "unknown-channel", Absent;
    /// Only a stopped channel can be reset.
    ChannelNotStopped = "channel-not-stopped", Conflict;
    /// The other queue manager does not respond, or refuses this one.
    ChannelFailed = "channel-failed", Refused;

    // Client connections.
    /// No open client connection has that id.
    UnknownConnection = "unknown-connection", Absent;

    // Backups.
    /// The host has no backup with that id.
    UnknownBackup = "unknown-backup", Absent;
    /// The limit on concurrent backups is reached.
    TooManyBackups = "too-many-backups", Conflict;
    /// The file is not a backup, or is truncated or damaged.
    BackupCorrupt = "backup-corrupt", Corrupt;
    /// The backup was written by a version that this one cannot read.
    BackupVersion = "backup-version", Corrupt;
    /// A restore into the data directory was started but not finished.
    RestoreUnfinished = "restore-unfinished", Conflict;
    // Requests and the host.
    /// The limit on concurrent requests is reached.
    TooManyRequests = "too-many-requests", Unavailable;
    /// The request's body is larger than the host accepts.
    BodyTooLarge = "body-too-large", Refused;
    /// The request's body is not the expected JSON.
    InvalidJson = "invalid-json", Invalid;
    /// A parameter or header of the request is malformed or out of range.
    InvalidParameter = "invalid-parameter", Invalid;
    /// An HTTP/1.0 request that carries a message has no `content-length`.
    LengthRequired = "length-required", Invalid;
    /// The content type is not supported for this request.
    UnsupportedMediaType = "unsupported-media-type", Invalid;
    /// The event is not a well-formed CloudEvent.
    InvalidEvent = "invalid-event", Invalid;
    /// No such path.
    NotFound = "not-found", Absent;
    /// The path exists, but not with this method.
    MethodNotAllowed = "method-not-allowed", Invalid;
    /// The host requires a token, and the request's token is missing or invalid.
    NotAuthorized = "not-authorized", Refused;
    /// The token does not have the right that the request needs.
    NotPermitted = "not-permitted", Refused;
    /// The identity or address has exceeded its request rate limit.
    RateLimited = "rate-limited", Unavailable;
    /// The request comes from a web page of another origin, or names a different host.
    ForeignOrigin = "foreign-origin", Refused;
    /// The request took longer than the host allows.
    TimedOut = "timed-out", Unavailable;
    /// The host is stopping and takes no new work.
    Draining = "draining", Unavailable;
    /// A check of the host's health has failed.
    Unhealthy = "unhealthy", Unavailable;
    /// The host is starting and not ready yet.
    Starting = "starting", Unavailable;
    /// No host responds at the address.
    Unreachable = "unreachable", Unavailable;
    /// A setting of the host is invalid.
    InvalidConfiguration = "invalid-configuration", Invalid;
    /// No other host can take over the store now.
    NoSuccessor = "no-successor", Conflict;
    /// The address cannot be listened on.
    AddressInUse = "address-in-use", Conflict;
    /// An internal error in the host.
    Internal = "internal", Internal;
}

/// The error for a code that this version does not know. A client should fall back on the HTTP
/// status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this version of oncue does not recognize the error code; upgrade oncue")]
pub struct UnknownCode;

impl FromStr for Code {
    type Err = UnknownCode;

    fn from_str(text: &str) -> Result<Self, UnknownCode> {
        Self::ALL
            .iter()
            .copied()
            .find(|code| code.as_str() == text)
            .ok_or(UnknownCode)
    }
}

impl Code {
    /// Splits an error message of the form `text [code]` into its text and its code.
    ///
    /// Use it only where an existing protocol transmits an error as a single string. New code
    /// should carry the error code in a separate field.
    #[must_use]
    pub fn split(message: &str) -> (&str, Option<Self>) {
        let parts = message
            .strip_suffix(']')
            .and_then(|it| it.rsplit_once(" ["));
        let parsed = parts.and_then(|(text, code)| Some((text, Some(code.parse().ok()?))));
        parsed.unwrap_or((message, None))
    }
}

impl fmt::Display for Code {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.as_str())
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Cow::<str>::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn codes_are_unique_kebab_case_and_come_back() {
        let mut seen = BTreeSet::new();
        for code in Code::ALL {
            let text = code.as_str();
            assert!(seen.insert(text), "{text} is used twice");
            assert!(
                text.split('-').all(|word| {
                    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase())
                }),
                "{text} is not kebab-case"
            );
            assert_eq!(text.parse(), Ok(*code));
            let json = serde_json::to_string(code).expect("serialises");
            assert_eq!(json, format!("\"{text}\""));
            assert_eq!(serde_json::from_str::<Code>(&json).expect("parses"), *code);
        }
        assert_eq!("queue_full".parse::<Code>(), Err(UnknownCode));
    }

    #[test]
    fn every_code_has_a_sentence_and_its_class_fits() {
        for code in Code::ALL {
            let meaning = code.meaning();
            assert!(
                meaning.ends_with('.') && meaning.len() > 10,
                "{code}: {meaning}"
            );
            if code.as_str().starts_with("unknown-") {
                assert_eq!(code.class(), Class::Absent, "{code}");
            }
            if code.as_str().starts_with("invalid-") {
                assert_eq!(code.class(), Class::Invalid, "{code}");
            }
        }
    }
}
