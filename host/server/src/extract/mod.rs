//! Extractors of our own: each refuses with a [`Problem`](crate::error::Problem), never with plain
//! text.

mod body;
mod json;
mod misplaced;
mod path;
mod query;

pub(crate) use body::{Payload, named_length};
pub(crate) use json::{Fields, without_bom};
pub(crate) use misplaced::{NoBody, refuse_headers};
pub(crate) use path::{
    BackupPath, ChannelPath, CheckPath, DigestPath, IdPath, MachinePath, PluginPath, ProcessPath,
    QueuePath, SenderPath, TargetPath, TaskPath, TokenPath,
};
pub(crate) use query::Query;
