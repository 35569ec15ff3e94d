//! A request with its whole body, so that it can be sent more than once.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, Uri, header};
use oncue_access::quota::Holder;
use oncue_core::quantity::parse_millis;
use oncue_manager::contract::port::MAX_WAIT;
use oncue_net::listener::Activity;
use percent_encoding::percent_decode_str;
use tokio::time::Instant;

use crate::extract::Payload;
use crate::security::Peer;
use crate::{bulk, guard};

/// What decides whether a request may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    Put,
    /// With the milliseconds that it may wait for a message.
    Get(u64),
    /// An ack, nack or extend: the lease's token makes a repeat harmless.
    Settle,
    /// Of many commits: a refusal does not say that nothing was done.
    Bulk,
    Handover,
    Change,
}

impl Kind {
    pub(super) fn of(method: &Method, uri: &Uri) -> Self {
        let path = uri.path();
        let in_queue = path
            .strip_prefix("/v1/queues/")
            .and_then(|rest| rest.split_once('/'));
        let is_put = path == "/v1/units" || matches!(in_queue, Some((_, "messages")));
        match *method {
            Method::GET | Method::HEAD => Self::Read,
            Method::POST if is_put => Self::Put,
            Method::POST if guard::is_get(path) => Self::Get(wait_of(uri).unwrap_or(0)),
            Method::POST if path.starts_with("/v1/leases/") => Self::Settle,
            Method::POST if path == "/v1/handover" => Self::Handover,
            _ if bulk::is_bulk(method, path) => Self::Bulk,
            _ => Self::Change,
        }
    }

    pub(super) fn is_waiting_get(self) -> bool {
        matches!(self, Self::Get(1..))
    }
}

/// `None` also for a wait that the route will refuse.
pub(crate) fn wait_of(uri: &Uri) -> Option<u64> {
    let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri).ok()?;
    let (_, wait) = pairs.iter().find(|(name, _)| name == "wait")?;
    parse_millis(wait).ok().filter(|wait| *wait <= MAX_WAIT)
}

pub(super) struct Buffered {
    pub(super) parts: Parts,
    pub(super) payload: Payload,
    pub(super) kind: Kind,
    pub(super) arrived: Instant,
    pub(super) client: Peer,
    pub(super) holder: Holder,
    pub(super) connection: Arc<Activity>,
}

impl Buffered {
    /// The request as it is to be sent now.
    pub(super) fn copy(&self) -> Request {
        let body = &self.payload.bytes;
        let mut request = Request::new(Body::from(body.clone()));
        *request.method_mut() = self.parts.method.clone();
        *request.uri_mut() = self
            .with_rest_of_wait()
            .unwrap_or_else(|| self.parts.uri.clone());
        let headers = request.headers_mut();
        headers.clone_from(&self.parts.headers);
        remove_hop_headers(headers);
        if !body.is_empty() {
            headers.insert(header::CONTENT_LENGTH, body.len().into());
        }
        request
    }

    fn with_rest_of_wait(&self) -> Option<Uri> {
        let Kind::Get(wait @ 1..) = self.kind else {
            return None;
        };
        let rest = format!(
            "wait={}ms",
            wait.saturating_sub(millis(self.arrived.elapsed()))
        );
        let pairs = self
            .parts
            .uri
            .query()?
            .split('&')
            .map(|pair| match pair.split_once('=') {
                Some((name, _)) if percent_decode_str(name).eq(*b"wait") => rest.as_str(),
                _ => pair,
            });
        let query = pairs.collect::<Vec<_>>().join("&");
        format!("{}?{query}", self.parts.uri.path()).parse().ok()
    }
}

/// Removes what speaks of one connection, not of the request or the answer.
pub(crate) fn remove_hop_headers(headers: &mut HeaderMap) {
    for name in [
        header::CONNECTION,
        header::EXPECT,
        header::TE,
        header::TRAILER,
        header::TRANSFER_ENCODING,
        header::UPGRADE,
    ] {
        headers.remove(name);
    }
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
