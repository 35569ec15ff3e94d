//! Custom axum extractors. They reject a request with a [`Problem`](crate::error::Problem) instead
//! of plain text.

mod body;
mod json;
mod large;
mod misplaced;
mod path;
mod precondition;
mod query;

pub use body::Payload;
pub(crate) use body::{BodyRead, require_length};
pub(crate) use json::{Fields, without_bom};
pub(crate) use large::{ExchangeBodies, LargeBatches};
pub(crate) use misplaced::refuse_misplaced;
pub(crate) use path::{
    BackupPath, CheckPath, DigestPath, ExchangePath, KeyPath, MachinePath, TokenPath,
};
pub use path::{
    ChannelPath, ConnectionPath, ConsumerPath, DatabasePath, IdPath, PluginPath, ProcessPath,
    QueuePath, SenderPath, TargetPath, TaskPath,
};
pub(crate) use precondition::IfUnchanged;
pub(crate) use query::{NoQuery, Query};
