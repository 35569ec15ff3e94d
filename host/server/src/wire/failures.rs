//! Describes the failures of a queue or plugin for the OpenAPI document.
#![expect(dead_code, reason = "only describes; the views are the manager's")]

use utoipa::ToSchema;

/// Recent failures, and the dead letters that wait.
#[derive(ToSchema)]
#[schema(as = Failures, rename_all = "kebab-case")]
pub(crate) struct FailuresSchema {
    /// Attempts failed lately, work is left, and messages have not been getting through since.
    failing: bool,
    /// Failed attempts of the last hour, since the host started.
    last_hour: u64,
    /// Its messages on the dead-letter queue and on backout queues.
    dead_letters: u64,
    /// There may be more: only the first 10 000 messages of such a queue are counted.
    more_dead_letters: bool,
    /// The latest failure.
    last: LastFailureSchema,
}

/// The latest failed attempt.
#[derive(ToSchema)]
#[schema(as = LastFailure)]
pub(crate) struct LastFailureSchema {
    /// On which queue.
    queue: String,
    /// An outcome, or a dead letter's reason.
    reason: String,
    /// When.
    time: u64,
    /// In which task, if that is known.
    task: Option<u64>,
    /// The handler's own words; only in answers to `GET`, with the right `browse` on the queue.
    cause: Option<String>,
}
