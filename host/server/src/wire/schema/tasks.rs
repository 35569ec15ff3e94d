//! The record of a task.

use utoipa::ToSchema;

/// How many messages a task put to one queue.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = PutCount)]
pub(crate) struct PutCountSchema {
    /// Which queue.
    queue: String,
    /// Messages that are committed there.
    messages: u64,
}

/// A task, running or ended.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Task)]
pub(crate) struct TaskSchema {
    /// Which task.
    id: u64,
    /// The triggered queue.
    queue: String,
    /// Its process definition.
    process: String,
    /// The plugin whose version ran.
    plugin: String,
    /// Digest of the component that ran.
    digest: String,
    /// How it ended; null while it runs.
    outcome: Option<String>,
    /// Why, in a sentence.
    detail: Option<String>,
    /// Backtrace of the last trap.
    backtrace: Option<String>,
    /// When it was started.
    started: u64,
    /// When it ended.
    ended: Option<u64>,
    /// Messages settled well.
    committed: u64,
    /// Messages that failed.
    failed: u64,
    /// The first messages, one by one.
    messages: Vec<MessageOutcomeSchema>,
    /// What it put, by queue.
    puts: Vec<PutCountSchema>,
    /// Steps that led to its start.
    steps: Vec<u8>,
    /// Milliseconds from the event that fired the trigger to the start.
    start_latency: u64,
    /// The worker that ran it; absent for a task on the host.
    worker: Option<String>,
    /// The trace of its first recorded message; absent when it is in none.
    #[schema(required = false)]
    trace: Option<String>,
    /// What it cost.
    cost: TaskCostSchema,
}

/// How one message ended in a task.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = MessageOutcome)]
pub(crate) struct MessageOutcomeSchema {
    /// Which message.
    id: String,
    /// How it ended.
    outcome: String,
    /// The handler's words, or the trap's.
    detail: Option<String>,
}

/// What a task cost.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = TaskCost)]
pub(crate) struct TaskCostSchema {
    /// Fuel burnt.
    fuel: u64,
    /// Largest linear memory of any instance, in bytes.
    peak_memory: u64,
    /// Time inside the guest, in microseconds.
    guest_micros: u64,
    /// The end of what it wrote.
    log_tail: String,
    /// Bytes of log that were cut.
    log_cut: u64,
    /// What was asked for without a grant.
    refused: Vec<RefusalSchema>,
    /// What the host noticed that may explain the result.
    #[schema(required = false)]
    notes: Vec<String>,
}

/// Something asked for without a grant.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Refusal)]
pub(crate) struct RefusalSchema {
    /// What was asked for.
    what: String,
    /// How often.
    times: u64,
}
