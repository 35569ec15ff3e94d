//! Every alarm with its name and its cure.

macro_rules! alarms {
    ($($(#[$doc:meta])* $alarm:ident = $name:literal, $cure:literal;)+) => {
        /// Every alarm.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Alarm {
            $($(#[$doc])* $alarm,)+
        }

        impl Alarm {
            /// All of them, in the order of the documentation.
            pub const ALL: &[Self] = &[$(Self::$alarm),+];

            /// The permanent name.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$alarm => $name,)+
                }
            }

            const fn cure_of_any(self) -> &'static str {
                match self {
                    $(Self::$alarm => $cure,)+
                }
            }
        }
    };
}

alarms! {
    /// The oldest message that counts is old, and nothing serves the queue.
    OldestWaiting = "oldest-waiting",
        "ask oncue explain {name} what holds it; alarm-oldest sets the age";
    /// Messages wait, and none was got for the service interval.
    ServiceInterval = "service-interval",
        "see what its tasks do (oncue tasks --queue {name}), or whether its consumers are gone";
    /// The queue is nearly full.
    DepthHigh = "depth-high",
        "drain it faster (max-tasks), or raise max-depth; alarm-depth-high sets the level";
    /// It was nearly full and is no longer. News that nobody need act on.
    DepthLow = "depth-low",
        "nothing: puts have room again";
    /// A put was refused because the queue is full.
    QueueFull = "queue-full",
        "drain it or raise max-depth; its putters are being refused";
    /// A start is held for a reason that does not go away by itself.
    HeldByError = "held-by-error",
        "ask oncue explain {name}; bind a process, or bring its component in order";
    /// Messages are set aside because nothing could take them.
    ParkedMessage = "parked-message",
        "make room in the dead-letter queue, or name a backout queue";
    /// Dead letters wait to be looked at.
    DeadLetter = "dead-letter",
        "look at them (oncue dlq list, oncue dlq show), then redrive or discard them";
    /// Dead letters from this queue wait in the dead-letter queue or in a backout queue.
    QueueDeadLetters = "queue-dead-letters",
        "see why they failed (oncue dlq list --from {name}), then redrive or discard them";
    /// Attempts fail, and none succeeds.
    QueueFailing = "queue-failing",
        "see the errors (oncue browse {name}) and fix their cause; to retry at once, run oncue \
         queue retry {name}";
    /// Messages wait or are in flight, none is completed, and no other alarm says why.
    NoProgress = "no-progress",
        "check its tasks (oncue tasks --queue {name}) or its consumers; alarm-oldest sets the time";
    /// Alarms cannot be put to a queue that receives them.
    AlarmsUndelivered = "alarms-undelivered",
        "enable put, make room or raise max-message-length (oncue queue show {name})";
    /// A scheduled put was refused.
    ScheduleRefused = "schedule-refused",
        "enable put, or make room in the queue; it is tried again until the next time is due";
    /// A plugin was refused.
    Quarantined = "quarantined",
        "see oncue plugin show {name} for the reason, and drop a version that is in order";
    /// A plugin was built with a toolchain version that the host's guard does not fit.
    UnguardedToolchain = "unguarded-toolchain",
        "rebuild the plugin with the toolchain that oncue plugin show {name} names, and deploy it";
    /// The store does not write.
    StoreStopped = "store-stopped",
        "free disk space or inodes, for a shared store also the database's; after a disk error \
         check the disk and restart the host; if the store is missing, put it back or restore a \
         backup";
    /// The store has met damage since the host started.
    StoreDamaged = "store-damaged",
        "check the disk and stop the host; restore a backup, or keep what can be read: oncue \
         repair --accept-loss";
    /// The tokens file is there and cannot be used.
    TokensUnusable = "tokens-unusable",
        "mend the owner, mode or text of tokens.toml; the host reads it again by itself";
    /// The wall clock was set within the last hour.
    ClockStepped = "clock-stepped",
        "check that the clock is right, and have a time service slew it; over after an hour";
    /// A schedule puts to a queue for which no task could be started.
    ScheduleUnserved = "schedule-unserved",
        "ask oncue explain {name}; bind a process, or set trigger to none if applications get \
         its messages";
    /// Most messages for a target fail, and its queues wait.
    CircuitOpen = "circuit-open",
        "see why (oncue tasks --failed); it ends when a probe succeeds, and oncue target probe \
         {name} tries now";
    /// Messages wait, and no machine fits their process.
    NoWorker = "no-worker",
        "start a worker that fits, undo a drain, or change runs-on; oncue explain {name} says what \
         each machine lacks";
    /// A worker has gone without stopping in order.
    WorkerLost = "worker-lost",
        "start it again, or mend its line to the host; over after an hour, or when it is drained";
    /// A channel has stopped by itself.
    ChannelStopped = "channel-stopped",
        "oncue explain {name} says what is at risk; mend the cause and start the channel, or \
         reset it";
    /// A channel's tries have failed for a minute.
    ChannelRetrying = "channel-retrying",
        "oncue explain {name} says why; its messages wait, and it goes on by itself";
    /// A channel's receiver has reported dead letters within the last hour.
    ChannelDeadLetters = "channel-dead-letters",
        "at the receiving queue manager, look at them (oncue dlq list), fix the cause and redrive \
         them; until then, later messages of their groups become dead letters too";
    /// A move to another home has not got on for a minute.
    MoveStalled = "move-stalled",
        "ask oncue queue home {name} at the old home; mend what it names, or cancel the move; \
         if it knows of none, end it here with --force";
    /// Two queue managers hold a queue, or each names the other as its home.
    HomeDisputed = "home-disputed",
        "choose one home, and name it to oncue queue move {name} --force at each, that one \
         first";
    /// The owner of a shared store cannot reach its database.
    DatabaseUnreachable = "database-unreachable",
        "check the database and the network; hosts go on by themselves when it answers";
    /// No other host could take over the shared store.
    NoFollower = "no-follower",
        "start another host on this store, or see what holds the followers: oncue hosts";
    /// A follower runs and cannot take over.
    HostLagging = "host-lagging",
        "read that host's log; check its disk, its load and its line to the database";
    /// A host has vanished without stopping in order.
    HostSilent = "host-silent",
        "start it again, or mend its line to the database; it is forgotten after an hour";
    /// A running host could not forward requests to another.
    HostUnreachable = "host-unreachable",
        "check advertise, the certificate, ca-file and auth of both hosts, and the network";
    /// Running hosts share a name.
    DuplicateHostName = "duplicate-host-name",
        "restart one of them with another host-name";
    /// An owner lost the store within the last hour.
    UnplannedTakeover = "unplanned-takeover",
        "find the cause in the logs of the last owner and the database; over after an hour";
    /// A host cannot exchange plugin files or tokens with the others.
    FilesUnshared = "files-unshared",
        "mend the file or the disk of that host; its log has all causes";
    /// A host would not serve properly as the owner of the shared store.
    HostUnfit = "host-unfit",
        "fix the cause on that host; until then it takes over last, and hands over when it can";
    /// The database of a shared store rejects commits.
    DatabaseRefusing = "database-refusing",
        "fix the cause in the database; the owner tests it every second and resumes by itself";
    /// More than one of the listed database servers accepts writes.
    DatabaseSplit = "database-split",
        "stop the old primary, or make it a standby";
    /// Vacuum cannot reclaim the deleted rows of a shared store.
    DatabaseBloat = "database-bloat",
        "end the transaction or drop the slot with the oldest xmin in pg_stat_activity or \
         pg_replication_slots; the hosts' database user must own the tables";
}

