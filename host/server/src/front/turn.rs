//! One turn of this host as the owner: its routes, and the requests that they work on.

use std::sync::Arc;
use std::time::Duration;

use axum::body::HttpBody as _;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use oncue_core::code::Code;
use oncue_manager::api::Repeatable;
use oncue_manager::panics::essential;
use oncue_service::{Backend, Doctor, Effect};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout, timeout_at};
use tower::Service as _;

use super::body::{self, Watched};
use super::delivery::Outcome;
use super::request::Buffered;
use super::{Front, Route};
use crate::app::App;
use crate::guard::Api;
use crate::options::ServerOptions;

/// How long requests under way may hold up the end of a turn, while new ones wait.
const LAST_REQUESTS: Duration = Duration::from_secs(4);

/// A turn as the owner, from [`Front::begin_turn`] to [`Front::end_turn`].
pub struct Turn {
    pub(super) app: App,
    pub(super) backend: Backend,
    api: Api,
    /// Each request under way has a receiver of one of these two.
    requests: watch::Sender<()>,
    bulk_requests: watch::Sender<()>,
    /// Whom the store is being handed to.
    pub(super) successor: watch::Sender<Option<String>>,
    upkeep: AbortHandle,
}

/// A request that the end of the turn waits for.
pub(super) struct Admitted {
    turn: Arc<Turn>,
    counted: watch::Receiver<()>,
}

impl Turn {
    /// Resolves when a handover is asked for, with the name of the successor.
    pub async fn handover_asked(&self) -> String {
        let mut successor = self.successor.subscribe();
        let asked = successor.wait_for(Option::is_some).await;
        asked.ok().and_then(|name| name.clone()).unwrap_or_default()
    }

    /// Starts no more tasks, and resolves when those that run have ended, and all work on whole
    /// queues. Clients are served meanwhile.
    pub async fn finish_work(&self) {
        self.app.service.finish_tasks().await;
        self.bulk_requests.closed().await;
    }

    pub(super) fn call(
        &self,
        request: &Buffered,
        copy: Request,
    ) -> impl Future<Output = Response> + use<> {
        let answer = self
            .api
            .on(Arc::clone(&request.connection), request.client)
            .call(copy);
        async {
            let Ok(response) = answer.await;
            response
        }
    }
}

impl Route {
    pub(super) fn has_turn(&self, turn: &Arc<Turn>) -> bool {
        self.turn.as_ref().is_some_and(|own| Arc::ptr_eq(own, turn))
    }
}

impl Front {
    /// From now on requests go to this queue manager.
    pub fn begin_turn(&self, backend: impl Into<Backend>, doctor: Doctor) -> Arc<Turn> {
        let backend = backend.into();
        let options = ServerOptions {
            doctor: Some(doctor),
            ..self.options.clone()
        };
        // A first token may have come with the store.
        options.security.look_at_tokens(false);
        let app = App::new(backend.clone(), options);
        let upkeep = tokio::spawn(essential(app.upkeep()));
        let turn = Arc::new(Turn {
            api: Api::new(app.clone(), self.site.clone()),
            app,
            backend,
            requests: watch::Sender::default(),
            bulk_requests: watch::Sender::default(),
            successor: watch::Sender::default(),
            upkeep: upkeep.abort_handle(),
        });
        self.route
            .send_modify(|route| route.turn = Some(Arc::clone(&turn)));
        turn
    }

    /// From now on requests wait for the next owner. Resolves when those under way are answered.
    pub async fn end_turn(&self, turn: Arc<Turn>) {
        self.route.send_modify(|route| route.turn = None);
        let deadline = Instant::now() + LAST_REQUESTS;
        // One that takes longer is ended by the drain, and says how far it came.
        let _ = timeout(LAST_REQUESTS / 2, turn.bulk_requests.closed()).await;
        // Unlike the stop of the routes, this lets a get finish that has found a message.
        turn.app.service.drain();
        let answered = async { tokio::join!(turn.requests.closed(), turn.bulk_requests.closed()) };
        if timeout_at(deadline, answered).await.is_err() {
            tracing::warn!("the store is given up while requests are still under way");
        }
        turn.app.service.stop();
        turn.upkeep.abort();
    }

    /// `None` unless this host is the owner for sure.
    pub(super) fn admit(&self, kind: Effect) -> Option<Admitted> {
        // Counted under the borrow, so that `end_turn` misses none.
        let route = self.route.borrow();
        let turn = route.turn.clone().filter(|_| self.member.is_confirmed())?;
        let counted = match kind {
            Effect::Bulk => turn.bulk_requests.subscribe(),
            _ => turn.requests.subscribe(),
        };
        Some(Admitted { turn, counted })
    }

    pub(super) async fn answer_here(
        self: &Arc<Self>,
        Admitted { turn, counted }: Admitted,
        request: &Buffered,
        puts: Option<Repeatable>,
    ) -> Outcome {
        let mut copy = request.copy();
        if let Some(puts) = puts {
            copy.extensions_mut().insert(puts);
        }
        if request.effect() == Effect::Handover {
            // It outlasts the turn, and gets its audit line even if its client leaves.
            drop(counted);
            copy.extensions_mut().insert(Arc::clone(self));
            let ended = tokio::spawn(turn.call(request, copy)).await;
            return ended.map_or_else(|_| Outcome::InDoubt(self.why_unserved()), Outcome::Answered);
        }
        let response = tokio::select! {
            biased;
            response = turn.call(request, copy) => response,
            () = self.silence(request.arrived) => return Outcome::InDoubt(self.why_unserved()),
        };
        let has_ended = || !self.route.borrow().has_turn(&turn);
        let status = response.status();
        let is_refused = match (request.effect(), response.extensions().get::<Code>()) {
            (Effect::Bulk, _) | (_, None) => false,
            (_, Some(Code::StoreMoved)) | (Effect::Put | Effect::Get, Some(Code::Draining)) => true,
            (kind, Some(_)) => kind == Effect::Read && status.is_server_error() && has_ended(),
        };
        if is_refused {
            return Outcome::NotDone(self.why_unserved());
        }
        if request.is_waiting_get() && status == StatusCode::NO_CONTENT && has_ended() {
            return Outcome::Interrupted;
        }
        if response.body().size_hint().exact().is_some()
            || body::is_event_stream(request, &response)
        {
            return Outcome::Answered(response);
        }
        // Its parts are still read from the store.
        let time = self.options.idle_time;
        Outcome::Answered(response.map(|body| Watched::finite(body, time, || drop(counted))))
    }
}
