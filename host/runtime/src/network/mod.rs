//! The host's side of handlers' outgoing connections: trusted authorities, client certificates, the
//! proxy, idle HTTP connections and the quota of sockets.
//!
//! This module checks no grant. The interfaces do that before they call it. Nothing here is ever
//! passed to a guest, so a handler cannot read a private key or the proxy's password.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use self::intercept::Interceptor;
use self::lingering::Lingering;
use self::pool::Pool;
use self::proxy::Proxies;
use self::quota::SocketQuota;
use self::tls::Tls;

mod backlog;
pub(crate) mod client_certs;
pub(crate) mod connection;
pub mod intercept;
pub(crate) mod lingering;
pub(crate) mod pool;
pub(crate) mod proxy;
pub(crate) mod quota;
pub(crate) mod tls;

/// The operator's settings for handlers' outgoing connections.
#[derive(Clone, Default)]
pub struct NetworkSettings {
    /// A PEM file of CA certificates to trust, in addition to the public ones and the system's.
    pub ca_file: Option<PathBuf>,
    /// A TOML file that assigns client certificates to processes and servers.
    pub client_certs: Option<PathBuf>,
    /// The URL of an HTTP proxy, or `env` to read the standard proxy variables.
    pub proxy: Option<String>,
    /// Comma-separated hosts, domains and networks that are reached without the proxy.
    pub no_proxy: String,
}

/// The reason why [`NetworkSettings`] cannot be used. It never contains a key or a password.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// A file is missing, unreadable or too large.
    #[error("{setting}: \"{}\" cannot be read: {source}", path.display())]
    Unreadable {
        setting: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// A file has invalid contents.
    #[error("{setting}: \"{}\" {problem}", path.display())]
    Invalid {
        setting: &'static str,
        path: PathBuf,
        problem: String,
    },
    /// The named setting or environment variable is not the URL of an HTTP proxy.
    #[error(
        "{0} is not the URL of an HTTP proxy; use http://HOST:PORT or https://HOST:PORT, with \
         USER:PASSWORD@ (percent-encoded) before the host if the proxy needs credentials"
    )]
    ProxyUrl(&'static str),
    /// The settings say to read the proxy from the environment, but no proxy variable is set.
    #[error(
        "handler-proxy is \"env\", but none of HTTPS_PROXY, HTTP_PROXY and ALL_PROXY is set; set \
         one, or remove handler-proxy"
    )]
    NoProxyVariable,
    /// The TLS library could not be set up.
    #[error("TLS cannot be set up for handlers: {0}")]
    Tls(#[from] tokio_rustls::rustls::Error),
}

/// Opens the outgoing network connections of handlers. Clones share the same connection pool and
/// quotas.
///
/// By default, it uses no proxy, and trusts Mozilla's root certificates and those of the operating
/// system.
#[derive(Clone, Default)]
pub struct Network {
    pub(crate) tls: Arc<Tls>,
    pub(crate) proxies: Arc<Proxies>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) sockets: Arc<SocketQuota>,
    /// The sockets that handlers have closed, and that wait for their servers to close too.
    pub(crate) closing_sockets: Arc<SocketQuota>,
    pub(crate) lingering: Lingering,
    /// Whether sockets are refused even to handlers that have permission to use them.
    pub(crate) forbids_sockets: bool,
    pub(crate) interceptor: Arc<Mutex<Option<Arc<dyn Interceptor>>>>,
}

impl Network {
    /// Applies the settings, and reads the files that they name.
    ///
    /// # Errors
    /// Fails for the first setting or file that is invalid.
    pub fn new(settings: NetworkSettings) -> Result<Self, NetworkError> {
        let variable = |name: &str| std::env::var(name).ok();
        let proxies = Proxies::new(settings.proxy.as_deref(), &settings.no_proxy, variable)?;
        Ok(Self {
            tls: Arc::new(Tls::new(settings.ca_file, settings.client_certs)?),
            proxies: Arc::new(proxies),
            ..Self::default()
        })
    }

    /// Returns a warning for each client certificate that was expired or not yet valid when this
    /// `Network` was created.
    ///
    /// A certificate that expires afterwards is logged when a handler next uses TLS.
    #[must_use]
    pub fn certificate_warnings(&self) -> &[String] {
        &self.tls.initial_warnings
    }

    /// Passes all later HTTP requests to `interceptor`, or stops doing so for `None`. This also
    /// affects the network's clones.
    pub fn intercept(&self, interceptor: Option<Arc<dyn Interceptor>>) {
        *self.interceptor.lock() = interceptor;
    }

    /// Refuses all sockets and DNS lookups, even those that a handler has permission for. Handler
    /// tests use this, because they run a handler many times and cannot undo what it sends.
    #[must_use]
    pub fn without_sockets(self) -> Self {
        Self {
            forbids_sockets: true,
            ..self
        }
    }
}

impl std::fmt::Debug for Network {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Network").finish_non_exhaustive()
    }
}
