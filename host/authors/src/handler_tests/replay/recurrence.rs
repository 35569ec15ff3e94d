//! Checks whether the failure of a changed handler proves that the failure would recur on a host.
//!
//! A replay returns a recorded result whatever the handler sends, because a recording has no
//! payloads. A change that corrects the payload therefore still receives the old error or reply.

use oncue_core::code::Code;
use oncue_manager::contract::port::PortError;
use oncue_manager::contract::recording::Call;
use oncue_manager::contract::replay::RefusedPut;

use super::evidence::Evidence;

/// A reason why a changed handler may not fail on a host as it did in the replay.
pub(super) enum Doubt {
    /// The recorded error belongs to another message, so the call's result is unknown.
    Unrecorded(String),
    /// The recorded result applies only if the handler still sends the data that caused it, or
    /// does not wait longer than the version that failed.
    Assumed(String),
}

/// Returns the strongest doubt about the recorded results that a changed handler received.
pub(super) fn doubt(evidence: &Evidence<'_>) -> Option<Doubt> {
    let puts = &evidence.refused_puts;
    puts.iter()
        .find_map(within_limit)
        .or_else(|| unrecorded_data(evidence))
        .or_else(|| evidence.empty_wait.as_ref().map(unrecorded_wait))
        .or_else(|| evidence.last_request().map(recorded_reply))
}

/// Returns a doubt if a recorded error may depend on the data that the handler sent.
fn unrecorded_data(evidence: &Evidence<'_>) -> Option<Doubt> {
    let puts = &evidence.refused_puts;
    let put = puts.iter().find(|put| may_depend_on_message(put));
    let call = put.map(|put| &put.call).or(evidence.failed_request())?;
    Some(Doubt::Assumed(format!(
        "a call ({call}) received its recorded error, but what the handler sent is not \
         recorded; if this change corrects the body, options, headers or parameters, the call \
         may succeed on a host, so test the change with \"oncue dev\""
    )))
}

/// Returns the doubt about a successful call, whose reply can report an error that the request
/// caused.
fn recorded_reply(call: &Call) -> Doubt {
    Doubt::Assumed(format!(
        "a call ({call}) received its recorded reply, but what the handler sent is not recorded; \
         if this change corrects the body, headers or parameters, the call may get another reply \
         on a host, so test the change with \"oncue dev\""
    ))
}

/// Returns the doubt about a get that asked to wait and received a recorded empty result.
fn unrecorded_wait(call: &Call) -> Doubt {
    Doubt::Assumed(format!(
        "a call ({call}) received its recorded empty result, but waiting times are not recorded; \
         if this change waits longer, the call may return a message on a host, so test the change \
         with \"oncue dev\""
    ))
}

/// Returns a doubt if `put` is within the size limit that refused the recorded message.
fn within_limit(put: &RefusedPut) -> Option<Doubt> {
    let RefusedPut { call, size, error } = put;
    let limit = size_limit(error).filter(|limit| size <= limit)?;
    Some(Doubt::Unrecorded(format!(
        "a call ({call}) now sends {size} bytes, which is within the limit of {limit}, but it \
         received the recorded error for a larger message; test the change with \"oncue dev\""
    )))
}

fn may_depend_on_message(put: &RefusedPut) -> bool {
    match (&put.call, &put.error) {
        (Call::Put { .. }, PortError::UnknownQueue(_)) => false,
        (Call::Put { .. }, PortError::Other(text)) => {
            !matches!(Code::split(text).1, Some(Code::PutDisabled))
        }
        (Call::Put { .. }, error) => size_limit(error).is_none(),
        // The routing key of a publish selects the queues, and is not recorded.
        _ => true,
    }
}

/// Returns the limit in bytes that a refused body exceeded. A recording has that limit only in the
/// text of the error.
fn size_limit(error: &PortError) -> Option<u64> {
    let PortError::TooLarge(text) = error else {
        return None;
    };
    let (_, rest) = text.split_once("the body has ")?;
    let (_, limit) = rest
        .split_once(" accepts at most ")
        .or_else(|| rest.split_once(" x-max-length-bytes of "))?;
    limit.split_once(';')?.0.parse().ok()
}
