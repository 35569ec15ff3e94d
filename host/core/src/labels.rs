//! The built-in labels of machines and the limit on labels, which definitions and placement share.

/// The built-in label of the machine that runs the queue manager. It also serves as that machine's
/// name.
pub const HOST: &str = "host";

/// The label of every worker.
pub const WORKER: &str = "worker";

/// The maximum number of labels on a machine or in `runs-on`.
pub const MAX_LABELS: usize = 32;
