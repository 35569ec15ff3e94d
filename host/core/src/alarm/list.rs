//! The list of alarms, each with its name and a suggested fix.

macro_rules! alarms {
    ($($(#[$doc:meta])* $alarm:ident = $name:literal, $cure:literal;)+) => {
        /// The kinds of alarm.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Alarm {
            $($(#[$doc])* $alarm,)+
        }

        impl Alarm {
            /// All alarms, in the order in which the manual lists them.
            pub const ALL: &[Self] = &[$(Self::$alarm),+];

            /// Returns the alarm's name, such as `queue-full`. Names never change between releases.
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
    /// The oldest deliverable message has waited longer than the queue's `alarm-oldest` threshold,
    /// and no task or consumer is active.
    OldestWaiting = "oldest-waiting",
        "run oncue explain {name} to see why messages wait; alarm-oldest sets the age limit";
    /// Messages are waiting, and none has been taken within the queue's `service-interval`.
    ServiceInterval = "service-interval",
        "check the queue's tasks (oncue tasks --queue {name}) and whether its consumers are \
         running";
    /// The queue is nearly full.
    DepthHigh = "depth-high",
        "check that the queue is being consumed (oncue explain {name}), then add consumers, raise \
         max-tasks if a handler serves it, or raise max-depth; if it holds dead letters, redrive \
         or discard them instead; alarm-depth-high sets this alarm's threshold";
    /// The queue has drained after being nearly full. This is only a notification.
    DepthLow = "depth-low",
        "no action is needed; the queue has room again";
    /// A put was refused because the queue is full.
    QueueFull = "queue-full",
        "drain the queue or raise max-depth";
    /// Tasks cannot start until an operator fixes an error, such as a missing plugin.
    HeldByError = "held-by-error",
        "to see why no task can start, run oncue explain {name}; then fix the cause that it \
         reports, such as an undefined process, a missing or refused plugin, or a missing secret";
    /// Failed messages are parked (held on their queue without being delivered), because no backout
    /// or dead-letter queue could accept them.
    ParkedMessage = "parked-message",
        "set the queue's backout-queue attribute to a queue that is not full, or retry the \
         message with oncue message release. On oncue.dead-letter, redrive or discard the message";
    /// The dead-letter queue is not empty.
    DeadLetter = "dead-letter",
        "inspect the dead letters (oncue dlq list, oncue dlq show), then redrive or discard \
         them. For those with the reason in-doubt, follow the steps in their detail, because a \
         redrive can repeat work and a discard can lose it";
    /// Messages that failed on this queue are now in the dead-letter queue or in a backout queue.
    QueueDeadLetters = "queue-dead-letters",
        "see why the messages failed (oncue dlq list --from {name}), then redrive or discard \
         them. For those with the reason in-doubt, follow the steps in their detail, because a \
         redrive can repeat work and a discard can lose it. If a message failed again on a \
         backout queue, give that queue's name to --from";
    /// Every recent attempt to process a message from the queue has failed.
    QueueFailing = "queue-failing",
        "see the errors (oncue browse {name}) and fix their cause; to end the retry delays, run \
         oncue queue retry {name}. A failed message below trigger-depth or trigger-priority still \
         waits for the trigger, so lower that attribute to retry it";
    /// The queue has waiting or in-flight messages but completes none, and no other alarm explains
    /// why.
    NoProgress = "no-progress",
        "check the queue's tasks (oncue tasks --queue {name}) or its consumers. If long delays are \
         normal, raise the queue's alarm-oldest attribute";
    /// Alarm notifications cannot be put to a queue that is configured to receive them.
    AlarmsUndelivered = "alarms-undelivered",
        "check the queue that receives alarms (oncue queue show {name}), then enable puts on it, \
         drain it, or raise its max-message-length. If its home is another queue manager, define a \
         channel to that manager. If its messages do not fire its trigger, lower trigger-priority \
         or set trigger-max-wait";
    /// A scheduled put was refused.
    ScheduleRefused = "schedule-refused",
        "enable puts on the queue, or drain the queue; the host retries the refused put until the \
         schedule's next run is due. With schedule.missed=skip, it gives up after a minute, so use \
         oncue schedule run to make up for the run. Do that only once the log says that the put \
         was skipped, because a manual run does not replace a retry";
    /// A plugin was refused and quarantined.
    Quarantined = "quarantined",
        "see oncue plugin show {name} for the reason. If the reason includes a fix, follow it. \
         Otherwise, deploy a corrected version";
    /// A plugin was built with a toolchain that can silently drop a handler's work. With this
    /// toolchain version or build configuration, the host cannot detect when that happens.
    UnguardedToolchain = "unguarded-toolchain",
        "rebuild the plugin with a supported toolchain (see oncue plugin show {name}), and deploy \
         it";
    /// A plugin's manifest declares an exchange or a binding that is missing or could not be
    /// applied.
    BindingMissing = "binding-missing",
        "make sure that the exchange is defined as the plugin's manifest expects, and that its \
         subscribers attribute includes plugin {name}. If a binding was deleted, restore it with \
         oncue exchange bind, or remove it from the manifest";
    /// The store has stopped accepting writes.
    StoreStopped = "store-stopped",
        "if the store's files were truncated, deleted, moved or replaced, try oncue backup before \
         you stop the host, which may still be able to read them. Then stop the host, and put the \
         files back or restore a backup, unless the host's log says that the commits were saved. \
         If the disk is full, free disk space or inodes (for a shared store, also on the database \
         server), but do not delete the store's files, which hold messages. If the disk reported \
         an error, check the disk and restart the host";
    /// The store has detected corrupt data.
    StoreDamaged = "store-damaged",
        "if the damage is only in a host's local copy of a shared (PostgreSQL) store, do not \
         restore or repair, because the host rebuilds its copy automatically. Otherwise, check the \
         disk and stop the host (which loses non-persistent messages). Then restore a backup, or \
         keep the readable data by running \"oncue repair --accept-loss\" on this host's data \
         directory. A restore loses the messages that were put after the backup, and repeats those \
         that were handled after it";
    /// The tokens file is missing, cannot be read or parsed, or has no tokens.
    TokensUnusable = "tokens-unusable",
        "fix the owner, permissions or content of tokens.toml, or put the file back if it is \
         missing; if it has no tokens, run \"oncue token create\". The host rereads the file \
         automatically";
    /// The audit log cannot be written, rotated or synced.
    AuditFailing = "audit-failing",
        "check that the disk responds and has room, and check the owner, permissions and \
         attributes of the files in the audit directory; the host retries automatically";
    /// A volatile host stores messages for another queue manager.
    VolatileReceiver = "volatile-receiver",
        "stop the senders' channels and consume the messages; then restart this host without \
         --volatile";
    /// The wall clock was set within the last hour.
    ClockStepped = "clock-stepped",
        "check that the clock is right, and let a time service adjust it gradually; this alarm \
         clears after an hour";
    /// Raised when a schedule puts messages on a queue that has no working handler, or whose
    /// trigger those messages cannot fire.
    ScheduleUnserved = "schedule-unserved",
        "run oncue explain {name} to see why no handler takes the messages; then set the queue's \
         process attribute, correct the attributes that this alarm names, or set its trigger to \
         none if applications read the queue directly";
    /// Most calls to a target (an external service that handlers call) are failing, so its circuit
    /// breaker has opened. The queues that use the target are not processed meanwhile.
    CircuitOpen = "circuit-open",
        "see why calls fail (oncue tasks --failed). Deliveries resume when a probe (a test \
         delivery) succeeds. To send a probe now, run oncue target probe {name}. If a plugin is \
         being rolled out and only its new version succeeds, run oncue plugin promote";
    /// Messages are waiting, but neither the host nor any worker meets the requirements for running
    /// their handler.
    NoWorker = "no-worker",
        "start a worker that can run the process, put a drained worker back in service, or change \
         the process's runs-on labels; oncue explain {name} shows what each machine lacks";
    /// A worker disappeared without a clean shutdown.
    WorkerLost = "worker-lost",
        "restart the worker, or fix its connection to the host; this alarm clears after an hour, \
         or when the worker is drained";
    /// A channel stopped because of an error.
    ChannelStopped = "channel-stopped",
        "first check which messages are at risk (oncue explain {name}). Then reset the channel if \
         the explanation says so, or fix the cause and start the channel";
    /// A channel has been failing to deliver for a minute.
    ChannelRetrying = "channel-retrying",
        "run oncue explain {name} to see why the channel is failing; its messages are kept, and \
         delivery resumes automatically";
    /// The receiving end of a channel has dead-lettered messages within the last hour.
    ChannelDeadLetters = "channel-dead-letters",
        "at the receiving queue manager, inspect the dead letters (oncue dlq list), fix the cause \
         and redrive the dead letters. Until then, later messages in the same message groups also \
         go to the dead-letter queue";
    /// Moving a queue to another queue manager has made no progress for a minute.
    MoveStalled = "move-stalled",
        "run oncue queue home {name} on the queue manager that the queue is leaving, then fix the \
         reported cause or cancel the move. If it reports no move, run oncue queue move {name} \
         --force on this queue manager, with --to set to the queue manager that should store the \
         queue. Forcing a move can duplicate messages";
    /// Two queue managers disagree about which of them stores a queue's messages. Either both claim
    /// the queue, or each says that the other has it.
    HomeDisputed = "home-disputed",
        "choose the queue manager that should store the queue. If the queue was moved and its old \
         queue manager was then restored from a backup, the moved messages can be delivered twice. \
         In that case, remove from the old queue manager only the messages that you know the new \
         one received, because the others may exist nowhere else. Then run oncue queue move {name} \
         --force, with --to set to your choice. Run the command on the chosen queue manager first, \
         and then on all the others";
    /// The host that currently owns a shared store cannot reach the store's database.
    DatabaseUnreachable = "database-unreachable",
        "if the error reports missing tables or rows, check that --store names the right store, \
         and save a running host's data with oncue backup before you restore anything. If the \
         database does not respond, check the database and the network; the hosts resume \
         automatically when it responds";
    /// There is no standby host that could take over if the active host fails.
    NoFollower = "no-follower",
        "start another host on this store, or run oncue hosts to see why the followers are not \
         ready";
    /// A standby host is running, but it lags too far behind the shared store to take over.
    HostLagging = "host-lagging",
        "read the lagging host's log; check that host's disk, its load and its connection to the \
         database";
    /// A host disappeared without a clean shutdown.
    HostSilent = "host-silent",
        "restart the unresponsive host, or fix its connection to the database; close any client \
         connections that a hung host still relays; an unresponsive host is removed from the \
         list of hosts after an hour";
    /// A running host could not forward requests to another host.
    HostUnreachable = "host-unreachable",
        "check the network between the two hosts, their certificates, and their advertise, ca-file \
         and auth settings";
    /// Two or more running hosts have the same name.
    DuplicateHostName = "duplicate-host-name",
        "restart one of the hosts with a different host-name";
    /// An unplanned failover happened within the last hour.
    UnplannedTakeover = "unplanned-takeover",
        "to find the cause of the failover, read the database's log and the log of the host that \
         previously owned the store; this alarm clears after an hour";
    /// A host cannot synchronize plugin files or access tokens with the other hosts of its shared
    /// store.
    FilesUnshared = "files-unshared",
        "read that host's log to see why it cannot synchronize its tokens or plugin files, then \
         fix the file or the disk that the log names";
    /// A host has a problem that would keep it from serving properly if it took over the shared
    /// store.
    HostUnfit = "host-unfit",
        "fix this problem on the named host. Until then, a failover chooses that host only as a \
         last resort. If it owns the shared store now, it hands the store over as soon as another \
         host is ready";
    /// The database of a shared store rejects commits.
    DatabaseRefusing = "database-refusing",
        "fix the cause in the database; the host that owns the store retries every second and \
         resumes automatically";
    /// More than one of the listed database servers accepts writes.
    DatabaseSplit = "database-split",
        "more than one PostgreSQL server accepts writes; stop the server that was the primary \
         before the database failover. Keep a copy of its data before you make it a standby, \
         because it may have acknowledged messages that the new primary lacks";
    /// PostgreSQL's vacuum cannot reclaim the space of deleted rows in a shared store's database.
    DatabaseBloat = "database-bloat",
        "find the transaction or replication slot that blocks PostgreSQL's vacuum (see \
         pg_stat_activity, pg_prepared_xacts and pg_replication_slots). End the transaction, or \
         let the slot catch up. Drop a slot only if no standby or subscriber needs it. Leave a \
         prepared transaction for its own application to commit or roll back. Also check that \
         the hosts' database user owns the tables";
    /// A database that handlers use cannot be reached, cannot begin a transaction, or is read-only
    /// although a handler writes to it.
    HandlerDatabaseDown = "handler-database-down",
        "check the database, the network and the database definition (oncue doctor); waiting \
         messages do not use up their attempts, and processing resumes automatically";
    /// The queue manager and a handler's database may disagree about which messages were processed.
    ///
    /// The affected messages are not delivered if:
    ///
    /// - the outcome of a database commit is unknown, or
    /// - the database committed, but the message store could not record the commit.
    ///
    /// The alarm is also raised if the database has lost commits, or if messages restored from a
    /// backup cannot be checked against the database.
    MessagesInDoubt = "messages-in-doubt",
        "if this alarm reports a database or store error, fix that error, and the host then \
         completes or retries the messages automatically. If it reports lost commits, reconcile \
         the database's data with every message that was handled in the period that the \
         description gives. The handlers' output messages were already put, so do not repeat \
         those. If the description gives other steps, follow them";
    /// A queue has refused a put within the last minute, because it has used up its share of the
    /// disk or of the memory for non-persistent messages.
    ShareFull = "share-full",
        "drain queue {name} or add disk space, because one queue may use only part of the \
         available space; this alarm clears a minute after the last refusal";
    /// Consumers keep returning the same message to its queue, and last did so within the past five
    /// minutes.
    RepeatedReturns = "repeated-returns",
        "fix the consumers that keep returning the message to the queue. Alternatively, find the \
         message (oncue browse {name}) and save a copy before you remove it; this alarm clears \
         five minutes after the last return";
    /// A handler keeps postponing the same message for a short time instead of processing it.
    RepeatedDeferrals = "repeated-deferrals",
        "find out why the handler keeps postponing the message (oncue tasks --queue {name}), for \
         example because its output queue is full. If such waits are expected, delay this alarm by \
         raising the queue's alarm-oldest attribute";
    /// An AMQP-declared queue has unintentionally dropped a message within the last hour, for
    /// example because its dead-letter exchange could not route the message.
    MessagesDropped = "messages-dropped",
        "if queue {name} has reached its length limit or its share of the store, drain it, and \
         look for stalled consumers (oncue consumer list). A token's exclusive and server-named \
         queues share one size limit, so if this queue is one of them, drain them all, or unbind \
         those that need no further messages. If no limit was reached, fix the queue's dead-letter \
         exchange and that exchange's bindings. This alarm clears an hour after the last dropped \
         message";
    /// A schedule has stopped putting messages, for one of these reasons:
    ///
    /// - The queue or the host is paused.
    /// - An earlier scheduled message is stuck.
    /// - The queue was deleted, although a plugin's manifest still declares it.
    ScheduleStopped = "schedule-stopped",
        "if the queue or the host is paused, resume it. If runs are skipped, finish or remove the \
         earlier run (oncue browse {name}). If the queue was deleted, run oncue queue define \
         {name}, or remove the schedule from the plugin's manifest";
    /// The host keeps restarting or failing over, which keeps other alarms from being raised.
    RestartLoop = "restart-loop",
        "to find out why the host keeps stopping, read its log and its supervisor's log, and check \
         for out-of-memory kills and failed health checks. Look for stalled queues with oncue \
         queue list. This alarm clears when the host has run for six minutes";
    /// A rollout cannot finish, because the new version gets no messages or has a regression.
    RolloutStalled = "rollout-stalled",
        "compare the versions with oncue plugin show {name}, then end the rollout with oncue \
         plugin promote {name} or oncue plugin rollback {name}. If the new version gets no \
         messages, its share may select none of a few groups; raise rollout.share";
    /// Within the last hour, a retried handler may have sent a request twice, received the reply to
    /// a request with other content, or succeeded without repeating an earlier request. A handler
    /// that defers after a request raises it too, and so does the expiry of its message.
    RequestInDoubt = "request-in-doubt",
        "find the messages in the host's log, and reconcile each with the service that received \
         its requests. Make the handler of queue {name} send the same persistent requests in every \
         attempt, without timestamps or random values. To get a new reply later, put a delayed \
         copy of the message instead of deferring it. This alarm clears an hour after the last \
         such request";
    /// Within the last seven days, a channel has been reset or defined after a restore or a repair,
    /// or has sent a message from before one.
    ChannelDuplicates = "channel-duplicates",
        "at the receiving queue manager, check the messages that have arrived since the restore \
         for duplicates, which have new ids. Keep checking until every restored message has been \
         handled here and every schedule has caught up. Then clear this alarm by stopping the \
         channel and resetting it with --resend, or wait seven days";
    /// Puts, gets or acks that are forwarded to a queue's home have kept failing for a minute.
    ForwardingFailing = "forwarding-failing",
        "check that the channel to the queue's home exists and has the right address, that its \
         token may put to and get from queue {name} there, and that the queue is defined there. \
         This alarm clears when such a request succeeds, or an hour after the last failure";
    /// Within the last hour, a message has arrived too late to check its idempotency key, over a
    /// channel or after the host was suspended.
    KeysUnchecked = "keys-unchecked",
        "if a producer may have retried a put, check the messages that the host's log lists for \
         duplicates. Set the idempotency-window of queue {name} above twice the longest outage of \
         a channel or suspension of the host. This alarm clears an hour after the last late \
         message";
    /// The listener's TLS certificate is close to the end of its validity period.
    CertificateExpiring = "certificate-expiring",
        "renew the certificate; the host reloads the file without a restart";
    /// The listener's TLS certificate has expired or is not valid yet.
    CertificateInvalid = "certificate-invalid",
        "check this machine's clock, and renew the certificate; the host reloads the file without \
         a restart";
    /// A long-lived token is about to expire or has expired, or a client uses an expired token.
    TokenExpiring = "token-expiring",
        "check the expiry dates with \"oncue token list\". Create a new token for each affected \
         client, and then revoke the old one";
    /// The files of the listener's TLS certificate and key have changed and cannot be loaded.
    CertificateReloadFailed = "certificate-reload-failed",
        "fix the certificate or its key. Until then, the host keeps using the previous \
         certificate, and it would fail to start";
    /// Clients keep being refused because a limit on connections, requests or memory is reached.
    ClientsRefused = "clients-refused",
        "look for an application that leaks connections or requests, for example with \"oncue \
         connection list\", or raise the limit. This alarm clears two minutes after the \
         limit has room again";
}

/// The placeholder in a suggested fix for the name of the queue or plugin.
const NAME: &str = "{name}";

impl Alarm {
    /// Returns the suggested fix for this alarm on the named queue or plugin. Alarms about the host
    /// ignore `name`.
    #[must_use]
    pub fn cure(self, name: &str) -> String {
        self.cure_of_any().replace(NAME, name)
    }

    /// Returns whether the alarm stays raised until an operator acts.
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
                | Self::CertificateInvalid
                | Self::ScheduleUnserved
                | Self::ScheduleStopped
                | Self::DuplicateHostName
        )
    }

    /// Returns this alarm's bit in the bit set that [`Watch`] keeps for each queue, or zero if
    /// [`Watch`] does not track the alarm.
    pub(super) const fn bit(self) -> u16 {
        match self {
            Self::Quarantined
            | Self::UnguardedToolchain
            | Self::BindingMissing
            | Self::StoreStopped
            | Self::StoreDamaged
            | Self::TokensUnusable
            | Self::CertificateExpiring
            | Self::CertificateInvalid
            | Self::CertificateReloadFailed
            | Self::ClientsRefused
            | Self::TokenExpiring
            | Self::AuditFailing
            | Self::VolatileReceiver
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
            | Self::HandlerDatabaseDown
            | Self::MessagesInDoubt
            | Self::ShareFull
            | Self::RepeatedReturns
            | Self::RepeatedDeferrals
            | Self::MessagesDropped
            | Self::ScheduleStopped
            | Self::RestartLoop
            | Self::RolloutStalled
            | Self::RequestInDoubt
            | Self::ChannelDuplicates
            | Self::ForwardingFailing
            | Self::KeysUnchecked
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
