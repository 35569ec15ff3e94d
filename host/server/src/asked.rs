//! Who asked for what, for the audit log.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use oncue_access::audit::Entry;
use oncue_access::identity::{Identity, Right};
use oncue_access::quota::Holder;
use oncue_access::{Principal, audit};
use oncue_core::code::Code;

use crate::app::App;
use crate::auth::rights::{MatchedRule, Need, Rule};
use crate::error::status_of;
use crate::security::Peer;

/// What a route says of what it has done, for its entry: an extension of its answer.
#[derive(Clone, Debug, Default)]
pub(crate) struct AuditDetail {
    /// On what, where the path does not say it.
    pub(crate) object: Option<String>,
    /// How many messages were removed or moved.
    pub(crate) messages: Option<u64>,
    /// The copy that a resend put, as `QUEUE/ID`.
    pub(crate) copy: Option<String>,
}

impl AuditDetail {
    /// So many messages were removed or moved.
    pub(crate) fn messages(count: u64) -> Self {
        Self {
            messages: Some(count),
            ..Self::default()
        }
    }

    /// Says it with an answer.
    pub(crate) fn with(self, mut response: Response) -> Response {
        response.extensions_mut().insert(self);
        response
    }
}

/// A request, as the audit log has it.
pub(crate) struct AuditedRequest {
    pub(crate) rule: Option<&'static Rule>,
    /// Only for what goes into the log when it is done.
    object: String,
    message: Option<String>,
    /// Method and path, where no action in the table names the request and a log is kept. Copied:
    /// while somebody holds a part of the request's head, the connection reads into new memory.
    unnamed: Option<String>,
    pub(crate) identity: Option<Arc<Identity>>,
    /// Whom a token or a cookie names, until the request bears it.
    pub(crate) caller: Option<Principal>,
    pub(crate) peer: Option<Peer>,
}

impl AuditedRequest {
    pub(crate) fn of(
        found: Option<&MatchedRule<'_>>,
        request: &Request,
        peer: Option<Peer>,
        is_logged: bool,
    ) -> Self {
        let audited = found.filter(|found| found.rule.action.is_some());
        let shown = || {
            let shown = [request.method().as_str(), " ", request.uri().path()].concat();
            if shown.len() <= audit::MAX_OBJECT {
                return shown;
            }
            shown.chars().take(audit::MAX_OBJECT).collect()
        };
        Self {
            rule: found.map(|found| found.rule),
            object: audited.map(MatchedRule::shown).unwrap_or_default(),
            message: audited.and_then(MatchedRule::shown_message),
            unnamed: (is_logged && audited.is_none()).then(shown),
            identity: None,
            caller: None,
            peer,
        }
    }

    /// Whether the route is for workers. The host sets their pace, so `rate-limit` is not for them.
    pub(crate) fn is_work(&self) -> bool {
        self.rule
            .is_some_and(|rule| matches!(rule.need, Need::Somewhere(Right::Work)))
    }

    /// Whose share the request is charged to.
    pub(crate) fn holder(&self) -> Holder {
        self.identity.as_deref().map(Holder::of).unwrap_or_default()
    }

    /// The entry of a change, or of a refusal.
    fn entry(&self, code: Option<Code>, audit_detail: AuditDetail) -> Option<Entry> {
        let action = self.rule.and_then(|rule| rule.action);
        if !is_refusal(code) && (action.is_none() || code == Some(Code::RateLimited)) {
            return None;
        }
        let result = code.map_or(audit::DONE, Code::as_str);
        let action = action.map_or_else(|| self.route(), str::to_owned);
        let object = audit_detail.object.as_ref().unwrap_or(&self.object);
        let entry = Entry {
            message: self.message.clone(),
            messages: audit_detail.messages,
            copy: audit_detail.copy,
            ..Entry::new(&action, object, result)
        };
        Some(entry.by(self.name(), self.peer.map(|peer| peer.0.ip())))
    }

    /// Method and path of what has no name. A path with a lease's token in it is not written down.
    fn route(&self) -> String {
        let secret = self.rule.filter(|rule| rule.bears_a_token());
        match (secret, &self.unnamed) {
            (Some(rule), _) => rule.to_string(),
            (None, Some(shown)) => shown.clone(),
            (None, None) => String::new(),
        }
    }

    fn name(&self) -> Option<&str> {
        let identity = self.identity.as_ref();
        identity.map(|identity| identity.name.as_str())
    }
}

/// Whether somebody was refused who should not be here.
fn is_refusal(code: Option<Code>) -> bool {
    matches!(
        code,
        Some(Code::NotAuthorized | Code::NotPermitted | Code::ForeignOrigin)
    )
}

/// Writes what was done or refused into the audit log, if one is kept.
pub(crate) fn note(
    app: &App,
    asked: &AuditedRequest,
    code: Option<Code>,
    audit_detail: Option<AuditDetail>,
    response: &Response,
    id: &str,
) {
    let security = &app.options.security;
    let Some(audit) = &security.audit else {
        return;
    };
    let Some(mut entry) = asked.entry(code, audit_detail.unwrap_or_default()) else {
        return;
    };
    let unwritten = if is_refusal(code) {
        let address = asked.peer.map(|peer| peer.0.ip());
        security.access.refused(asked.name(), address)
    } else if code.is_some_and(|code| status_of(code).is_client_error()) {
        // A server error is always recorded, because part of the change may have been made.
        app.failed_changes.check(asked.name().unwrap_or_default())
    } else {
        Some(0)
    };
    let Some(unwritten) = unwritten else {
        return;
    };
    entry.unwritten = Some(unwritten).filter(|count| *count > 0);
    entry.status = Some(response.status().as_u16());
    entry.request_id = Some(id.to_owned());
    audit.note(&entry);
}
