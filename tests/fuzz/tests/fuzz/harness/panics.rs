//! Detects panics on any thread, including panics that the product catches.

use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;

use parking_lot::Mutex;

/// The maximum number of characters that are kept of a panic message.
const MESSAGE_MAX: usize = 2000;

pub(super) struct Panic {
    pub(super) place: String,
    pub(super) message: String,
}

/// Runs `work` and returns its result, or the first panic that occurred on any thread meanwhile.
pub(super) fn watch<T>(work: impl FnOnce() -> T) -> Result<T, Panic> {
    let first = Arc::new(Mutex::new(None));
    let (noted, usual_hook) = (Arc::clone(&first), panic::take_hook());
    panic::set_hook(Box::new(move |info| {
        noted.lock().get_or_insert_with(|| Panic {
            place: info.location().map(ToString::to_string).unwrap_or_default(),
            message: format!(
                "{:.MESSAGE_MAX$}",
                info.payload_as_str().unwrap_or_default()
            ),
        });
    }));
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    panic::set_hook(usual_hook);
    first
        .lock()
        .take()
        .map_or_else(|| Ok(result.expect("the hook sees every panic")), Err)
}
