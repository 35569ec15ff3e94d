//! Reads the file that assigns client certificates to processes and servers.

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use oncue_core::definition::{SocketGrant, WebOrigin};
use oncue_core::names::ProcessName;
use oncue_core::text::{position, read_text};
use serde::Deserialize;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::NetworkError;
use super::tls::{Server, read_certificates, read_pem_file};

pub(crate) const SETTING: &str = "handler-client-certs";

/// The maximum size of the file, in bytes.
const MAX_FILE: u64 = 1 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    certificate: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Entry {
    cert: PathBuf,
    key: PathBuf,
    processes: Vec<String>,
    #[serde(default)]
    origins: Vec<String>,
    #[serde(default)]
    socket_hosts: Vec<String>,
}

/// A client certificate with its key, and the processes and servers that it is for.
#[derive(PartialEq)]
pub(super) struct ClientCertificate {
    pub(super) path: PathBuf,
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    scope: Scope,
}

#[derive(PartialEq)]
struct Scope {
    processes: Vec<ProcessName>,
    origins: Vec<WebOrigin>,
    /// The hosts for whose socket connections the certificate is used. Ports are ignored, because a
    /// `wasi:tls` handshake names no port.
    socket_hosts: Vec<SocketGrant>,
}

impl ClientCertificate {
    /// Returns whether the operator assigned this certificate to the process and the server.
    pub(super) fn is_for(&self, process: &ProcessName, server: Server<'_>) -> bool {
        let scope = &self.scope;
        scope.processes.contains(process)
            && match server {
                Server::Origin(host, port) => {
                    let mut origins = scope.origins.iter();
                    origins.any(|origin| origin.covers(true, host, Some(port)))
                }
                Server::Socket(host) => scope.socket_hosts.iter().any(|it| it.covers_host(host)),
            }
    }
}

fn parse(path: &Path) -> Result<Document, NetworkError> {
    let text = File::open(path).and_then(|file| read_text(file, MAX_FILE));
    let text = text.map_err(|source| NetworkError::Unreadable {
        setting: SETTING,
        path: path.to_owned(),
        source,
    })?;
    // The parser's own message quotes the file, which could be a private key given by mistake.
    toml::from_str(&text).map_err(|error: toml::de::Error| {
        let (line, _) = position(&text, error.span().map_or(0, |span| span.start));
        let problem = format!("is invalid at line {line}: {}", error.message());
        invalid(path, problem)
    })
}

/// Returns the paths of the private keys that the file names.
pub(crate) fn key_files(path: &Path) -> Result<Vec<PathBuf>, NetworkError> {
    let folder = path.parent().unwrap_or(Path::new(""));
    let entries = parse(path)?.certificate.into_iter();
    Ok(entries.map(|entry| folder.join(entry.key)).collect())
}

/// Reads the file, and the certificates and keys that it names.
///
/// In a reload, a deleted file withdraws its certificates instead of being an error.
pub(super) fn read(path: &Path, is_reload: bool) -> Result<Vec<ClientCertificate>, NetworkError> {
    let is_withdrawn = |error: &NetworkError| match error {
        NetworkError::Unreadable { source, .. } => {
            is_reload && source.kind() == ErrorKind::NotFound
        }
        _ => false,
    };
    let document = match parse(path) {
        Err(error) if is_withdrawn(&error) => return Ok(Vec::new()),
        parsed => parsed?,
    };
    let folder = path.parent().unwrap_or(Path::new(""));
    let load = |(entry, number): (Entry, usize)| -> Result<ClientCertificate, NetworkError> {
        let scope = scope(&entry).map_err(|problem| {
            invalid(
                path,
                format!("is invalid at certificate {number}: {problem}"),
            )
        })?;
        let cert = folder.join(&entry.cert);
        Ok(ClientCertificate {
            chain: read_certificates(SETTING, &cert)?,
            key: read_key(&folder.join(&entry.key))?,
            path: cert,
            scope,
        })
    };
    let entries = document.certificate.into_iter();
    let loaded = entries.zip(1..).map(load);
    loaded
        .filter(|it| !it.as_ref().is_err_and(is_withdrawn))
        .collect()
}

fn scope(entry: &Entry) -> Result<Scope, String> {
    if entry.processes.is_empty() {
        return Err(
            "\"processes\" is empty; list the process definitions that may use the \
             certificate"
                .to_owned(),
        );
    }
    if entry.origins.is_empty() && entry.socket_hosts.is_empty() {
        return Err(
            "the entry names no server to present the client certificate to; add origins or \
             socket-hosts"
                .to_owned(),
        );
    }
    let process = |name: &String| {
        ProcessName::new(name).map_err(|error| format!("a process name {}", error.fact()))
    };
    let origin = |text: &String| {
        let origin = WebOrigin::new(text).map_err(|fact| format!("an origin {fact}"))?;
        if origin.to_string().starts_with("https:") {
            return Ok(origin);
        }
        Err(format!("origin {origin} does not use TLS; use https"))
    };
    let host = |text: &String| {
        SocketGrant::new(&format!("{text}:1")).map_err(|_with_port| {
            format!("socket host {text:?} is invalid; use a name or an address without a port")
        })
    };
    let hosts = entry.socket_hosts.iter();
    Ok(Scope {
        processes: entry
            .processes
            .iter()
            .map(process)
            .collect::<Result<_, _>>()?,
        origins: entry.origins.iter().map(origin).collect::<Result<_, _>>()?,
        socket_hosts: hosts.map(host).collect::<Result<_, _>>()?,
    })
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, NetworkError> {
    PrivateKeyDer::from_pem_slice(&read_pem_file(SETTING, path)?).map_err(|_may_quote_the_key| {
        let problem = "contains no unencrypted PEM private key; decrypt it with openssl pkey";
        invalid(path, problem.to_owned())
    })
}

pub(super) fn invalid(path: &Path, problem: String) -> NetworkError {
    NetworkError::Invalid {
        setting: SETTING,
        path: path.to_owned(),
        problem,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_entry_is_refused_with_its_fix() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("certs.toml");
        for (rest, words) in [
            ("processes = []\norigins = ['https://a.b']", "is empty"),
            ("processes = ['p']", "add origins or socket-hosts"),
            ("processes = ['p']\norigins = ['http://a.b']", "use https"),
            (
                "processes = ['p']\nsocket-hosts = ['a.b:1']",
                "without a port",
            ),
            ("processes = ['p']\norigin = []", "line 5"),
            (
                "processes = ['p']\nsocket-hosts = ['a.b']",
                "cannot be read",
            ),
        ] {
            let text = format!("[[certificate]]\ncert = 'c.pem'\nkey = 'k.pem'\n{rest}");
            std::fs::write(&path, text).expect("written");
            let error = read(&path, false).map(drop).expect_err(rest).to_string();
            assert!(error.contains(words), "{error}");
        }
    }
}
