//! Opens an HTTP connection to another host, plain or over TLS.

use std::error::Error;
use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::http::Uri;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// Headers of an answer; a message's properties are among them.
const MAX_HEADERS: usize = 512;

pub(crate) type Failed = Box<dyn Error + Send + Sync>;

/// Moves the bytes of one connection. Dropping it closes that.
pub(crate) struct Driver(AbortHandle);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(crate) struct Dialer(TlsConnector);

impl Dialer {
    pub(crate) fn new(roots: Arc<RootCertStore>) -> io::Result<Self> {
        let tls = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self(Arc::new(tls).into()))
    }

    pub(crate) async fn dial(&self, url: &Uri) -> Result<(SendRequest<Body>, Driver), Failed> {
        let is_secure = url.scheme_str() == Some("https");
        let host = host_of(url);
        let port = url.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
        let stream = TcpStream::connect((host, port)).await?;
        stream.set_nodelay(true)?;
        if !is_secure {
            return speak_http(stream).await;
        }
        let name = ServerName::try_from(host.to_owned())?;
        let stream = self.0.connect(name, stream).await.map_err(|error| {
            format!(
                "{error}; its certificate must be current and name {host}, and ca-file must \
                 vouch for it"
            )
        })?;
        speak_http(stream).await
    }
}

/// The name or address, without the brackets of IPv6.
pub(crate) fn host_of(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

async fn speak_http(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<(SendRequest<Body>, Driver), Failed> {
    let mut builder = Builder::new();
    let begun = builder
        .max_headers(MAX_HEADERS)
        .handshake(TokioIo::new(stream));
    let (sender, connection) = begun.await?;
    Ok((sender, Driver(tokio::spawn(connection).abort_handle())))
}
