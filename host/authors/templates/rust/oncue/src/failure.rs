//! How a handler fails, and how the host refuses a call.

use std::error::Error;
use std::fmt::{self, Display};
use std::panic::Location;
use std::time::Duration;

use crate::wit::oncue::handler::types as plain;

/// What a handler returns.
pub type Result<T = (), E = Failure> = std::result::Result<T, E>;

/// A failure of the handler, which rolls back its work and decides what happens to the message.
/// The `?` operator converts any error to a [`retry`].
#[derive(Debug)]
pub struct Failure {
    end: plain::Failure,
    /// The location of the `?` that created this failure.
    place: Option<&'static Location<'static>>,
}

impl Failure {
    fn new(end: plain::Failure) -> Self {
        Self { end, place: None }
    }

    /// Logs the failure's location, and returns the low-level failure. The location is not part of
    /// the reason, because test cases compare reasons and line numbers change.
    #[doc(hidden)]
    pub fn report(self) -> plain::Failure {
        if let (Some(place), plain::Failure::Retry(retry)) = (self.place, &self.end) {
            eprintln!("{place}: {}", retry.reason);
        }
        self.end
    }
}

impl<E: Into<Box<dyn Error>>> From<E> for Failure {
    #[track_caller]
    fn from(error: E) -> Self {
        let error = error.into();
        let chain = std::iter::successors(Some(&*error), |error| (*error).source());
        let causes: Vec<String> = chain.map(ToString::to_string).collect();
        Self {
            place: Some(Location::caller()),
            ..retry(causes.join(": "))
        }
    }
}

/// Rejects a message that can never succeed. The message moves to the backout queue with this
/// reason, and is not retried.
#[must_use = "return it in an `Err`"]
pub fn reject(reason: impl Display) -> Failure {
    Failure::new(plain::Failure::Reject(reason.to_string()))
}

/// Counts a failed attempt and retries the message. After `backout-threshold` failed attempts, the
/// message moves to the backout queue.
#[must_use = "return it in an `Err`"]
pub fn retry(reason: impl Display) -> Failure {
    let (reason, after) = (reason.to_string(), None);
    Failure::new(plain::Failure::Retry(plain::Retry { reason, after }))
}

/// Retries the message as [`retry`] does, after the given delay.
#[must_use = "return it in an `Err`"]
pub fn retry_after(after: Duration, reason: impl Display) -> Failure {
    let (reason, after) = (reason.to_string(), Some(milliseconds(after)));
    Failure::new(plain::Failure::Retry(plain::Retry { reason, after }))
}

/// Postpones the message without counting a failed attempt. A message that is still being
/// postponed after the queue's `defer-max-age` (1 day by default) moves to the backout queue.
#[must_use = "return it in an `Err`"]
pub fn defer(after: Duration) -> Failure {
    Failure::new(plain::Failure::Defer(milliseconds(after)))
}

pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// The error that a call returns if it is refused. A refusal does not itself roll back the
/// handler's work. That happens only if the handler returns the error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// `full`, `not-granted`, `unknown-queue`, `too-large` or `other`.
    pub code: &'static str,
    /// An error message with the cause and the fix.
    pub reason: String,
}

impl Refusal {
    pub(crate) fn other(reason: impl Display) -> Self {
        plain::Error::Other(reason.to_string()).into()
    }
}

impl From<plain::Error> for Refusal {
    fn from(error: plain::Error) -> Self {
        let (code, reason) = match error {
            plain::Error::Full(reason) => ("full", reason),
            plain::Error::NotGranted(reason) => ("not-granted", reason),
            plain::Error::UnknownQueue(reason) => ("unknown-queue", reason),
            plain::Error::TooLarge(reason) => ("too-large", reason),
            plain::Error::NotText => ("other", "the body is not UTF-8".to_owned()),
            plain::Error::Other(reason) => ("other", reason),
        };
        Self { code, reason }
    }
}

impl Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.reason)
    }
}

impl Error for Refusal {}
