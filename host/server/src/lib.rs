//! HTTP `/v1`: decodes requests, calls [`oncue_service`], and encodes the results.
//!
//! It checks no right and holds no queueing rule. It refuses to listen where another machine could
//! reach it without tokens and TLS, and to hold more than its bounds ([`ServerOptions`]). Every
//! error is `application/problem+json` with a permanent code.
//!
//! | Module | What |
//! |---|---|
//! | `routes` | one file for each resource; its list is the index |
//! | `routing`, `endpoints` | ties each route to its operation, and finds that for a request |
//! | `guard`, `request_span` | request ids, admission, panics |
//! | `credentials`, `origin` | bearer tokens and cookies; tells own pages from foreign ones |
//! | `wire` | fields of messages as headers and JSON, CloudEvents |
//! | `extract`, `parsing` | names, queries and bodies, refused as problems |
//! | `content`, `json_answer` | a message as a response: its own body, or JSON |
//! | `response_memory` | bounds the memory of responses that are not read yet |
//! | `error` | codes to statuses |
//! | `front` | on a shared store: holds requests, and forwards them to its owner |
//! | `homes` | relays requests to a queue's home |
//! | `security` | tokens, audit log and TLS, as one option of the server |
//! | `exposition` | metrics in the text formats of monitoring systems |
//! | `openapi` | the document, made from the handlers |
//! | [`web`] | what the console needs in order to share the listener |

#![forbid(unsafe_code)]

mod app;
mod bulk;
mod content;
mod credentials;
mod endpoints;
mod error;
mod exposition;
mod extract;
mod front;
mod guard;
mod homes;
mod json_answer;
mod listener;
mod openapi;
mod options;
mod origin;
mod parsing;
mod reply;
mod request_span;
mod response_memory;
mod routes;
mod routing;
mod security;
mod stream;
pub mod web;
mod wire;
mod workers;

pub use front::{Front, Turn};
pub use guard::Api;
pub use listener::{AddressRefused, Stopped, check_address, serve};
pub use options::ServerOptions;
pub use routes::{api, openapi};
pub use routing::Pages;
pub use security::{Reload, Security};
pub use workers::OwnerClient;
