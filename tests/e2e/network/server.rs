//! A loopback server with a private CA. It speaks HTTP with keep-alive, acts as a proxy that
//! answers in place of the destination, and speaks a line protocol with `STARTTLS`.

use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, Barrier, Mutex};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};

/// The credentials that the proxy accepts, as a URL has them and as a header has them.
pub const PROXY_USER: &str = "me:open%20sesame";
const PROXY_HEADER: &str = "Basic bWU6b3BlbiBzZXNhbWU=";

/// Writes `ca.pem`, `client.pem` and `client.key` to `folder`. Returns the TLS configuration of a
/// server for `localhost` and `partner.test`, to which a client may present that certificate.
pub fn authority(folder: &Path) -> Arc<ServerConfig> {
    let mut wanted = CertificateParams::default();
    wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    wanted
        .distinguished_name
        .push(DnType::CommonName, "test CA");
    let ca = CertifiedIssuer::self_signed(wanted, KeyPair::generate().unwrap()).unwrap();
    let issue = |names: [&str; 2]| {
        let key = KeyPair::generate().unwrap();
        let wanted = CertificateParams::new(names.map(str::to_owned)).unwrap();
        (wanted.signed_by(&key, &ca).unwrap(), key)
    };
    let (client, key) = issue(["client.test", "other.test"]);
    let write = |name: &str, pem: String| std::fs::write(folder.join(name), pem).unwrap();
    write("ca.pem", ca.pem());
    write("client.pem", client.pem());
    write("client.key", key.serialize_pem());

    let (server, key) = issue(["localhost", "partner.test"]);
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let (provider, mut roots) = (Arc::new(ring::default_provider()), RootCertStore::empty());
    roots.add(ca.der().clone()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.allow_unauthenticated().build().unwrap())
        .with_single_cert(vec![server.der().clone()], key);
    Arc::new(config.unwrap())
}

struct Shared {
    tls: Arc<ServerConfig>,
    /// The first line of each request, and `accepted` for each connection.
    log: Mutex<Vec<String>>,
    /// Holds requests for `/together` until four are in progress.
    together: Barrier,
}

/// A server that runs until the test's process ends. It detects TLS by the first byte.
pub struct Server {
    pub port: u16,
    shared: Arc<Shared>,
}

impl Server {
    pub fn start(tls: &Arc<ServerConfig>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let shared = Arc::new(Shared {
            tls: Arc::clone(tls),
            log: Mutex::default(),
            together: Barrier::new(4),
        });
        let state = Arc::clone(&shared);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let state = Arc::clone(&state);
                state.log.lock().unwrap().push("accepted".to_owned());
                std::thread::spawn(move || {
                    let mut first = [0];
                    stream.set_nodelay(true)?;
                    stream.peek(&mut first)?;
                    match first {
                        [0x16] => serve_tls(Box::new(stream), &state),
                        _ => serve(Box::new(stream), "plain", &state),
                    }
                });
            }
        });
        Self { port, shared }
    }

    /// Returns how many entries of the log start with `start`.
    pub fn count(&self, start: &str) -> usize {
        let log = self.shared.log.lock().unwrap();
        log.iter().filter(|line| line.starts_with(start)).count()
    }
}

trait Transport: Read + Write {}

impl<T: Read + Write> Transport for T {}

fn serve_tls(mut stream: Box<dyn Transport>, shared: &Shared) -> io::Result<()> {
    let mut tls = ServerConnection::new(Arc::clone(&shared.tls)).unwrap();
    while tls.is_handshaking() {
        tls.complete_io(&mut stream)?;
    }
    let peer = tls
        .peer_certificates()
        .map_or("anonymous", |_| "identified");
    serve(Box::new(StreamOwned::new(tls, stream)), peer, shared)
}

/// Serves one connection. `peer` says how it is secured, and is the usual reply.
fn serve(stream: Box<dyn Transport>, peer: &str, shared: &Shared) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    while let Some(line) = next_line(&mut reader) {
        shared.log.lock().unwrap().push(line.clone());
        let reply = match line.split(' ').collect::<Vec<_>>()[..] {
            ["STARTTLS"] => "go ahead\r\n".to_owned(),
            [method, target, "HTTP/1.1"] => {
                let request = Request::read(&mut reader, method, target)?;
                match request.answer(peer, shared) {
                    Some(response) => response,
                    None => return Ok(()),
                }
            }
            _ => format!("{peer} {line}\r\n"),
        };
        reader.get_mut().write_all(reply.as_bytes())?;
        reader.get_mut().flush()?;
        if line == "STARTTLS" || (line.starts_with("CONNECT") && reply.contains(" 200 ")) {
            return serve_tls(reader.into_inner(), shared);
        }
    }
    Ok(())
}

/// Returns the next line, unless it is empty or the connection has ended.
fn next_line(reader: &mut BufReader<Box<dyn Transport>>) -> Option<String> {
    reader.lines().next()?.ok().filter(|line| !line.is_empty())
}

struct Request<'a> {
    method: &'a str,
    target: &'a str,
    headers: Vec<String>,
    body: String,
}

impl<'a> Request<'a> {
    fn read(
        reader: &mut BufReader<Box<dyn Transport>>,
        method: &'a str,
        target: &'a str,
    ) -> io::Result<Self> {
        let headers = std::iter::from_fn(|| next_line(reader)).collect();
        let mut request = Self {
            method,
            target,
            headers,
            body: String::new(),
        };
        let length = request.header("content-length: ");
        let mut body = reader.take(length.map_or(0, |it| it.parse().unwrap()));
        body.read_to_string(&mut request.body)?;
        Ok(request)
    }

    fn header(&self, start: &str) -> Option<&str> {
        self.headers.iter().find_map(|it| it.strip_prefix(start))
    }

    /// Returns the response, or `None` to close the connection without one.
    fn answer(&self, peer: &str, shared: &Shared) -> Option<String> {
        let whole = |status: &str, header: &str, body: &str| {
            let length = body.len();
            let head = format!("keep-alive: timeout=600\r\ncontent-length: {length}\r\n{header}");
            format!("HTTP/1.1 {status} Status\r\n{head}\r\n{body}")
        };
        let credentials = self.header("proxy-authorization: ");
        let (path, query) = self.target.split_once('?').unwrap_or((self.target, ""));
        Some(match (path.strip_prefix('/'), credentials) {
            (None, Some(PROXY_HEADER)) if self.method == "CONNECT" => {
                "HTTP/1.1 200 Connected\r\n\r\n".to_owned()
            }
            (None, Some(PROXY_HEADER)) => whole("200", "", "forwarded"),
            (None, _) => whole("407", "", ""),
            (Some(_), Some(_)) => whole("400", "", "the proxy's credentials reached the server"),
            (Some("hang-up"), _) => return None,
            (Some("together"), _) => {
                shared.together.wait();
                whole("200", "", "together")
            }
            (Some("loop"), _) => whole("302", "location: loop\r\n", ""),
            (Some(path), _) if path.starts_with("moved/") => {
                let status = &path["moved/".len()..];
                whole(status, &format!("location: {query}\r\n"), "moved")
            }
            (Some("show"), _) => {
                let key = self.header("x-api-key: ").unwrap_or("no-key");
                whole("200", "", &format!("{} {key} {}", self.method, self.body))
            }
            _ => whole("200", "", peer),
        })
    }
}
