//! Checks that a replay can reproduce the recorded failure. If it cannot, the success of another
//! version proves nothing.

use oncue_core::outcome::Outcome;
use oncue_manager::contract::port::PortError;
use oncue_manager::contract::recording::{Answer, Call, Recording};
use oncue_manager::contract::replay::{ReplayEnd, Replayed};
use oncue_manager::tasks::StartError;
use oncue_terminal::render::text::detail_text;

use super::sizes::Sizes;

/// The note for a fix that was not compared with the version that failed.
pub(super) const NOT_COMPARED: &str = "the plugin version that failed is not available, so the \
    replay did not check that it fails here too; to compare the two versions, copy it into this \
    folder as failed.wasm";

/// Checks that the recorded call did not fail because of a refused commit. Another version can
/// avoid the recorded refusal just by leaving the commit to the host.
///
/// # Errors
/// Returns a note for the report.
pub(super) fn check_commits(recorded: &Recording) -> Result<(), String> {
    // A refused commit backs out its messages, so a call that fails with a message has moved on.
    if !recorded.failed_on.is_empty() {
        return Ok(());
    }
    for entry in recorded.calls.iter().rev() {
        if entry.call == Call::Commit
            && let Answer::Refused(PortError::Other(why) | PortError::TooLarge(why)) = &entry.answer
        {
            return Err(format!(
                "a commit was refused in the original run, and a replay cannot tell whether it \
                 would be accepted now; the error was: {why}"
            ));
        }
    }
    Ok(())
}

/// Checks that `again`, the replay of the version that failed, ends as the recorded call did.
/// Returns the sizes of its puts.
///
/// # Errors
/// Returns a note for the report.
pub(super) fn check_reproduced(
    recorded: &Recording,
    again: Result<Replayed, StartError>,
) -> Result<Sizes, String> {
    // Any other outcome names a limit, and its detail has figures that may vary between runs.
    let needs_same_detail = matches!(
        recorded.outcome,
        Outcome::Retry | Outcome::Rejected | Outcome::Trapped
    );
    let instead = match again.map(|replayed| (replayed.end, replayed.largest_puts)) {
        Ok((
            ReplayEnd::Ended {
                outcome: Outcome::Committed,
                ..
            },
            _,
        )) => "also succeeds".to_owned(),
        Ok((
            ReplayEnd::Ended {
                outcome, detail, ..
            },
            sizes,
        )) => {
            if outcome == recorded.outcome && (!needs_same_detail || detail == recorded.detail) {
                return Ok(sizes);
            }
            format!(
                "ends differently ({}: {})",
                outcome.as_str(),
                detail_text(&detail)
            )
        }
        Ok((ReplayEnd::Diverged(reason), _)) => format!("diverges ({reason})"),
        Err(error) => format!("cannot run ({})", error.0),
    };
    Err(format!(
        "the plugin version that originally failed {instead} in this replay, so the failure was \
         not reproduced and the replay cannot confirm a fix"
    ))
}
