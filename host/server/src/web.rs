//! Re-exports the items that a browser front end needs to share the listener with `/v1`.

pub use crate::app::App;
pub use crate::bulk::Client;
pub use crate::credentials::{IDENTITY_HEADER, SESSION, cookie, session_cookie, session_id};
pub use crate::error::{NotDone, Problem};
pub use crate::extract::{
    ChannelPath, ConnectionPath, ConsumerPath, DatabasePath, IdPath, Payload, PluginPath,
    ProcessPath, QueuePath, SenderPath, TargetPath, TaskPath,
};
pub use crate::json_answer::{JsonAnswer, Shape};
pub use crate::origin::is_own as is_own_origin;
pub use crate::parsing::run as parse;
pub use crate::routes::schedules::{page_of as schedules, runs};
pub use crate::routing::Routes;
pub use crate::stream::{Parts, events};
pub use crate::wire::cloud_event::essence;
pub use crate::wire::message::{MessageContext, state_words};
pub use crate::wire::page::Paging;
pub use crate::wire::put::set as set_put_field;
pub use crate::wire::text::QUERY_VALUE;
