//! The path of a unit of work from its submission to its result: the inbox, and the committer
//! thread that writes all waiting units as one batch.

pub(super) mod committer;
pub(super) mod encode;
pub(super) mod inbox;
mod prepared;
pub(super) mod uncommitted;
