//! The HTTP API under `/v1`. It decodes requests, calls [`oncue_service`], and encodes the results.
//!
//! This crate checks no rights and contains no queueing logic. It refuses to listen on a
//! non-loopback address without tokens and TLS, and its resource use is bounded by
//! [`ServerOptions`]. Every error is `application/problem+json` with a stable code.
//!
//! | Module | Purpose |
//! |---|---|
//! | `routes` | the routes, one file for each resource |
//! | `routing`, `endpoints` | map each route and request to its operation |
//! | `guard`, `request_span` | request ids, admission and panic handling |
//! | `credentials`, `origin` | bearer tokens, cookies and cross-origin checks |
//! | `wire` | message fields as headers and JSON, and CloudEvents |
//! | `extract`, `parsing` | read and validate paths, queries and bodies |
//! | `content`, `json_answer` | return a message as its raw body or as JSON |
//! | `response_memory` | bounds the memory of responses that are not read yet |
//! | `error` | maps error codes to HTTP statuses |
//! | `front` | on a shared store, forwards requests to the owner |
//! | `homes` | relays requests to a queue's home |
//! | `security` | the settings for tokens, the audit log and TLS |
//! | `exposition` | metrics in the Prometheus and OpenMetrics formats |
//! | `openapi` | generates the OpenAPI document from the routes |
//! | [`web`] | the items that the console needs to share the listener |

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
mod watched;
pub mod web;
mod wire;
mod workers;

pub use front::{Front, NoOwner, Owner, Term, TunnelHandler};
pub use guard::Api;
pub use listener::{AddressRefused, Server, Stopped, check_address, serve};
pub use options::ServerOptions;
pub use routes::{api, openapi};
pub use routing::Pages;
pub use security::{Reload, Security};
pub use workers::OwnerClient;
