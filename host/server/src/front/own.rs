//! What each host answers for itself, with or without an owner: probes, metrics, its own view.

use std::sync::Arc;

use axum::Json;
use axum::extract::FromRequestParts as _;
use axum::response::{IntoResponse as _, Response};
use oncue_core::code::Code;
use serde_json::json;

use super::Front;
use super::request::{Buffered, Kind};
use crate::auth::rights;
use crate::error::Problem;
use crate::extract::Query;
use crate::guard::ALWAYS;
use crate::routes::{Readiness, doctor, metrics};
use crate::{content, exposition, hosts, origin};

/// Pages that a follower makes itself, in [`Front::own_page`].
const PAGES: [&str; 3] = ["/v1/doctor", "/v1/hosts", "/metrics"];

/// An owner answers what begins so even while it is unconfirmed, since they tell of that.
const DIAGNOSES: [&str; 5] = [
    "/v1/status",
    "/v1/alarms",
    "/v1/health/",
    "/hosts",
    "/assets/",
];

pub(super) fn is_own(request: &Buffered) -> bool {
    let path = request.parts.uri.path();
    request.kind == Kind::Read
        && (ALWAYS.contains(&path) || PAGES.contains(&path) || is_diagnosis(path))
}

fn is_diagnosis(path: &str) -> bool {
    DIAGNOSES.iter().any(|start| path.starts_with(start)) || path.ends_with("/explain")
}

impl Front {
    pub(super) async fn answer_own(
        self: &Arc<Self>,
        request: &Buffered,
    ) -> Result<Response, Problem> {
        let path = request.parts.uri.path();
        let query = Query::from_request_parts(&mut request.parts.clone(), &()).await?;
        origin::check(&self.options, &request.copy())?;
        let any_role = path == "/readyz" && Readiness::read(&query)?.any_role;
        if any_role && self.is_leaving() {
            return Err(Problem::new(Code::Draining, "this host is stopping"));
        }
        if let Some(turn) = self.turn().filter(|_| path != "/readyz" || self.serves()) {
            let response = turn.call(request, request.copy()).await;
            if !response.status().is_server_error() || self.route.borrow().has_turn(&turn) {
                return Ok(response);
            }
        }
        if path == "/readyz" {
            self.check_follower_is_ready(any_role)?;
        }
        if ALWAYS.contains(&path) {
            return Ok(Json(json!({ "status": "ok" })).into_response());
        }
        if is_diagnosis(path) || !self.is_surely_allowed(request)? {
            // The owner decides, and writes a refusal down.
            let answer = self.deliver(request, None).await?;
            if is_diagnosis(path) || !answer.status().is_success() {
                return Ok(answer);
            }
        }
        query.nothing()?;
        self.own_page(request).await
    }

    async fn own_page(&self, request: &Buffered) -> Result<Response, Problem> {
        match request.parts.uri.path() {
            "/v1/hosts" => Ok(Json(hosts::view(&self.member).await).into_response()),
            "/metrics" => {
                let member = Arc::clone(&self.member);
                let page = content::off_the_loop(move || exposition::of_member(&member)).await?;
                metrics::write(&request.parts.headers, page)
            }
            _ => Ok(doctor::findings(self.options.doctor.as_ref())
                .await?
                .into_response()),
        }
    }

    /// It stays ready for as long as it would hold a request: if all hosts left the balancer at a
    /// take-over, none could hold any. Anybody may ask, so the answer names no host.
    fn check_follower_is_ready(&self, any_role: bool) -> Result<(), Problem> {
        let is_heard = self
            .heard
            .lock()
            .is_some_and(|heard| heard.elapsed() < self.patience());
        let detail = match (is_heard, any_role) {
            (true, true) => return Ok(()),
            (true, false) => "this host is not the store's confirmed owner; ?role=any takes that",
            (false, _) => "this host reaches no owner of the store; see its log",
        };
        Err(Problem::new(Code::StoreMoved, detail))
    }

    /// Whether this host can tell by itself that the request has the right.
    fn is_surely_allowed(&self, request: &Buffered) -> Result<bool, Problem> {
        let (security, parts) = (&self.options.security, &request.parts);
        security.look_at_tokens(false);
        let lacks_tokens = !security.access.is_enforced() && self.links.has_met_tokens();
        let Some(identity) = security
            .access
            .peek(crate::credentials::bearer(&parts.headers))
            .filter(|_| !lacks_tokens)
        else {
            return Ok(false);
        };
        security.access.check_rate(&identity)?;
        let rule = rights::find(&parts.method, parts.uri.path());
        Ok(rule.is_some_and(|rule| rule.check(&identity).is_ok()))
    }
}
