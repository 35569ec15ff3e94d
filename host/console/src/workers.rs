//! The workers page, which lists the machines that run tasks: the host and its workers.

use askama::Template;
use oncue_manager::contract::worker::{WorkerState, WorkerView, WorkersView};

use super::format;
use super::frame::Frame;
use super::page::{PageResult, page};
use super::params::Params;
use super::viewer::Viewer;

#[derive(Template)]
#[template(path = "workers.html")]
struct WorkersPage {
    frame: Frame,
    view: WorkersView,
}

impl WorkersPage {
    fn tone(worker: &WorkerView) -> &'static str {
        match worker.state {
            WorkerState::Ready if worker.troubles.is_empty() => "good",
            WorkerState::Ready | WorkerState::Draining | WorkerState::Drained => "warn",
            WorkerState::Left => "calm",
            WorkerState::Lost => "bad",
        }
    }

    fn memory(worker: &WorkerView) -> String {
        let [reserved, all] = [worker.reserved.memory, worker.capacity.memory].map(format::bytes);
        format!("{reserved} of {all}")
    }

    fn traffic(worker: &WorkerView) -> String {
        if worker.identity.is_none() {
            return "–".to_owned();
        }
        let messages = format::number(worker.messages);
        format!("{messages} in {}", format::of(worker.exchanges, "exchange"))
    }

    fn absence(worker: &WorkerView) -> String {
        match worker.heard_age {
            Some(age) => format!("no contact for {}", format::age(age)),
            None => "not connected".to_owned(),
        }
    }
}

pub(super) async fn show(viewer: Viewer, params: Params) -> PageResult {
    page(&WorkersPage {
        frame: Frame::new(&viewer, "/workers", &params).await?,
        view: viewer.workers().list().await?,
    })
}
