//! The TLS configuration of handlers' connections. Servers are always verified, and the operator's
//! files are reread so that certificates can be renewed without a restart.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use oncue_core::names::ProcessName;
use oncue_core::text::read_pem;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::NetworkError;
use super::client_certs::{self, ClientCertificate};

const CA_SETTING: &str = "handler-ca-file";

/// The maximum size of a PEM file, in bytes.
const MAX_PEM: u64 = 4 << 20;

/// The minimum interval between two reads of the operator's files.
const REREAD_TIME: Duration = Duration::from_secs(1);

/// The root certificates that are trusted by default: Mozilla's and the system's. The variables
/// `SSL_CERT_FILE` and `SSL_CERT_DIR` override where the system's certificates are read from.
static DEFAULT_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    let system = rustls_native_certs::load_native_certs();
    if let Some(error) = system.errors.first() {
        tracing::warn!("handlers cannot use some of the system's CA certificates: {error}");
    }
    roots.add_parsable_certificates(system.certs);
    roots
});

/// The server of a TLS connection, for choosing a client certificate.
#[derive(Clone, Copy)]
pub(crate) enum Server<'a> {
    /// The host and port of an HTTPS origin.
    Origin(&'a str, u16),
    /// The host that a guest named in a `wasi:tls` handshake.
    Socket(&'a str),
}

/// Provides the current [`TlsConfigs`].
#[derive(Default)]
pub(crate) struct Tls {
    paths: Paths,
    /// The loaded TLS configurations. If the operator configured no files that must be checked at
    /// startup, this is `None` until the first TLS connection.
    loaded: Mutex<Option<Loaded>>,
}

struct Loaded {
    configs: Arc<TlsConfigs>,
    read_at: Instant,
    has_warned: bool,
}

impl Loaded {
    fn new(configs: Arc<TlsConfigs>) -> Self {
        Self {
            configs,
            read_at: Instant::now(),
            has_warned: false,
        }
    }
}

impl Tls {
    pub(super) fn new(
        ca_file: Option<PathBuf>,
        client_certs: Option<PathBuf>,
    ) -> Result<Self, NetworkError> {
        let paths = Paths {
            ca_file,
            client_certs,
        };
        let configs = paths.any().then(|| paths.load(None)).transpose()?;
        let loaded = Mutex::new(configs.map(Loaded::new));
        Ok(Self { paths, loaded })
    }

    /// Returns the current configurations. If a file has become invalid, the previous ones stay in
    /// effect.
    pub(crate) async fn current(&self) -> io::Result<Arc<TlsConfigs>> {
        let mut loaded = self.loaded.lock().await;
        let is_fresh = |it: &&Loaded| !self.paths.any() || it.read_at.elapsed() < REREAD_TIME;
        if let Some(fresh) = loaded.as_ref().filter(is_fresh) {
            return Ok(Arc::clone(&fresh.configs));
        }
        let previous = loaded.as_ref().map(|it| Arc::clone(&it.configs));
        let paths = self.paths.clone();
        let read = tokio::task::spawn_blocking(move || paths.load(previous.as_ref())).await;
        match read.map_err(io::Error::other)? {
            Ok(configs) => Ok(Arc::clone(&loaded.insert(Loaded::new(configs)).configs)),
            Err(error) => {
                let Some(kept) = loaded.as_mut() else {
                    return Err(io::Error::other(error));
                };
                if !std::mem::replace(&mut kept.has_warned, true) {
                    tracing::warn!(
                        "the TLS certificates for handlers could not be reloaded, so \
                         handlers keep using the previous certificates: {error}"
                    );
                }
                kept.read_at = Instant::now();
                Ok(Arc::clone(&kept.configs))
            }
        }
    }
}

#[derive(Clone, Default)]
struct Paths {
    ca_file: Option<PathBuf>,
    client_certs: Option<PathBuf>,
}

impl Paths {
    fn any(&self) -> bool {
        self.ca_file.is_some() || self.client_certs.is_some()
    }

    /// Reads the operator's certificate files and builds the TLS configurations. Returns `previous`
    /// if the files have not changed.
    fn load(&self, previous: Option<&Arc<TlsConfigs>>) -> Result<Arc<TlsConfigs>, NetworkError> {
        let (mut authorities, mut certificates) = (Vec::new(), Vec::new());
        if let Some(path) = &self.ca_file {
            authorities = read_certificates(CA_SETTING, path)?;
        }
        if let Some(path) = &self.client_certs {
            certificates = client_certs::read(path, previous.is_some())?;
        }
        let generation = previous.map_or(0, |it| it.generation) + 1;
        if let Some(previous) = previous
            && previous.authorities == authorities
            && previous.clients.iter().map(|it| &it.0).eq(&certificates)
        {
            return Ok(Arc::clone(previous));
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(self.roots(&authorities)?);
        // Each certificate has its own configuration, and so its own cache of resumable sessions.
        let mut clients = Vec::new();
        for certificate in certificates {
            let (chain, key) = (certificate.chain.clone(), certificate.key.clone_key());
            let config = builder.clone().with_client_auth_cert(chain, key);
            let config = config.map_err(|error| {
                let problem = format!("cannot be used with its key: {error}");
                client_certs::invalid(&certificate.path, problem)
            })?;
            clients.push((certificate, Arc::new(config)));
        }
        for (old, _) in previous.iter().flat_map(|it| &it.clients) {
            if clients.iter().all(|(new, _)| new.path != old.path) {
                tracing::warn!(certificate = %old.path.display(), "handlers no longer present a \
                    client certificate, because its entry, its file or its key was removed");
            }
        }
        Ok(Arc::new(TlsConfigs {
            generation,
            authorities,
            anonymous: Arc::new(builder.with_no_client_auth()),
            clients,
        }))
    }

    fn roots(&self, authorities: &[CertificateDer<'_>]) -> Result<RootCertStore, NetworkError> {
        let mut roots = DEFAULT_ROOTS.clone();
        for authority in authorities {
            let added = roots.add(authority.clone());
            added.map_err(|error| NetworkError::Invalid {
                setting: CA_SETTING,
                path: self.ca_file.clone().unwrap_or_default(),
                problem: format!("contains an invalid certificate: {error}"),
            })?;
        }
        Ok(roots)
    }
}

/// The TLS client configurations for one version of the operator's files.
pub(crate) struct TlsConfigs {
    /// A counter that increases when the certificate files change, so that connections made with
    /// older certificates are not reused.
    pub(crate) generation: u64,
    authorities: Vec<CertificateDer<'static>>,
    /// The configuration without a client certificate.
    pub(crate) anonymous: Arc<ClientConfig>,
    clients: Vec<(ClientCertificate, Arc<ClientConfig>)>,
}

impl TlsConfigs {
    /// Returns the TLS configuration for a connection from `process` to `server`. It uses the first
    /// client certificate that is assigned to both, or no client certificate if there is none.
    pub(crate) fn choose(&self, process: &ProcessName, server: Server<'_>) -> Arc<ClientConfig> {
        let assigned = self.clients.iter().find(|it| it.0.is_for(process, server));
        Arc::clone(assigned.map_or(&self.anonymous, |it| &it.1))
    }
}

/// Performs a TLS handshake on `stream`, and verifies that the server is `host`.
pub(crate) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    config: Arc<ClientConfig>,
    host: &str,
    stream: S,
) -> io::Result<TlsStream<S>> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    let name = name.map_err(io::Error::other)?;
    TlsConnector::from(config).connect(name, stream).await
}

pub(super) fn read_pem_file(setting: &'static str, path: &Path) -> Result<Vec<u8>, NetworkError> {
    let read = File::open(path).and_then(|file| read_pem(file, MAX_PEM));
    read.map_err(|source| NetworkError::Unreadable {
        setting,
        path: path.to_owned(),
        source,
    })
}

/// Reads a PEM file that contains at least one certificate.
pub(super) fn read_certificates(
    setting: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, NetworkError> {
    let pem = read_pem_file(setting, path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let problem = match found {
        Ok(found) if !found.is_empty() => return Ok(found),
        Ok(_) => "contains no PEM certificate",
        Err(_) => "is not valid PEM",
    };
    Err(NetworkError::Invalid {
        setting,
        path: path.to_owned(),
        problem: problem.to_owned(),
    })
}
