//! HTTP `/v1`: routes, wire types, errors. A thin adapter over [`oncue_manager::api::Handle`].
//!
//! Refuses: to listen where another machine could reach it, without tokens and TLS; to decide
//! anything about messages or triggers, which is the manager's; to hold more than its
//! bounds ([`ServerOptions`]). Every error is `application/problem+json` with a permanent code.
//!
//! | Module | What |
//! |---|---|
//! | `routes` | one file for each resource; its list is the index |
//! | `wire` | fields of messages as headers and JSON, CloudEvents |
//! | `extract` | names, queries and bodies, refused as problems |
//! | `parsing` | large bodies are parsed on threads of their own |
//! | `content` | a message's body as an answer, whole or in parts |
//! | `json_answer` | messages with their bodies as JSON |
//! | `response_memory` | bounds the memory of responses that are not read yet |
//! | `guard`, `request_span` | request ids, who asks, bounds, panics |
//! | `front` | on a shared store: holds requests, and forwards them to its owner |
//! | `homes` | forwards requests for a queue's messages to its home |
//! | `origin` | the host's own pages told from foreign ones, behind proxies too |
//! | `asked` | a request as the audit log has it |
//! | `console` | the pages for a browser |
//! | [`auth`] | tokens, roles and grants, the table of rights, sessions of the console |
//! | `security` | these and TLS, as one option of the server |
//! | `workers` | what the routes for workers read, and the client at a worker's end |
//! | `doctor` | what a host finds when it looks at its own machine |
//! | `error` | codes to statuses |
//! | `exposition` | metrics in the text formats of monitoring systems |
//! | `openapi` | the document, made from the handlers |
//! | `listener` | HTTP on a listener of `oncue-net`, and its shutdown |

#![forbid(unsafe_code)]

mod app;
mod asked;
mod auth;
mod bulk;
mod console;
mod content;
mod credentials;
mod doctor;
mod error;
mod exposition;
mod extract;
mod failures;
mod front;
mod guard;
mod homes;
mod hosts;
mod json_answer;
mod listener;
mod openapi;
mod origin;
mod parsing;
mod request_span;
mod response_memory;
mod routes;
mod security;
mod stream;
mod wire;
mod workers;

pub use app::ServerOptions;
pub use doctor::{Doctor, Finding, Standing};
pub use front::{Front, Turn};
pub use guard::Api;
pub use listener::{AddressRefused, Stopped, check_address, serve};
pub use routes::{api, openapi};
pub use security::{Reload, Security};
pub use workers::{OwnerClient, Supplies};
