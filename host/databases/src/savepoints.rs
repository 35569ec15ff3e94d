//! The stack of savepoints in one transaction.
//!
//! The server knows each savepoint only by its depth. A handler's names never reach it, so a
//! handler cannot release or roll back to the savepoint that the host set for its call.

/// The maximum number of nested savepoints, each of which costs the server memory.
pub(crate) const DEPTH_MAX: usize = 256;

/// The creator of a savepoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The host set the savepoint for one call of the handler. This is always the outermost
    /// savepoint.
    Call,
    /// The handler set the savepoint by calling the function `begin`.
    Nested,
    /// The handler set the savepoint with a `SAVEPOINT` statement that has this name.
    Named(String),
}

/// The stack of savepoints in one transaction. Each method that changes the stack returns the SQL
/// statement that makes the same change on the server.
#[derive(Debug, Default)]
pub(crate) struct Savepoints(Vec<Owner>);

impl Savepoints {
    pub(crate) fn depth(&self) -> usize {
        self.0.len()
    }

    /// Returns the position of the innermost savepoint of `owner`.
    pub(crate) fn find(&self, owner: &Owner) -> Option<usize> {
        self.0.iter().rposition(|it| it == owner)
    }

    pub(crate) fn set(&mut self, owner: Owner) -> String {
        self.0.push(owner);
        format!("SAVEPOINT oncue_{}", self.0.len() - 1)
    }

    /// Removes the savepoint at `position` and all later ones, and returns the `RELEASE` statement
    /// to send.
    pub(crate) fn release(&mut self, position: usize) -> String {
        self.0.truncate(position);
        format!("RELEASE oncue_{position}")
    }

    /// Removes all savepoints after the one at `position`, and returns the `ROLLBACK TO` statement
    /// to send.
    pub(crate) fn roll_back_to(&mut self, position: usize) -> String {
        self.0.truncate(position + 1);
        format!("ROLLBACK TO oncue_{position}")
    }
}
