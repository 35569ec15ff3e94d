//! Validates the settings for a shared store before the host connects to the database.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use oncue_core::code::Code;
use oncue_postgres::Postgres;
use oncue_store::cluster::{Identity, MAX_LEASE};
use oncue_terminal::exit::Failure;
use ureq::http::Uri;

use crate::config::Config;
use crate::listener::scheme;

const MIN_LEASE: Duration = Duration::from_millis(500);

/// The maximum length of the `host-name` setting, in bytes.
const MAX_NAME: usize = 255;

pub(super) fn invalid(message: impl std::fmt::Display) -> Failure {
    Failure::coded(Code::InvalidConfiguration, message.to_string())
}

/// Validates the shared store settings and returns a client for the configured database.
pub(super) fn check(config: &Config) -> Result<Postgres, Failure> {
    if config.is_on("volatile") {
        return Err(invalid(
            "settings \"store\" and \"volatile\" cannot be used together; remove one",
        ));
    }
    let lease = config.duration("store-lease");
    if !(MIN_LEASE..=MAX_LEASE).contains(&lease) {
        return Err(invalid(
            "setting \"store-lease\" is out of range; use a time from 500ms to 1h",
        ));
    }
    let name = config.text("host-name");
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.:".contains(it);
    if name.len() > MAX_NAME || !name.chars().all(is_plain) {
        return Err(invalid(format!(
            "setting \"host-name\" is invalid; use up to {MAX_NAME} letters, digits and - _ . :"
        )));
    }
    // If `listen` contains a host name, it is checked later, once it has been bound.
    let unknown = SocketAddr::from(([127, 0, 0, 1], 0));
    url(config, config.text("listen").parse().unwrap_or(unknown))?;
    Postgres::new(config.text("store"), lease).map_err(invalid)
}

/// Returns the name, URL and version that this host announces to the other hosts.
pub(super) fn identity(config: &Config, bound: SocketAddr) -> Result<Identity, Failure> {
    let usual = || format!("{}:{}", machine(), bound.port());
    Ok(Identity {
        name: config
            .optional("host-name")
            .filter(|name| *name != "auto")
            .map_or_else(usual, str::to_owned),
        url: url(config, bound)?,
        version: env!("CARGO_PKG_VERSION").to_owned(),
    })
}

pub(super) fn machine() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned()
}

fn url(config: &Config, bound: SocketAddr) -> Result<String, Failure> {
    let scheme = scheme(config);
    let Some(text) = config.optional("advertise").filter(|url| *url != "auto") else {
        if bound.ip().is_unspecified() {
            return Err(invalid(format!(
                "other hosts cannot connect to the listen address {bound}; set this \
                 host's public URL with --advertise {scheme}://NAME:PORT"
            )));
        }
        // Keep the host name as written, because the TLS certificate is issued for that name.
        let (name, _) = config.text("listen").rsplit_once(':').unwrap_or_default();
        return Ok(format!("{scheme}://{name}:{}", bound.port()));
    };
    let usable = text.parse::<Uri>().ok().and_then(|url| {
        let (given, host) = (url.scheme_str()?, url.host()?);
        let port = url.port_u16().filter(|port| *port > 0);
        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        let bare = format!("{given}://{host}{port}");
        let is_usable = [scheme, "https"].contains(&given)
            && text.trim_end_matches('/').eq_ignore_ascii_case(&bare)
            && !host.is_empty()
            && address(host).is_none_or(|address| !address.is_unspecified());
        is_usable.then_some(bare)
    });
    usable.ok_or_else(|| {
        invalid(format!(
            "setting \"advertise\" is not a URL that other hosts can use; write \
             {scheme}://NAME:PORT, with no user and no path"
        ))
    })
}

fn address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Returns whether a URL points to `localhost` or a loopback address.
pub(super) fn is_loopback(url: &str) -> bool {
    let url = url.parse::<Uri>().unwrap_or_default();
    let host = url.host().unwrap_or_default();
    host.eq_ignore_ascii_case("localhost") || address(host).is_some_and(|it| it.is_loopback())
}
