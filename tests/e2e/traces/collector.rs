//! A collector on loopback that decodes real OTLP protobuf.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;
use tokio_rustls::rustls;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use crate::wait::until;

/// A request that a collector got: its headers, and what it decoded.
pub(super) type Collected = (BTreeMap<String, String>, ExportTraceServiceRequest);

/// A collector on loopback.
pub(super) struct Collector {
    scheme: &'static str,
    port: u16,
    pub(super) requests: Arc<Mutex<Vec<Collected>>>,
}

impl Collector {
    pub(super) fn start() -> Self {
        Self::with("http", |stream, sink| {
            let mut reader = BufReader::new(stream);
            while take(&mut reader, sink).is_some() {}
        })
    }

    /// The same over TLS, for the name `localhost`; and the certificate that vouches for it.
    pub(super) fn start_tls() -> (Self, String) {
        let names = vec!["localhost".to_owned()];
        let made = rcgen::generate_simple_self_signed(names).expect("a certificate");
        let certificate = made.cert.pem();
        let key = PrivateKeyDer::from_pem_slice(made.signing_key.serialize_pem().as_bytes());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key.expect("a key"))
            .expect("they belong together");
        let config = Arc::new(config);
        let collector = Self::with("https", move |stream, sink| {
            let session = rustls::ServerConnection::new(Arc::clone(&config));
            let stream = rustls::StreamOwned::new(session.expect("a session"), stream);
            let mut reader = BufReader::new(stream);
            while take(&mut reader, sink).is_some() {}
        });
        (collector, certificate)
    }

    pub(super) fn with(
        scheme: &'static str,
        serve: impl Fn(TcpStream, &Mutex<Vec<Collected>>) + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let requests: Arc<Mutex<Vec<Collected>>> = Arc::default();
        let sink = Arc::clone(&requests);
        let serve = Arc::new(serve);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let (serve, sink) = (Arc::clone(&serve), Arc::clone(&sink));
                std::thread::spawn(move || serve(stream, &sink));
            }
        });
        Self {
            scheme,
            port,
            requests,
        }
    }

    pub(super) fn address(&self) -> String {
        format!("{}://localhost:{}", self.scheme, self.port)
    }

    pub(super) fn spans(&self) -> Vec<Span> {
        let requests = self.requests.lock().expect("requests");
        let requests = requests.iter().map(|(_, request)| request);
        let resources = requests.flat_map(|request| &request.resource_spans);
        let scopes = resources.flat_map(|resource| &resource.scope_spans);
        scopes.flat_map(|scope| scope.spans.clone()).collect()
    }

    /// The spans, once there are so many.
    pub(super) fn wait(&self, count: usize) -> Vec<Span> {
        until(&format!("{count} spans"), || self.spans().len() >= count);
        let spans = self.spans();
        let names: Vec<&str> = spans.iter().map(|span| span.name.as_str()).collect();
        assert_eq!(spans.len(), count, "{names:?}");
        spans
    }
}

/// One request of a connection; `None` at its end.
fn take(stream: &mut BufReader<impl Read + Write>, sink: &Mutex<Vec<Collected>>) -> Option<()> {
    take_and_respond(stream, sink, &[])
}

/// Reads one request and responds with the status 200 and the body `response`.
pub(super) fn take_and_respond(
    stream: &mut BufReader<impl Read + Write>,
    sink: &Mutex<Vec<Collected>>,
    response: &[u8],
) -> Option<()> {
    let mut line = String::new();
    stream.read_line(&mut line).ok().filter(|read| *read > 0)?;
    assert_eq!(line.trim_end(), "POST /v1/traces HTTP/1.1");
    let mut headers = BTreeMap::new();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).expect("a header");
        let Some((name, value)) = line.trim_end().split_once(": ") else {
            break;
        };
        headers.insert(name.to_ascii_lowercase(), value.to_owned());
    }
    assert_eq!(headers["content-type"], "application/x-protobuf");
    let length = headers["content-length"].parse().expect("a length");
    let mut body = vec![0; length];
    stream.read_exact(&mut body).expect("the body");
    let request = ExportTraceServiceRequest::decode(&*body).expect("OTLP");
    sink.lock().expect("requests").push((headers, request));
    let answer = format!(
        "HTTP/1.1 200 OK\r\ncontent-type: application/x-protobuf\r\ncontent-length: {}\r\n\r\n",
        response.len()
    );
    let out = stream.get_mut();
    out.write_all(answer.as_bytes()).expect("the answer");
    out.write_all(response).expect("the body of the answer");
    out.flush().expect("the answer is on its way");
    Some(())
}
