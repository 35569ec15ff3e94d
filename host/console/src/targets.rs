//! The handlers for the ledger page's buttons that probe or close a target's circuit breaker.

use oncue_manager::contract::target::CircuitAction;
use oncue_server::web::{Problem, TargetPath};

use super::form::{Form, back};
use super::page::PageResult;
use super::viewer::Viewer;

type Named = Result<TargetPath, Problem>;

pub(super) async fn probe(viewer: Viewer, name: Named, _form: Form) -> PageResult {
    act(&viewer, name, CircuitAction::Probe).await
}

pub(super) async fn close(viewer: Viewer, name: Named, _form: Form) -> PageResult {
    act(&viewer, name, CircuitAction::Close).await
}

async fn act(viewer: &Viewer, name: Named, action: CircuitAction) -> PageResult {
    let done = viewer.host().circuit(&name?.0, action).await;
    let notice = done.map(|target| {
        if target.is_open() {
            format!(
                "The next available message will be used to test whether target \"{target}\" has \
                 recovered. Until a test succeeds, the target's circuit stays open and other \
                 messages wait.",
                target = target.name
            )
        } else {
            format!("The circuit of \"{}\" is closed.", target.name)
        }
    });
    Ok(back(viewer, "/ledger", notice.map_err(Into::into)))
}
