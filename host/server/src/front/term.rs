//! One term of this host as the store's owner, with its routes and the requests in flight.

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

use super::body;
use super::delivery::Outcome;
use super::request::Buffered;
use super::{Front, Route};
use crate::app::App;
use crate::guard::Api;
use crate::options::ServerOptions;
use crate::watched::Watched;

/// How long this host waits for requests in flight before it gives up ownership of the shared
/// store. New requests wait meanwhile.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);

/// One period in which this host owns the store, from [`Front::begin_term`] to [`Front::end_term`].
pub struct Term {
    pub(super) app: App,
    pub(super) backend: Backend,
    api: Api,
    /// Tracks the requests in flight, so that this host can wait for them to finish. Each request
    /// holds a receiver, and no values are sent. Bulk operations are tracked separately in
    /// `bulk_requests`.
    requests: watch::Sender<()>,
    bulk_requests: watch::Sender<()>,
    /// The name of the host to which the store is being handed over, if any.
    pub(super) successor: watch::Sender<Option<String>>,
    upkeep: AbortHandle,
}

/// A guard that marks a request as in flight on the active host. Before handing the store over to
/// another host, the active host waits for these guards to be dropped, so that the requests can
/// finish.
pub(super) struct Admitted {
    term: Arc<Term>,
    counted: watch::Receiver<()>,
}

impl Admitted {
    /// Tells the queue manager that `request` has waited for `millis`, if it may put or publish.
    pub(super) fn report_wait(&self, request: &Buffered, millis: u64) {
        if matches!(
            request.effect(),
            Effect::Put | Effect::Settle | Effect::Change
        ) {
            self.term.app.service.report_put_wait(millis);
        }
    }
}

impl Term {
    /// Waits until a handover of the store is requested, and returns the name of the host that
    /// should take over.
    pub async fn handover_asked(&self) -> String {
        let mut successor = self.successor.subscribe();
        let asked = successor.wait_for(Option::is_some).await;
        asked.ok().and_then(|name| name.clone()).unwrap_or_default()
    }

    /// Winds down work before this host hands over the store, while still serving clients.
    ///
    /// Stops starting handler tasks and waits for the running ones. Also waits for bulk operations,
    /// such as clearing a queue, which commit in several steps and must not be left half done.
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
    pub(super) fn has_term(&self, term: &Arc<Term>) -> bool {
        self.term.as_ref().is_some_and(|own| Arc::ptr_eq(own, term))
    }
}

impl Front {
    /// Makes this host the active host, so that it handles requests with the local queue manager
    /// `backend` instead of forwarding them. `doctor` runs the diagnostic checks that clients can
    /// request.
    ///
    /// Pass the returned handle to [`Self::end_term`] when this host gives up that role.
    pub fn begin_term(&self, backend: impl Into<Backend>, doctor: Doctor) -> Arc<Term> {
        let backend = backend.into();
        let options = ServerOptions {
            doctor: Some(doctor),
            ..self.options.clone()
        };
        // The shared store may have supplied this host's first token.
        options.security.reload_tokens(false);
        let app = App::new(backend.clone(), options);
        let upkeep = tokio::spawn(essential(app.upkeep()));
        let term = Arc::new(Term {
            api: Api::new(app.clone(), self.site.clone()),
            app,
            backend,
            requests: watch::Sender::default(),
            bulk_requests: watch::Sender::default(),
            successor: watch::Sender::default(),
            upkeep: upkeep.abort_handle(),
        });
        self.route
            .send_modify(|route| route.term = Some(Arc::clone(&term)));
        term
    }

    /// Ends this host's term as the active host, and waits for the requests in flight to finish or
    /// time out. New requests wait for the next active host.
    pub async fn end_term(&self, term: Arc<Term>) {
        self.route.send_modify(|route| route.term = None);
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        let service = &term.app.service;
        service.disconnect_all();
        // The drain ends a bulk request that takes longer, which then reports its progress.
        let ended = async { tokio::join!(term.bulk_requests.closed(), service.all_disconnected()) };
        let _ = timeout(DRAIN_TIMEOUT / 2, ended).await;
        // Unlike stopping the service, draining lets a get finish that has found a message.
        term.app.service.drain();
        let answered = async { tokio::join!(term.requests.closed(), term.bulk_requests.closed()) };
        if timeout_at(deadline, answered).await.is_err() {
            tracing::warn!(
                "this host is giving up ownership of the shared store. Some requests did not \
                 finish in time and may fail"
            );
        }
        term.app.service.stop();
        term.upkeep.abort();
    }

    /// Counts a request as in flight on this host until the returned guard is dropped.
    ///
    /// Returns `None` if this host does not own the shared store, or if its ownership lease may
    /// have expired.
    pub(super) fn admit(&self, kind: Effect) -> Option<Admitted> {
        // The request is counted while the route is borrowed, so that `end_term` cannot miss it.
        let route = self.route.borrow();
        let term = route.term.clone().filter(|_| self.member.is_confirmed())?;
        let counted = match kind {
            Effect::Bulk => term.bulk_requests.subscribe(),
            _ => term.requests.subscribe(),
        };
        Some(Admitted { term, counted })
    }

    pub(super) async fn answer_here(
        self: &Arc<Self>,
        Admitted { term, counted }: Admitted,
        request: &Buffered,
        puts: Option<Repeatable>,
    ) -> Outcome {
        let mut copy = request.copy();
        if let Some(puts) = puts {
            copy.extensions_mut().insert(puts);
        }
        if request.effect() == Effect::Handover {
            // A handover outlasts the term, and must be audited even if its client disconnects.
            drop(counted);
            copy.extensions_mut().insert(Arc::clone(self));
            let ended = tokio::spawn(term.call(request, copy)).await;
            return ended.map_or_else(|_| Outcome::InDoubt(self.why_unserved()), Outcome::Answered);
        }
        let response = tokio::select! {
            biased;
            response = term.call(request, copy) => response,
            () = self.deadline_passed(request.arrived) => {
                return Outcome::InDoubt(self.why_unserved());
            }
        };
        let has_ended = || !self.route.borrow().has_term(&term);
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
        // The body is still being read from the store, so the request stays in flight.
        let time = self.options.idle_time;
        Outcome::Answered(response.map(|body| Watched::finite(body, time, || drop(counted))))
    }
}
