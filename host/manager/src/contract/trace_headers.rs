//! The properties in which a message carries its W3C trace context.

use oncue_core::trace::{PARENT, STATE, TraceContext, is_state, state_of};

/// Whether a property is part of a trace context.
pub(crate) fn is_ours(name: &str) -> bool {
    name == PARENT || name == STATE
}

/// Drops a trace context that cannot be understood, as the W3C wants it: state goes with its
/// parent, and one that is given twice is none.
pub(crate) fn clean(properties: &mut Vec<(String, String)>) {
    if !properties.iter().any(|(name, _)| is_ours(name)) {
        return;
    }
    let count = |wanted: &str| properties.iter().filter(|(name, _)| name == wanted).count();
    let parent = count(PARENT) == 1 && TraceContext::of(properties).is_some();
    let state = parent && count(STATE) == 1 && state_of(properties).is_some_and(is_state);
    properties.retain(|(name, _)| match name.as_str() {
        PARENT => parent,
        STATE => state,
        _ => true,
    });
}
