//! The web console: pages for the operator, rendered on the server. Like `/v1`, it only decodes
//! requests, calls [`oncue_service`] and encodes the results.
//!
//! Every page is whole without script; with script it asks for itself again when something has
//! changed ([`live`]). Every action is a form that is sent by POST with a token ([`csrf`]) and
//! answered by going back to the page, with a notice on top ([`notes`]).
//!
//! | Module | What |
//! |---|---|
//! | `overview`, `queues`, `queue`, `messages`, `message`, `tasks`, `hosts` | one page each |
//! | `plugins`, `dead_letters`, `ledger`, `audit`, `schedules`, `tokens`, `find` | the same |
//! | `search` | finds messages in all queues |
//! | `channels` | both directions; stop, start and ping |
//! | `targets` | probe or close a circuit |
//! | `failures` | what failed, as every page shows it |
//! | `editor`, `define`, `schedule_fields`, `token_form` | forms with a dry run |
//! | `frame` | what stands around each page |
//! | `viewer` | who looks, and what that one may |
//! | `flow`, `spark` | drawings |
//! | `lineage`, `resend` | a message's way from queue to queue; its edited copy |
//! | `body` | bodies, as text, JSON or in hexadecimal |
//! | `rates` | what was put, left and failed in the last minutes and the last day |
//! | `assets` | style, script and the vendored libraries, in the binary |
//! | `form`, `multipart`, `csrf`, `notes` | actions |
//! | `queue_actions`, `put_form` | what is done to a queue |
//! | `routes` | every page and form, with its operation |
//! | `login`, `session` | the login form; exchanging a token for a cookie |
//! | `live` | tells open pages when to ask again |

#![forbid(unsafe_code)]

mod assets;
mod audit;
mod body;
mod channels;
mod control_characters;
mod csrf;
mod dead_letters;
mod define;
mod editor;
mod error_page;
mod failures;
mod find;
mod flow;
mod form;
mod format;
mod frame;
mod hosts;
mod ledger;
mod lineage;
mod live;
mod login;
mod message;
mod messages;
mod multipart;
mod notes;
mod overview;
mod page;
mod params;
mod plugins;
mod put_form;
mod queue;
mod queue_actions;
mod queues;
mod rates;
mod resend;
mod rollout;
mod routes;
mod schedule_fields;
mod schedules;
mod search;
mod session;
mod spark;
mod state;
mod targets;
mod tasks;
mod token_form;
mod tokens;
mod viewer;
mod workers;

use std::sync::Arc;

use axum::response::{IntoResponse as _, Redirect, Response};
use oncue_server::Pages;
use oncue_server::web::{Problem, Routes};
use oncue_service::{Service, Session};

use self::state::ConsoleState;

/// Returns the console, for [`oncue_server::ServerOptions::pages`].
#[must_use]
pub fn pages() -> Arc<dyn Pages> {
    Arc::new(Console::default())
}

#[derive(Debug, Default)]
struct Console(Arc<ConsoleState>);

impl Pages for Console {
    fn routes(&self) -> Routes {
        routes::all(Arc::clone(&self.0))
    }

    fn start(&self, service: Service) {
        let state = Arc::clone(&self.0);
        tokio::spawn(async move { state.rates.follow(&service).await });
    }

    fn login_first(&self, path: &str) -> Response {
        Redirect::to(&format!(
            "{}?next={}",
            session::LOGIN,
            session::encode(path)
        ))
        .into_response()
    }

    fn error_page(&self, session: &Session, problem: &Problem) -> Response {
        error_page::error(session, problem)
    }

    fn outage_page(&self, problem: &Problem) -> Option<Response> {
        error_page::outage(problem)
    }
}
