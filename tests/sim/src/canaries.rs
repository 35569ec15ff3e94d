//! The faults that can be planted in the product. Search `host/` for a name to see what it does.

/// Those for one host. A test holds the lists equal to the names in the source.
pub const CANARIES: &[&str] = &[
    // Triggering.
    "forget-step-66",
    "forget-step-68",
    "indicator-cleared-early",
    "depth-never-rearmed",
    "pause-ignored",
    "max-wait-ignored",
    "explain-omits-retries",
    "explain-omits-max-tasks",
    "start-while-draining",
    // Wake-ups.
    "arrival-wakes-no-loop",
    "arrival-wakes-no-get",
    "task-end-asks-no-rule",
    "freed-slot-wakes-nobody",
    "hold-sets-no-timer",
    "resume-asks-no-rule",
    "loop-sleeps-past-due",
    "freed-disk-leaves-dues",
    // Alarms.
    "sweep-checks-no-alarms",
    "backout-queue-raises-no-alarm",
    // Units of work.
    "puts-apart-from-gets",
    "failed-call-keeps-puts",
    "failed-call-keeps-state",
    "backout-keeps-state",
    "untried-messages-stay-held",
    "refused-unit-stays-held",
    "state-conflict-ignored",
    "hop-limit-ignored",
    // Attempts and time.
    "failure-not-charged",
    "threshold-ignored",
    "whole-unit-blamed",
    "first-crash-charged",
    "backout-queue-ignored",
    "lease-end-not-charged",
    "suspects-forgotten",
    "settled-message-suspected",
    "restart-trusts-wall-clock",
    // Rows and indexes.
    "priority-ignored",
    "group-ignored",
    "expired-handed-out",
    "delay-ignored",
    "key-not-durable",
    "batch-blind-to-own-keys",
    "batch-blind-to-own-state",
    "lease-token-not-written",
    // Log and fold.
    "acknowledge-before-sync",
    "cut-before-fold",
    "cut-one-batch-too-many",
    "fold-before-log-is-safe",
    "fold-evicts-newer-rows",
    "fold-forgets-deletes",
    "fold-position-first",
    "forget-directory-sync",
    "ignore-frame-checksum",
    "ignore-gap-in-log",
    "ignore-high-water",
    "repeat-failed-sync",
    "replayed-rows-cancel",
    "trust-page-cache-after-restart",
    "unknown-means-absent",
];

/// Those for three hosts.
pub const SHARED_CANARIES: &[&str] = &[
    // Lease and log.
    "no-epoch-check",
    "settle-by-reading",
    "claim-in-one-statement",
    "lost-lease-renewed",
    "follow-unacknowledged",
    "fold-before-log-is-safe",
    "silence-counted-over-failover",
    "late-answer-sets-clock",
    // Base and fill.
    "base-ahead-of-its-rows",
    "log-never-pruned",
    "fill-keeps-old-rows",
    "lost-table-trusted",
    // High-water mark.
    "mark-never-written",
    "mark-checksum-ignored",
];

/// Those for a manager with workers.
pub const WORKER_CANARIES: &[&str] = &[
    // Placement.
    "placement-ignores-token",
    "drained-machine-gets-tasks",
    // Running ahead.
    "wrong-guess-accepted",
    "void-result-accepted",
    "worker-ids-drawn-early",
    "network-call-guessed",
    // Exchanges and losses.
    "repeated-bytes-taken-again",
    "worker-outlives-lease",
    "lost-worker-suspects-nothing",
];

/// Those for several managers.
pub const CHANNEL_CANARIES: &[&str] = &[
    // Batches.
    "channel-repeat-committed",
    "channel-copies-race",
    "channel-forgets-in-doubt",
    "channel-unanswered-is-delivered",
    "channel-ignores-cut",
    "channel-sends-by-priority",
    "channel-group-passes-dead-letter",
    // Restores.
    "channel-ignores-origins",
    "channel-ignores-mismatch",
    // Moves.
    "move-part-taken-twice",
    "move-skips-flush",
    "move-leaves-keys",
    "move-overtakes-outputs",
    "move-ends-pause",
];

/// Those for handlers that use a database.
pub const DATABASE_CANARIES: &[&str] = &[
    "failed-call-keeps-sql",
    "commit-before-intent",
    "lost-reply-means-rollback",
    "intents-forgotten",
    "recovery-drops-puts",
];

/// Those for subscribed consumers.
pub const CONSUMER_CANARIES: &[&str] = &[
    // Deliveries.
    "prefetch-ignored",
    "shared-prefetch-ignored",
    "credit-wakes-no-consumer",
    "consumers-share-groups",
    "pause-misses-consumers",
    // Settlements.
    "return-not-flagged",
    "bulk-ack-takes-one-more",
    "close-keeps-unsent",
    "refused-ack-keeps-message",
    "refused-ack-redelivers-at-once",
    "transaction-acks-first",
];
