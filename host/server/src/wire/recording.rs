//! Describes a recording for OpenAPI. Its inner parts are for `oncue replay` to read.

use serde_json::Value;
use utoipa::ToSchema;

/// Everything that reached a handler during a call that failed.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Recording)]
#[expect(dead_code, reason = "only describes; the value is the manager's")]
pub(crate) struct RecordingSchema {
    /// The version of the format.
    oncue_recording: u32,
    /// The task.
    task: u64,
    /// Plugin, digest and style of what ran.
    component: Value,
    /// When it failed.
    time: u64,
    /// How it ended.
    outcome: String,
    /// Why, in a sentence.
    detail: String,
    /// The messages of the failed unit of work.
    failed_on: Vec<String>,
    /// Why a replay may differ.
    notes: Vec<String>,
    /// The attributes of its process.
    process: Value,
    /// The trigger message.
    trigger: Value,
    /// The message that it was called for; null in trigger style.
    message: Value,
    /// The longest output that its queue took, in bytes.
    max_output: Option<u64>,
    /// Its calls to the host with their answers, in order.
    calls: Vec<Value>,
    /// The readings of each clock.
    clocks: Value,
    /// The random bytes that it drew.
    random: Value,
}
