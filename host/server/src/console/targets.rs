//! The buttons of an open circuit on the ledger page.

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use oncue_manager::contract::target::CircuitAction;

use super::form::{Form, back};
use super::page::PageResult;
use crate::app::App;
use crate::error::Problem;
use crate::extract::TargetPath;

type Named = Result<TargetPath, Problem>;

pub(super) fn routes() -> Router<App> {
    Router::new()
        .route("/targets/{target}/probe", post(probe))
        .route("/targets/{target}/close", post(close))
}

async fn probe(State(app): State<App>, name: Named, _form: Form) -> PageResult {
    act(&app, name, CircuitAction::Probe).await
}

async fn close(State(app): State<App>, name: Named, _form: Form) -> PageResult {
    act(&app, name, CircuitAction::Close).await
}

async fn act(app: &App, name: Named, action: CircuitAction) -> PageResult {
    let done = app.handle.circuit(name?.0, action).await;
    let said = done.map(|target| {
        if target.is_open() {
            format!("The next message that is due probes \"{}\".", target.name)
        } else {
            format!("The circuit of \"{}\" is closed.", target.name)
        }
    });
    Ok(back(app, "/ledger", said.map_err(Into::into)))
}
