//! Asking for a host's health from beside it, as the probes of a container do.
//!
//! With no `url` given, the host is looked for where the setting `listen` says, with and without
//! TLS: its certificate may come from flags that a probe does not see. That certificate names the
//! service and not loopback, and a restart would not renew it, so it is not verified. For that
//! reason these clients carry no token.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use oncue_daemon::config::{Config, Origin};
use oncue_terminal::exit::{Exit, Failure};
use tokio_rustls::rustls::crypto::ring;
use ureq::tls::TlsConfig;

use super::{CONNECT_TIMEOUT, Client, Request};

impl Client {
    /// Asks a health route, `livez` or `readyz`; answers with the client that got through.
    ///
    /// # Errors
    /// No host answers, or it is not well.
    pub(crate) fn probe(&self, config: &Config, route: &'static str) -> Result<Self, Failure> {
        let ask = |client: Self| client.send(Request::of_host(route)).map(|_| client);
        let Some(address) = own_address(config) else {
            return ask(self.waiting(self.timeout));
        };
        let over = |scheme: &str| ask(self.at(&format!("{scheme}://{address}"))?);
        let (likely, other) = match config.optional("tls-cert") {
            Some(_) => ("https", "http"),
            None => ("http", "https"),
        };
        let is_answer = |failure: &Failure| failure.exit == Exit::Refused;
        match over(likely) {
            Err(first) if !is_answer(&first) => {
                over(other).map_err(|second| if is_answer(&second) { second } else { first })
            }
            answered => answered,
        }
    }

    /// This client if `base` is its own address; else one without a token that takes any
    /// certificate.
    fn at(&self, base: &str) -> Result<Self, Failure> {
        if base == self.base {
            return Ok(self.waiting(self.timeout));
        }
        let tls = TlsConfig::builder()
            .disable_verification(true)
            .unversioned_rustls_crypto_provider(Arc::new(ring::default_provider()));
        let agent = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .tls_config(tls.build());
        Ok(Self {
            agent: agent.build().new_agent(),
            ..Self::with(base, self.timeout, None)?
        })
    }
}

/// Where a host with these settings is reached from its own machine. `None` when a `url` is given
/// or the port is left to chance.
fn own_address(config: &Config) -> Option<String> {
    let url = config.all().iter().find(|it| it.setting.name == "url")?;
    let listen = config.text("listen");
    if url.origin != Origin::Default || listen.ends_with(":0") {
        return None;
    }
    Some(match listen.parse() {
        Ok(SocketAddr::V4(any)) if any.ip().is_unspecified() => {
            format!("{}:{}", Ipv4Addr::LOCALHOST, any.port())
        }
        Ok(SocketAddr::V6(any)) if any.ip().is_unspecified() => {
            format!("[{}]:{}", Ipv6Addr::LOCALHOST, any.port())
        }
        _ => listen.to_owned(),
    })
}
