//! How a handler fails, and how the host refuses a call.

use std::error::Error;
use std::fmt::{self, Display};
use std::panic::Location;
use std::time::Duration;

use crate::wit::oncue::handler::types as plain;

/// What a handler returns.
pub type Result<T = (), E = Failure> = std::result::Result<T, E>;

/// Undoes the message's work, and says what becomes of it. `?` makes a [`retry`] of any error.
#[derive(Debug)]
pub struct Failure {
    end: plain::Failure,
    /// The `?` that made it.
    place: Option<&'static Location<'static>>,
}

impl Failure {
    fn new(end: plain::Failure) -> Self {
        Self { end, place: None }
    }

    /// The place goes to the log: golden cases compare the reason, and lines move.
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

/// For a message that can never succeed: it is not tried again, and an operator reads the reason.
#[must_use = "return it in an `Err`"]
pub fn reject(reason: impl Display) -> Failure {
    Failure::new(plain::Failure::Reject(reason.to_string()))
}

/// Tries the message again, up to the queue's `backout-threshold`.
#[must_use = "return it in an `Err`"]
pub fn retry(reason: impl Display) -> Failure {
    let (reason, after) = (reason.to_string(), None);
    Failure::new(plain::Failure::Retry(plain::Retry { reason, after }))
}

/// A [`retry`] that sets the time until the next attempt.
#[must_use = "return it in an `Err`"]
pub fn retry_after(after: Duration, reason: impl Display) -> Failure {
    let (reason, after) = (reason.to_string(), Some(milliseconds(after)));
    Failure::new(plain::Failure::Retry(plain::Retry { reason, after }))
}

/// Not now: the message comes again, and no attempt is counted.
#[must_use = "return it in an `Err`"]
pub fn defer(after: Duration) -> Failure {
    Failure::new(plain::Failure::Defer(milliseconds(after)))
}

pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// A call that did not succeed. It undoes nothing unless the handler passes it on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// `full`, `not-granted`, `unknown-queue`, `too-large` or `other`.
    pub code: &'static str,
    /// A sentence with the cause and the cure.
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
