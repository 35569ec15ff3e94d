//! What a handler without puts of its own made of its message, put on when it has succeeded. Used
//! by the styles whose answer is a body.

use bytes::Bytes;
use oncue_core::outcome::Failure;
use oncue_core::time::Millis;
use oncue_manager::contract::port::{PortError, PutOptions};
use oncue_manager::contract::task::Delivered;

use crate::interfaces::Guest;
use crate::interfaces::caller::CallResult;
use crate::interfaces::types::unput;

/// After how long a message is tried again whose output found its queue full, in milliseconds.
const FULL_AGAIN: Millis = 1_000;

/// Puts `body` where the definition or the message wants it, as a part of the unit of work.
///
/// A full queue charges nothing: the handler has done its part, so its message is deferred and the
/// log says why. Any other refusal is another attempt with the refusal as its reason.
///
/// # Errors
/// What ends the guest: a limit of the unit, or the host stopping.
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

/// Ends a success without a body. Where a body would have gone to the message's `reply-to`, an
/// empty reply goes, because somebody waits for it; an `output` queue gets nothing.
///
/// A handler that never answers needs no grant for replies: that refusal is logged and fails
/// nothing.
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
            guest.log.line(&format!("[no empty reply is put: {error}]"));
            Ok(Ok(()))
        }
        Err(error) => refused(guest, error),
    }
}

/// What a refused put of an output means for the message.
///
/// # Errors
/// As [`put`].
pub(super) fn refused(guest: &Guest, error: PortError) -> CallResult {
    match error {
        PortError::Full(text) => {
            guest.log.line(&text);
            Ok(Err(Failure::Defer(FULL_AGAIN)))
        }
        other => unput(other),
    }
}
