//! The state that all routes share: the service, the options, and the limits specific to HTTP.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use oncue_access::quota::Pool;
use oncue_service::{Backend, Bounds, Config, Service, Session};

use crate::error::Problem;
use crate::extract::{ExchangeBodies, LargeBatches};
use crate::homes::forward::Relay;
use crate::options::ServerOptions;
use crate::security::Security;

/// The state that all routes share. Cheap to clone.
#[derive(Clone)]
pub struct App(Arc<AppInner>);

/// The state that all HTTP routes share: the broker service, the server's options and its resource
/// limits. [`App`] wraps it in an `Arc`.
pub struct AppInner {
    pub(crate) service: Service,
    pub(crate) options: ServerOptions,
    /// The permits that limit how many connections can be busy with potentially long-running
    /// requests.
    pub(crate) connections: Arc<Pool>,
    pub(crate) large_batches: LargeBatches,
    pub(crate) exchanges: ExchangeBodies,
    ids: RequestIds,
}

impl Deref for App {
    type Target = AppInner;

    fn deref(&self) -> &AppInner {
        &self.0
    }
}

impl App {
    pub(crate) fn new(backend: Backend, options: ServerOptions) -> Self {
        let config = Config {
            access: options.security.access.clone(),
            audit: options.security.audit.clone(),
            bounds: Bounds {
                reads: options.max_requests,
                changes: options.max_changes,
                waiting: options.max_waiting,
                queues: options.shared_queues,
                body_limit: options.body_limit,
                body_memory: options.body_memory,
                body_wait: options.body_wait,
                thread_wait: options.body_time,
            },
            supplies: options.supplies.clone(),
            doctor: options.doctor.clone(),
            home_link: Arc::new(Relay(options.peers.clone())),
        };
        Self(Arc::new(AppInner {
            service: Service::new(backend, config),
            connections: Pool::new(
                options.max_connections,
                "connections",
                Some("max-connections"),
                options.security.access.overload(),
            ),
            large_batches: LargeBatches::new(&options),
            exchanges: ExchangeBodies::new(&options),
            ids: RequestIds::new(),
            options,
        }))
    }

    /// Returns the server's tokens, audit log and TLS settings.
    pub fn security(&self) -> &Security {
        &self.options.security
    }

    /// Starts the console's background work. Returns a future that reloads tokens and certificates
    /// and audits changes to plugin files.
    pub(crate) fn upkeep(&self) -> impl Future<Output = ()> + use<> {
        if let Some(pages) = &self.options.pages {
            pages.start(self.service.clone());
        }
        self.options.security.clone().keep(self.service.clone())
    }
}

impl FromRequestParts<App> for Session {
    type Rejection = Problem;

    /// Returns the caller's session. The request was already authenticated before it reached the
    /// route.
    async fn from_request_parts(parts: &mut Parts, _: &App) -> Result<Self, Problem> {
        parts
            .extensions
            .get()
            .cloned()
            .ok_or_else(Problem::internal)
    }
}

impl AppInner {
    /// Returns a new request id.
    pub(crate) fn new_request_id(&self) -> String {
        self.ids.next()
    }
}

/// Generates request ids from a counter and a prefix that is random for each run of the host.
pub(crate) struct RequestIds {
    prefix: String,
    next: AtomicU64,
}

impl RequestIds {
    pub(crate) fn new() -> Self {
        Self {
            prefix: format!("{:08x}-", fastrand::u32(..)),
            next: AtomicU64::new(1),
        }
    }

    pub(crate) fn next(&self) -> String {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        [self.prefix.as_str(), &number.to_string()].concat()
    }
}
