//! A commit under way, at both of its ends.

use std::pin::Pin;
use std::task::{Context, Poll};

use oncue_core::unit_of_work::{Chain, Receipt, Unit};

use crate::CommitError;

/// A commit under way. Await it, or [`Commit::wait`] on a thread that may block.
#[must_use = "a commit that nobody waits for may have been refused"]
#[derive(Debug)]
pub struct Commit(CommitState);

#[derive(Debug)]
enum CommitState {
    Done(Option<Result<Receipt, CommitError>>),
    Waiting(tokio::sync::oneshot::Receiver<Result<Receipt, CommitError>>),
}

/// The other end of a [`Commit`]. Whatever is not answered well cuts the unit's chain, before the
/// answer can be seen.
#[derive(Debug)]
pub struct CommitAnswer {
    sender: Option<tokio::sync::oneshot::Sender<Result<Receipt, CommitError>>>,
    chain: Option<Chain>,
}

impl CommitAnswer {
    /// Answers. Whoever gave the commit up does not want the answer; that is its choice.
    pub fn send(mut self, result: Result<Receipt, CommitError>) {
        if let (Err(_), Some(chain)) = (&result, &self.chain) {
            chain.cut();
        }
        if let Some(sender) = self.sender.take() {
            let _ = sender.send(result);
        }
    }
}

impl Drop for CommitAnswer {
    fn drop(&mut self) {
        if let (Some(_), Some(chain)) = (&self.sender, &self.chain) {
            chain.cut();
        }
    }
}

impl Commit {
    /// A commit that is already answered.
    pub fn done(result: Result<Receipt, CommitError>) -> Self {
        Self(CommitState::Done(Some(result)))
    }

    /// A commit of a unit that is refused at once, which cuts its chain.
    pub fn refused(unit: &Unit, error: CommitError) -> Self {
        if let Some(chain) = &unit.chain {
            chain.cut();
        }
        Self::done(Err(error))
    }

    /// A commit of `unit` and the end by which it is answered. Dropping that end answers
    /// [`CommitError::Unknown`].
    pub fn pending(unit: &Unit) -> (CommitAnswer, Self) {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let answer = CommitAnswer {
            sender: Some(sender),
            chain: unit.chain.clone(),
        };
        (answer, Self(CommitState::Waiting(receiver)))
    }

    /// The answer, if it is there; afterwards the commit has been answered.
    pub fn try_answer(&mut self) -> Option<Result<Receipt, CommitError>> {
        match &mut self.0 {
            CommitState::Done(result) => Some(result.take().unwrap_or_else(|| Err(lost()))),
            CommitState::Waiting(receiver) => match receiver.try_recv() {
                Ok(answer) => Some(answer),
                Err(tokio::sync::oneshot::error::TryRecvError::Empty) => None,
                Err(tokio::sync::oneshot::error::TryRecvError::Closed) => Some(Err(lost())),
            },
        }
    }

    /// Blocks the thread until the commit is answered. Not for use inside an async runtime.
    ///
    /// # Errors
    /// As the commit.
    pub fn wait(self) -> Result<Receipt, CommitError> {
        match self.0 {
            CommitState::Done(result) => result.unwrap_or_else(|| Err(lost())),
            CommitState::Waiting(receiver) => {
                receiver.blocking_recv().unwrap_or_else(|_| Err(lost()))
            }
        }
    }
}

impl Future for Commit {
    type Output = Result<Receipt, CommitError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            CommitState::Done(result) => Poll::Ready(result.take().unwrap_or_else(|| Err(lost()))),
            CommitState::Waiting(receiver) => Pin::new(receiver)
                .poll(context)
                .map(|answer| answer.unwrap_or_else(|_| Err(lost()))),
        }
    }
}

fn lost() -> CommitError {
    CommitError::Unknown("the store ended before it answered".to_owned())
}
