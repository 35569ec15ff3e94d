//! The error that applications and operators see. It has a stable code, a message, and all
//! validation errors of the input.
//!
//! An error message names only objects that the request named, so any caller may read it. A name
//! that the manager adds, such as a suggestion, is kept separately in [`Advice`]. The exception is
//! [`ApiError::restricted`], so use [`ApiError::public_message`] to quote one error in another.

use oncue_core::code::Code;
use oncue_core::definition::Fault;
use oncue_core::names::{ManagerName, QueueName};
use oncue_store::{CommitError, StoreError};

/// The text shown in place of error details if the caller lacks the `observe` permission.
pub const NEEDS_OBSERVE: &str = "viewing the details requires the right \"observe\"";

/// The error returned for a failed request.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The stable, machine-readable error code.
    pub code: Code,
    /// The human-readable message, which states the object, the problem, the fix and the code.
    pub message: String,
    /// All validation errors found in the input.
    pub faults: Vec<Fault>,
    /// The error message split into its problem, its fix and an optional "did you mean" suggestion.
    /// The API layer shows the suggestion only to callers who may see the suggested name.
    pub advice: Option<Box<Advice>>,
    /// The number of messages that a bulk operation had already changed when it failed.
    pub changed_messages: u32,
}

/// An optional part of an error message, such as a similar queue name. It is shown only if the
/// caller has the right to see the objects that it names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Suggestion {
    /// A queue whose name is close to one that was not found.
    Queue(QueueName),
    /// A manager whose name is close to one that was not found.
    Manager(ManagerName),
    /// The name of the queue that refused a message published to an exchange. It is optional
    /// because the publisher may not be allowed to see that queue.
    Cause(QueueName),
    /// A more detailed version of the error message, shown instead of the usual text to authorized
    /// callers. It may name the host's channels or workers.
    Details(String),
}

/// An error message split into parts: what went wrong, how to fix it, and an optional suggestion
/// such as a similar name. The suggestion is shown only to callers who may see the object that it
/// names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    pub problem: String,
    pub suggestion: Option<Suggestion>,
    pub fix: String,
}

impl Advice {
    /// Formats the complete error message. The optional part, such as a "did you mean" name, is
    /// included only if `is_visible` returns `true` for it.
    #[must_use]
    pub fn render(&self, is_visible: impl FnOnce(&Suggestion) -> bool) -> String {
        let Self { problem, fix, .. } = self;
        let name = match self.suggestion.as_ref().filter(|it| is_visible(it)) {
            Some(Suggestion::Queue(name)) => name.as_str(),
            Some(Suggestion::Manager(name)) => name.as_str(),
            Some(Suggestion::Cause(name)) => return format!("{problem} (queue \"{name}\"); {fix}"),
            Some(Suggestion::Details(message)) => return message.clone(),
            None => return format!("{problem}; {fix}"),
        };
        format!("{problem}; did you mean \"{name}\"? Otherwise, {fix}")
    }
}

impl ApiError {
    /// Creates an error and appends the code to its message.
    #[must_use]
    pub fn new(code: Code, message: impl std::fmt::Display) -> Self {
        Self::verbatim(code, format!("{message} [{code}]"))
    }

    /// Creates an error without appending the error code to `message`. The text must already end
    /// with the code, such as `[queue-full]`.
    #[must_use]
    pub fn verbatim(code: Code, message: String) -> Self {
        Self {
            code,
            message,
            faults: Vec::new(),
            advice: None,
            changed_messages: 0,
        }
    }

    /// Creates an error from a structured message.
    ///
    /// The error's text omits `advice.suggestion`. A front end can add it after checking that the
    /// caller may see the suggested name.
    #[must_use]
    pub fn with_advice(code: Code, advice: Advice) -> Self {
        let mut error = Self::new(code, advice.render(|_| false));
        error.advice = Some(Box::new(advice));
        error
    }

    /// Creates an error with two levels of detail. Callers with the right `observe` see `message`,
    /// and all others see `summary`. The summary must mention only objects that the request itself
    /// named.
    #[must_use]
    pub fn restricted(code: Code, summary: String, message: String) -> Self {
        let mut error = Self::new(code, &message);
        error.advice = Some(Box::new(Advice {
            problem: summary,
            suggestion: Some(Suggestion::Details(message)),
            fix: NEEDS_OBSERVE.to_owned(),
        }));
        error
    }

    /// Replaces the suggested fix in the error message. Does nothing if the error has no `advice`.
    pub(crate) fn with_fix(mut self, fix: &str) -> Self {
        if let Some(advice) = &mut self.advice {
            self.message = self.message.replace(&advice.fix, fix);
            fix.clone_into(&mut advice.fix);
        }
        self
    }

    /// Returns the error message in a form that is safe to show to any client. It omits any
    /// [`Suggestion`], which could name objects that the client may not see.
    #[must_use]
    pub fn public_message(&self) -> String {
        match &self.advice {
            Some(advice) => Self::new(self.code, advice.render(|_| false)).message,
            None => self.message.clone(),
        }
    }

    /// Creates an error that lists the validation errors of the input.
    #[must_use]
    pub fn with_faults(code: Code, what: impl std::fmt::Display, faults: Vec<Fault>) -> Self {
        let listed: Vec<String> = faults.iter().map(ToString::to_string).collect();
        Self {
            faults,
            ..Self::new(code, format!("{what}: {}", listed.join("; ")))
        }
    }

    /// Returns the error for a queue that is not defined.
    #[must_use]
    pub fn unknown_queue(queue: &QueueName) -> Self {
        Self::misspelled_queue(queue, None)
    }

    /// Returns the error for a queue that is not defined, suggesting the similar name `nearest`.
    #[must_use]
    pub fn misspelled_queue(queue: &QueueName, nearest: Option<QueueName>) -> Self {
        let advice = Advice {
            problem: format!("queue \"{queue}\" is not defined"),
            suggestion: nearest.map(Suggestion::Queue),
            fix: "define it first".to_owned(),
        };
        Self::with_advice(Code::UnknownQueue, advice)
    }
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        let code = match &error {
            StoreError::UnknownQueue(_) => Code::UnknownQueue,
            StoreError::UnknownLease => Code::UnknownLease,
            StoreError::Gone => Code::UnknownMessage,
            StoreError::BadCursor => Code::InvalidCursor,
            StoreError::Corrupt(_) => Code::StoreCorrupt,
            _ => Code::StoreStopped,
        };
        Self::verbatim(code, error.to_string())
    }
}

impl From<CommitError> for ApiError {
    fn from(error: CommitError) -> Self {
        let code = match &error {
            CommitError::UnknownQueue(_) => Code::UnknownQueue,
            CommitError::QueueFull { .. } => Code::QueueFull,
            CommitError::KeyReused { .. } | CommitError::KeyInDoubt { .. } => Code::DuplicateKey,
            CommitError::Conflict(_) | CommitError::Fenced => Code::StateConflict,
            CommitError::QueueNotEmpty(_) => Code::QueueNotEmpty,
            CommitError::TooLarge { .. } => Code::TooLarge,
            CommitError::Full | CommitError::ShareFull { .. } => Code::StoreFull,
            CommitError::Busy { .. } => Code::StoreBusy,
            CommitError::Moved => Code::StoreMoved,
            CommitError::Unknown(_) => Code::CommitUnknown,
            _ => Code::StoreStopped,
        };
        Self::verbatim(code, error.to_string())
    }
}
