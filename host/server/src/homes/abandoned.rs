//! Reports a forwarded request whose client disconnects because the home does not respond.
//!
//! A client's timeout is often shorter than the channel's, so the request never gets an error.

use std::time::Duration;

use oncue_core::time::Millis;
use oncue_manager::api::ForwardReporter;
use tokio::time::Instant;

/// How long a home may take to respond before a client's disconnect counts as a failure.
const USUAL_RESPONSE_TIME: Duration = Duration::from_millis(500);

/// Reports a failure if it is dropped after the response was due.
struct Pending<F: Fn()> {
    due: Option<Instant>,
    report: F,
}

impl<F: Fn()> Drop for Pending<F> {
    fn drop(&mut self) {
        if self.due.is_some_and(|due| Instant::now() >= due) {
            (self.report)();
        }
    }
}

/// Awaits `response`. `wait` is how long a get may wait for a message.
pub(super) async fn report_if_abandoned<T>(
    response: impl Future<Output = T>,
    wait: Millis,
    reporter: &ForwardReporter,
) -> T {
    let report = || reporter.failed("it did not respond before the client gave up");
    let due = Some(Instant::now() + Duration::from_millis(wait) + USUAL_RESPONSE_TIME);
    let mut pending = Pending { due, report };
    let response = response.await;
    pending.due = None;
    response
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_a_request_that_is_dropped_after_its_response_was_due_is_reported() {
        let (now, hour) = (Instant::now(), Duration::from_hours(1));
        for (due, is_reported) in [(Some(now), true), (Some(now + hour), false), (None, false)] {
            let reported = Cell::new(false);
            let report = || reported.set(true);
            drop(Pending { due, report });
            assert_eq!(reported.get(), is_reported);
        }
    }
}
