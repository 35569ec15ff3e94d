//! The libpq environment variables that secure a connection.
//!
//! A host often inherits variables that were set for another database. A variable therefore stops
//! a host only where libpq would enforce it on this connection. Variables that choose a server or a
//! database are not read, because a stray one would lead a host to another store.

use std::io;
use std::path::Path;

use tokio_postgres::config::Host;

use super::{Address, Parameters};

/// The environment variables that supply defaults for parameters missing from the connection
/// string.
const DEFAULTS: [(&str, &str); 8] = [
    ("PGSSLMODE", "sslmode"),
    ("PGSSLCERTMODE", "sslcertmode"),
    ("PGSSLSNI", "sslsni"),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version"),
    ("PGSSLMAXPROTOCOLVERSION", "ssl_max_protocol_version"),
    ("PGCHANNELBINDING", "channel_binding"),
    ("PGREQUIREAUTH", "require_auth"),
    ("PGGSSENCMODE", "gssencmode"),
];

/// Adds parameters from the environment, and returns the names of the variables that it used.
pub(super) fn apply(
    parameters: &mut Parameters,
    variable: &impl Fn(&str) -> Option<String>,
) -> Vec<&'static str> {
    let mut applied = Vec::new();
    let mut add = |parameters: &mut Parameters, name, key: &str, value: Option<String>| {
        if let Some(value) = value.filter(|it| !it.is_empty() && parameters.get(key).is_none()) {
            parameters.default_to(key, value);
            applied.push(name);
        }
    };
    for (name, key) in DEFAULTS {
        // The environment may add protection, but only the string itself turns TLS off.
        let value = variable(name).filter(|it| key != "sslmode" || it != "disable");
        add(parameters, name, key, value);
    }
    parameters.apply_tls_aliases();
    let requires_tls = variable("PGREQUIRESSL").is_some_and(|it| it.starts_with('1'));
    let mode = requires_tls.then(|| "require".to_owned());
    add(parameters, "PGREQUIRESSL", "sslmode", mode);

    let mode = parameters.get("sslmode").unwrap_or_default();
    let roots = variable("PGSSLROOTCERT").filter(|roots| is_enforced(roots, &mode));
    add(parameters, "PGSSLROOTCERT", "sslrootcert", roots);

    // libpq connects without a client certificate if its file is missing, and then reads no key.
    let certificate = variable("PGSSLCERT").filter(|file| !is_missing(file));
    add(parameters, "PGSSLCERT", "sslcert", certificate);
    let has_certificate = parameters.get("sslcert").is_some_and(|it| !it.is_empty());
    let key = variable("PGSSLKEY").filter(|_| has_certificate);
    add(parameters, "PGSSLKEY", "sslkey", key);
    applied
}

/// Returns whether libpq would require a verified server certificate with `sslrootcert=roots` and
/// `sslmode=mode`.
fn is_enforced(roots: &str, mode: &str) -> bool {
    match mode {
        _ if roots == "system" => true,
        "verify-ca" | "verify-full" => true,
        "require" => !is_missing(roots),
        // After a failed check, libpq connects without TLS.
        _ => false,
    }
}

fn is_missing(file: &str) -> bool {
    matches!(Path::new(file).try_exists(), Ok(false))
}

/// Extends `error` with the names of the environment variables in `applied`. They supplied
/// connection settings, so they may have caused the error.
pub(super) fn name_in(error: io::Error, applied: &[&str]) -> io::Error {
    if applied.is_empty() {
        return error;
    }
    let text = format!(
        "{error} (settings missing from the URL were taken from these environment variables: {})",
        applied.join(", ")
    );
    io::Error::new(error.kind(), text)
}

/// Fails if an environment variable requests a security check that libpq would perform but this
/// client does not support.
pub(super) fn refuse_unsupported(
    address: &Address,
    variable: &impl Fn(&str) -> Option<String>,
) -> io::Result<()> {
    let hosts = || address.servers.iter().flat_map(|it| it.config.get_hosts());
    let uses_socket = hosts().any(|host| matches!(host, Host::Unix(_)));
    let uses_tcp = hosts().any(|host| matches!(host, Host::Tcp(_)));
    // A service can set any parameter, and some, such as require_auth, also protect a Unix socket.
    if variable("PGSERVICE").is_some_and(|name| !name.is_empty()) {
        let text = "the environment variable PGSERVICE names a service that may have security \
             settings, but oncue does not read service files; unset PGSERVICE in the environment \
             of this host, and put the service's parameters in the store's URL";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    let verifies = address.tls.verifies() && uses_tcp;
    for (name, applies, what) in [
        ("PGSSLCRL", verifies, "certificate revocation lists"),
        ("PGSSLCRLDIR", verifies, "certificate revocation lists"),
        ("PGREQUIREPEER", uses_socket, "the owner of a socket"),
    ] {
        if applies && variable(name).is_some_and(|value| !value.is_empty()) {
            let text = format!(
                "the environment variable {name} asks for a check of {what}, but oncue does not \
                 support that check; unset {name} in the environment of this host"
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
    }
    Ok(())
}
