//! The HTTPS client for the OTLP exporter. It uses the same blocking client as the CLI, on one of
//! Tokio's blocking threads at a time.

use std::pin::Pin;
use std::sync::{Arc, Once};

use oncue_terminal::exit::Failure;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use parking_lot::Mutex;

use super::TIMEOUT;
use crate::config::tls::{self, unfit_certificate};

/// The maximum size of a collector's response, in bytes.
const MAX_ANSWER: u64 = 1 << 20;

/// An HTTPS client that sends spans to a collector.
#[derive(Debug)]
pub(super) struct TlsClient {
    agent: Arc<Mutex<ureq::Agent>>,
    ca_file: Option<String>,
}

impl TlsClient {
    /// Creates a client that trusts the certificates in `ca_file`, or the system's if none is
    /// given.
    ///
    /// # Errors
    /// Returns a usage error if the file cannot be read or contains no certificate.
    pub(super) fn new(ca_file: Option<&str>) -> Result<Self, Failure> {
        Ok(Self {
            agent: Arc::new(Mutex::new(new_agent(ca_file)?)),
            ca_file: ca_file.map(str::to_owned),
        })
    }
}

fn new_agent(ca_file: Option<&str>) -> Result<ureq::Agent, Failure> {
    let config = ureq::Agent::config_builder()
        .http_status_as_error(false)
        .https_only(true)
        .max_redirects(0)
        .timeout_global(Some(TIMEOUT))
        .tls_config(tls::config(ca_file)?);
    Ok(config.build().new_agent())
}

/// A future that resolves to the collector's HTTP response.
pub(super) type PendingAnswer<'a> =
    Pin<Box<dyn Future<Output = Result<Response<Bytes>, HttpError>> + Send + 'a>>;

impl HttpClient for TlsClient {
    fn send_bytes<'me, 'out>(&'me self, request: Request<Bytes>) -> PendingAnswer<'out>
    where
        'me: 'out,
        Self: 'out,
    {
        let (shared, ca_file) = (Arc::clone(&self.agent), self.ca_file.clone());
        let send = move || {
            let agent = shared.lock().clone();
            send(&agent, request).inspect_err(|_| {
                // The collector may have a certificate from an authority that was added since.
                if let Some(Ok(agent)) = ca_file.as_deref().map(|file| new_agent(Some(file))) {
                    *shared.lock() = agent;
                }
            })
        };
        Box::pin(async move { tokio::task::spawn_blocking(send).await? })
    }
}

fn send(agent: &ureq::Agent, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
    let url = request.uri().to_string();
    let answer = agent.run(request.map(Vec::from)).inspect_err(|error| {
        // The exporter does not pass the cause of a failed request on.
        static WARNED: Once = Once::new();
        if let Some(fault) = unfit_certificate(error, &url) {
            WARNED.call_once(|| tracing::warn!("the collector {fault}"));
        }
    })?;
    let (parts, mut body) = answer.into_parts();
    let bytes = body.with_config().limit(MAX_ANSWER).read_to_vec()?;
    Ok(Response::from_parts(parts, Bytes::from(bytes)))
}
