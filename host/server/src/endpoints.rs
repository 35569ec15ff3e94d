//! Maps a request's method and URL to its operation. No other module does this, and the table is
//! filled by the same calls that fill the router.

use std::borrow::Cow;
use std::collections::BTreeMap;

use axum::extract::Query;
use axum::http::{Method, Uri};
use oncue_access::audit::MAX_OBJECT;
use oncue_core::quantity::parse_millis;
use oncue_manager::contract::port::MAX_WAIT;
use oncue_service::{Effect, Operation};
use percent_encoding::percent_decode_str;

/// Describes an HTTP route: its operation, and which URL path segments hold an object name or a
/// message id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) operation: Operation,
    /// Whether the route belongs to the console and responds with HTML.
    pub(crate) is_page: bool,
    /// Whether the route's OpenAPI description declares a request body.
    pub(crate) takes_body: bool,
    /// The positions of the route's parameters among the URL path segments, as `[object name,
    /// message id]`. An entry is `None` if the route has no such parameter.
    segments: [Option<u8>; 2],
}

impl Endpoint {
    /// The endpoint for putting a message. It is a constant because puts take a fast path that
    /// skips the router.
    pub(crate) const PUT: Self = Self {
        operation: Operation::PutMessage,
        is_page: false,
        takes_body: true,
        segments: [Some(3), None],
    };

    /// Returns the kind of side effect that a request has, which determines whether it is safe to
    /// retry on another host.
    pub(crate) fn effect(self) -> Effect {
        // A put from the web console is treated as a generic write, which is never retried. Older
        // releases do not deduplicate console puts, so a retry could store the message twice.
        match self.operation.effect() {
            Effect::Put if self.is_page => Effect::Change,
            effect => effect,
        }
    }

    /// Extracts the object name (such as a queue's) and the message id from a URL path, and
    /// percent-decodes them. Each is `None` if the route has no such parameter.
    pub(crate) fn names(self, path: &str) -> [Option<Cow<'_, str>>; 2] {
        self.segments.map(|position| {
            let segment = path.split('/').nth(position?.into())?;
            Some(percent_decode_str(segment).decode_utf8_lossy())
        })
    }

    /// Returns the request's method and path for the audit log. A message lease token in the path
    /// is left out.
    pub(crate) fn describe(self, method: &Method, path: &str) -> String {
        if self.operation.effect() == Effect::Settle && self.segments[0].is_some() {
            let verb = path.rsplit('/').next().unwrap_or_default();
            return format!("{method} /v1/leases/{{token}}/{verb}");
        }
        let mut text = [method.as_str(), " ", path].concat();
        text.truncate(text.floor_char_boundary(MAX_OBJECT));
        text
    }
}

/// The kind of a route: a console page, an API route without a request body, or an API route with
/// one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RouteKind {
    Page,
    Api,
    ApiWithBody,
}

/// The endpoints by path template and method.
#[derive(Clone, Default)]
pub(crate) struct Declared(BTreeMap<String, Vec<(Method, Endpoint)>>);

impl Declared {
    pub(crate) fn add(
        &mut self,
        method: Method,
        template: &str,
        operation: Operation,
        kind: RouteKind,
    ) {
        let mut named = (0..=u8::MAX)
            .zip(template.split('/'))
            .filter(|(_, it)| it.starts_with('{'));
        let segments = [(); 2].map(|()| named.next().map(|(position, _)| position));
        let methods = self.0.entry(template.to_owned()).or_default();
        methods.push((
            method,
            Endpoint {
                operation,
                is_page: kind == RouteKind::Page,
                takes_body: kind == RouteKind::ApiWithBody,
                segments,
            },
        ));
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (template, methods) in other.0 {
            self.0.entry(template).or_default().extend(methods);
        }
    }
}

/// The lookup table from a request's method and path to its endpoint.
pub(crate) struct Endpoints(matchit::Router<Vec<(Method, Endpoint)>>);

impl From<Declared> for Endpoints {
    fn from(declared: Declared) -> Self {
        let mut paths = matchit::Router::new();
        for (template, methods) in declared.0 {
            paths
                .insert(template, methods)
                .expect("the router has accepted the same templates");
        }
        Self(paths)
    }
}

impl Endpoints {
    /// Returns the endpoint of a request. `HEAD` counts as `GET`.
    pub(crate) fn find(&self, method: &Method, path: &str, query: Option<&str>) -> Endpoint {
        let method = if *method == Method::HEAD {
            &Method::GET
        } else {
            method
        };
        let found = self.declared(method, path);
        let Some(mut endpoint) = found.or_else(|| self.without_prefix(method, path)) else {
            let operation = match *method {
                Method::GET => Operation::UnknownRead,
                _ => Operation::UnknownChange,
            };
            return Endpoint {
                operation,
                is_page: false,
                takes_body: false,
                segments: [None; 2],
            };
        };
        let reads_plugins = matches!(
            endpoint.operation,
            Operation::ListPlugins | Operation::ShowPlugin
        );
        if reads_plugins && !endpoint.is_page && query.is_some_and(has_wait) {
            endpoint.operation = Operation::AwaitPlugins;
        }
        endpoint
    }

    fn declared(&self, method: &Method, path: &str) -> Option<Endpoint> {
        let methods = self.0.at(path).ok()?.value;
        let (_, endpoint) = methods.iter().find(|(its, _)| its == method)?;
        Some(*endpoint)
    }

    /// Finds the endpoint that a client meant if it left the `/v1` prefix out of `path`.
    fn without_prefix(&self, method: &Method, path: &str) -> Option<Endpoint> {
        // Permissions are checked before routing. Checking them against the intended operation lets
        // an authorised client get a 404 for the wrong path, instead of a misleading 403.
        let found = self.declared(method, &["/v1", path].concat())?;
        Some(Endpoint {
            operation: found.operation,
            is_page: true,
            takes_body: false,
            segments: found.segments.map(|position| position?.checked_sub(1)),
        })
    }
}

fn has_wait(query: &str) -> bool {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.any(|(name, _)| percent_decode_str(name).eq(*b"wait"))
}

/// Returns whether a path is under `/v1`, whether or not it has a route.
pub(crate) fn is_api(path: &str) -> bool {
    path.strip_prefix("/v1")
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns a get's `wait` parameter in milliseconds, or `None` if it is absent or invalid.
pub(crate) fn wait_of(uri: &Uri) -> Option<u64> {
    let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri).ok()?;
    let (_, wait) = pairs.iter().find(|(name, _)| name == "wait")?;
    parse_millis(wait).ok().filter(|wait| *wait <= MAX_WAIT)
}

#[cfg(test)]
mod tests;
