//! Puts a handler's output as a new message after a successful call. Used by the styles in which
//! the handler returns a body instead of putting messages itself.

use bytes::Bytes;
use oncue_core::outcome::Failure;
use oncue_core::time::Millis;
use oncue_manager::contract::port::{PortError, PutOptions};
use oncue_manager::contract::task::Delivered;

use crate::interfaces::Guest;
use crate::interfaces::caller::CallResult;
use crate::interfaces::types::output_failure;

/// The delay before a message is retried because its output queue was full, in milliseconds.
const FULL_AGAIN: Millis = 1_000;

/// Puts `body` to the output queue or the message's reply queue, as part of the unit of work.
///
/// If the queue is full, the message is deferred without counting a failed attempt, and the log
/// says why. Any other refusal is a failed attempt with the refusal as its reason.
///
/// # Errors
/// Terminates the guest if the unit of work exceeds a limit or the host is stopping.
pub(super) async fn put(
    guest: &mut Guest,
    message: &Delivered,
    body: Bytes,
    options: PutOptions,
) -> CallResult {
    match guest
        .session()?
        .put_output_async(message, body, options)
        .await
    {
        Ok(_) => Ok(Ok(())),
        Err(error) => refused(guest, error),
    }
}

/// Completes a successful handler call that produced no output. If output would have gone to the
/// message's `reply-to` queue, puts an empty reply there, because the requester is waiting. If it
/// would have gone to an `output` queue, puts nothing.
///
/// A missing grant for the reply queue is only logged, because a handler that never replies should
/// not need one.
///
/// # Errors
/// As [`put`].
pub(super) async fn reply_empty(
    guest: &mut Guest,
    message: &Delivered,
    options: PutOptions,
) -> CallResult {
    let session = guest.session()?;
    if !session.output_is_reply(message) {
        return Ok(Ok(()));
    }
    match session
        .put_output_async(message, Bytes::new(), options)
        .await
    {
        Ok(_) => Ok(Ok(())),
        Err(error @ (PortError::NotGranted(_) | PortError::UnknownQueue(_))) => {
            guest.log.line(&format!(
                "[the handler's reply was empty and could not be put; the message still counts as \
                    handled. The error was: {error}]"
            ));
            Ok(Ok(()))
        }
        Err(error) => refused(guest, error),
    }
}

/// Decides what happens to the input message when the handler's output cannot be put. A full queue
/// defers the message, and other errors cause a retry.
///
/// # Errors
/// As [`put`].
pub(super) fn refused(guest: &Guest, error: PortError) -> CallResult {
    match error {
        PortError::Full(text) => {
            guest.log.line(&text);
            Ok(Err(Failure::Defer(FULL_AGAIN)))
        }
        other => output_failure(other),
    }
}
