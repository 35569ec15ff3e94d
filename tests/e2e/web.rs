//! A small loopback web server. The request path selects the response, including faulty ones.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};

/// The size of each chunk of an endless response, in bytes.
const PIECE: usize = 64 << 10;
/// The text `hello`, compressed with gzip.
const GZIP_HELLO: &[u8] =
    b"\x1f\x8b\x08\0\0\0\0\0\x02\x03\xcb\x48\xcd\xc9\xc9\x07\0\x86\xa6\x10\x36\x05\0\0\0";

/// A record of the requests that the server has received.
#[derive(Default)]
pub struct RequestLog {
    /// Each request's method and path, such as `GET /hello`, with its body.
    requests: Mutex<Vec<(String, String)>>,
    /// The number of pending requests to `/hold`, and whether they have been released.
    held: Mutex<(usize, bool)>,
    released: Condvar,
    /// The highest number of requests to `/hold` that were pending at once.
    most_held: AtomicUsize,
    /// The number of connections that the client closed before it received a response.
    pub given_up: AtomicUsize,
}

/// A server that runs until the test's process ends.
pub struct Web {
    pub port: u16,
    pub seen: Arc<RequestLog>,
}

impl Web {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let seen = Arc::new(RequestLog::default());
        let shared = Arc::clone(&seen);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let shared = Arc::clone(&shared);
                // Ignore write errors, which some tests cause deliberately.
                std::thread::spawn(move || drop(serve(stream, &shared)));
            }
        });
        Self { port, seen }
    }

    pub fn origin(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Returns the requests received so far, each as `METHOD PATH` with its body.
    pub fn requests(&self) -> Vec<(String, String)> {
        self.seen.requests.lock().unwrap().clone()
    }

    /// Returns the highest number of requests to `/hold` that were pending at once.
    pub fn most_held(&self) -> usize {
        self.seen.most_held.load(Ordering::SeqCst)
    }

    pub fn held(&self) -> usize {
        self.seen.held.lock().unwrap().0
    }

    /// Lets the server respond to all current and future requests to `/hold`.
    pub fn release(&self) {
        self.seen.held.lock().unwrap().1 = true;
        self.seen.released.notify_all();
    }
}

fn serve(stream: TcpStream, seen: &RequestLog) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut out = stream;
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let request = line.rsplit_once(' ').map_or("", |(request, _)| request);
    let body = read_body(&mut reader)?;
    let path = request.split(' ').nth(1).unwrap_or_default().to_owned();
    let text = String::from_utf8_lossy(&body).into_owned();
    let noted = (request.to_owned(), text.clone());
    seen.requests.lock().unwrap().push(noted);
    let whole = |status: &str, headers: &str, body: &str| {
        let length = body.len();
        format!(
            "HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n{headers}\r\n\
             {body}"
        )
    };
    match path.as_str() {
        "/slow" => wait_for_end(&mut reader, seen),
        "/drop" => Ok(()),
        "/cut" => out.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nx"),
        "/drip" => {
            out.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nx")?;
            wait_for_end(&mut reader, seen)
        }
        "/large" => {
            out.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1099511627776\r\n\r\nx")?;
            wait_for_end(&mut reader, seen)
        }
        "/endless" => {
            out.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n")?;
            let piece = format!("{PIECE:x}\r\n{}\r\n", "x".repeat(PIECE));
            loop {
                out.write_all(piece.as_bytes())?;
            }
        }
        "/headers" => {
            let long = format!("x-long: {}\r\n", "x".repeat(70 << 10));
            out.write_all(whole("200 OK", &long, "").as_bytes())
        }
        "/redirect" => {
            out.write_all(whole("302 Found", "location: /hello\r\n", "elsewhere").as_bytes())
        }
        "/hold" => {
            hold(seen);
            out.write_all(whole("200 OK", "", "held").as_bytes())
        }
        "/packed" => out.write_all(whole("200 OK", "content-encoding: gzip\r\n", "x").as_bytes()),
        "/gzip" => {
            out.write_all(b"HTTP/1.1 200 OK\r\ncontent-encoding: gzip\r\n")?;
            out.write_all(b"content-length: 25\r\nconnection: close\r\n\r\n")?;
            out.write_all(GZIP_HELLO)
        }
        "/trailer" => {
            out.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n")?;
            out.write_all(b"connection: close\r\n\r\n2\r\nhe\r\n0\r\nx-rest: llo\r\n\r\n")
        }
        "/echo" => out.write_all(whole("200 OK", "", &text).as_bytes()),
        _ => out.write_all(whole("200 OK", "", "hello").as_bytes()),
    }
}

/// Blocks a request until the held requests are released.
fn hold(seen: &RequestLog) {
    let mut held = seen.held.lock().unwrap();
    held.0 += 1;
    seen.most_held.fetch_max(held.0, Ordering::SeqCst);
    while !held.1 {
        held = seen.released.wait(held).unwrap();
    }
    // Decrement before responding, so that the client's next request cannot be counted too.
    held.0 -= 1;
}

/// Waits until the other side closes the connection.
fn wait_for_end(reader: &mut impl Read, seen: &RequestLog) -> std::io::Result<()> {
    let ended = reader.read(&mut [0]);
    seen.given_up.fetch_add(1, Ordering::SeqCst);
    ended.map(drop)
}

/// Reads a request body, which either has a content length or is chunked.
fn read_body(reader: &mut impl BufRead) -> std::io::Result<Vec<u8>> {
    let (mut length, mut chunked) = (0, false);
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let line = line.trim_end().to_ascii_lowercase();
        if line.is_empty() {
            break;
        }
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse().unwrap_or(0);
        }
        chunked |= line.starts_with("transfer-encoding:") && line.contains("chunked");
    }
    let mut body = Vec::new();
    if !chunked {
        reader.take(length).read_to_end(&mut body)?;
        return Ok(body);
    }
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let size = u64::from_str_radix(line.trim(), 16).unwrap_or(0);
        reader.by_ref().take(size).read_to_end(&mut body)?;
        reader.read_line(&mut line)?;
        if size == 0 {
            return Ok(body);
        }
    }
}