/// In the text of a cure, the queue or the plugin that the alarm is about.
const NAME: &str = "{name}";

impl Alarm {
    /// What to do about it, when it is about the queue or the plugin of that name. An alarm of the
    /// host names nothing.
    #[must_use]
    pub fn cure(self, name: &str) -> String {
        self.cure_of_any().replace(NAME, name)
    }

    /// A person must act: nothing else ends it.
    #[must_use]
    pub const fn needs_a_person(self) -> bool {
        matches!(
            self,
            Self::HeldByError
                | Self::ParkedMessage
                | Self::HomeDisputed
                | Self::ChannelStopped
                | Self::Quarantined
                | Self::StoreStopped
                | Self::StoreDamaged
                | Self::TokensUnusable
                | Self::ScheduleUnserved
                | Self::DuplicateHostName
        )
    }

    /// Its place in a [`Watch`]. Zero for an alarm whose state is kept elsewhere.
    pub(super) const fn bit(self) -> u16 {
        match self {
            Self::Quarantined
            | Self::UnguardedToolchain
            | Self::StoreStopped
            | Self::StoreDamaged
            | Self::TokensUnusable
            | Self::QueueDeadLetters
            | Self::QueueFailing
            | Self::NoProgress
            | Self::AlarmsUndelivered
            | Self::ClockStepped
            | Self::CircuitOpen
            | Self::WorkerLost
            | Self::ChannelDeadLetters
            | Self::DatabaseUnreachable
            | Self::NoFollower
            | Self::HostLagging
            | Self::HostSilent
            | Self::HostUnreachable
            | Self::DuplicateHostName
            | Self::UnplannedTakeover
            | Self::HostUnfit
            | Self::DatabaseRefusing
            | Self::DatabaseSplit
            | Self::DatabaseBloat
            | Self::FilesUnshared => 0,
            Self::OldestWaiting => 1,
            Self::ServiceInterval => 1 << 1,
            Self::DepthHigh => 1 << 2,
            Self::DepthLow => 1 << 3,
            Self::QueueFull => 1 << 4,
            Self::HeldByError => 1 << 5,
            Self::ParkedMessage => 1 << 6,
            Self::DeadLetter => 1 << 7,
            Self::ScheduleRefused => 1 << 8,
            Self::ScheduleUnserved => 1 << 9,
            Self::MoveStalled => 1 << 12,
            Self::HomeDisputed => 1 << 13,
            Self::NoWorker => 1 << 10,
            Self::ChannelStopped => 1 << 11,
            Self::ChannelRetrying => 1 << 14,
        }
    }
}
