//! Lists the MQ attributes that have no effect in oncue, each with the reason.

/// The MQ queue attributes that are ignored, with the reason.
pub(super) const QUEUE_IGNORED: &[(&str, &str)] = &[
    (
        "INITQ",
        "there is no initiation queue: the queue manager itself starts the process",
    ),
    ("SHARE", "input is always shared"),
    (
        "NOSHARE",
        "input is always shared; max-tasks, 1 by default, bounds the tasks of a queue",
    ),
    ("DEFSOPT", "input is always shared"),
    ("HARDENBO", "backout counts are always durable"),
    ("NOHARDENBO", "backout counts are always durable"),
    (
        "RETINTVL",
        "a retention interval has no effect in MQ either",
    ),
    (
        "QDPMAXEV",
        "the alarm queue-full is always on: somebody's puts are refused",
    ),
    (
        "CAPEXPRY",
        "expiry is not capped; default-expiry is for puts that name none",
    ),
    ("NPMCLASS", "non-persistent messages live in memory"),
    ("DISTL", "there are no distribution lists"),
    ("SCOPE", "names are known to their own queue manager"),
    ("PROPCTL", "properties are always handed out"),
    ("IMGRCOVQ", "the store recovers by itself"),
    ("MONQ", "figures are always kept"),
    ("STATQ", "figures are always kept"),
    ("ACCTQ", "figures are always kept"),
    ("DEFREADA", "there is no read ahead to be set"),
    ("DEFPRESP", "a put is always answered when it is durable"),
    ("DEFBIND", "there are no clusters"),
    ("CLWLPRTY", "there are no clusters"),
    ("CLWLRANK", "there are no clusters"),
    ("CLWLUSEQ", "there are no clusters"),
    ("CUSTOM", "it is for MQ's own use"),
    ("INDXTYPE", "every index that is needed is kept"),
    ("MAXFSIZE", "queues share one store; max-depth bounds each"),
    ("STRMQOS", "it has no effect without STREAMQ"),
    ("OTELTRAC", "traces are set for the host, by otlp-endpoint"),
    ("OTELPCTL", "a trace's context travels with its message"),
    ("AUTHREC", "rights belong to tokens, not to queues"),
    ("DEFTYPE", "every queue stays until it is deleted"),
    ("CFSTRUCT", "it is of z/OS"),
    ("STGCLASS", "it is of z/OS"),
    ("QSGDISP", "it is of z/OS"),
    ("CMDSCOPE", "it is of z/OS"),
    (
        "FORCE",
        "changes hold at once, for whoever has the queue open too",
    ),
];

/// The MQ process attributes that are ignored, with the reason.
pub(super) const PROCESS_IGNORED: &[(&str, &str)] = &[
    ("APPLTYPE", "every application is a WebAssembly component"),
    ("QSGDISP", "it is of z/OS"),
    ("CMDSCOPE", "it is of z/OS"),
    ("FORCE", "changes hold at once"),
];

/// The MQ queue attributes that are ignored when empty and refused otherwise, with the reason.
pub(super) const QUEUE_EMPTY_ONLY: &[(&str, &str)] = &[
    ("CLUSTER", "there are no clusters"),
    ("CLUSNL", "there are no clusters"),
    ("CLCHNAME", "there are no clusters"),
    (
        "STREAMQ",
        "messages are not copied to a second queue; have a handler do it",
    ),
];

/// Read-only MQ attributes, which appear in scripts generated from `DISPLAY` output.
pub(super) const READ_ONLY: &[&str] = &[
    "ALTDATE", "ALTTIME", "CRDATE", "CRTIME", "CURDEPTH", "IPPROCS", "OPPROCS", "PSID", "TPIPE",
];
