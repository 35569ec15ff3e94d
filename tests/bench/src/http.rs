//! A minimal HTTP/1.1 client with one keep-alive connection. It sends pre-encoded requests and
//! parses only what the benchmarks need, because a general client could become the bottleneck.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The maximum size of a response head, in bytes.
const MAX_HEAD: usize = 16 << 10;

/// The maximum size of a response body, in bytes.
const MAX_BODY: usize = 32 << 20;

/// The idle time after which the client reconnects, because a host closes idle connections.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// Encodes a complete request, which can then be sent any number of times.
pub(crate) fn request(method: &str, path: &str, content_type: &str, body: &[u8]) -> Vec<u8> {
    let mut bytes = format!(
        "{method} {path} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: {content_type}\r\n\
         content-length: {}\r\n\r\n",
        body.len()
    )
    .into_bytes();
    bytes.extend_from_slice(body);
    bytes
}

pub(crate) struct Client {
    stream: TcpStream,
    address: SocketAddr,
    /// When [`Self::json`] was last called.
    used: Instant,
    /// The bytes of the last response, including its head.
    read: Vec<u8>,
    /// The offset of the response body in `read`.
    body: usize,
}

impl Client {
    pub(crate) async fn connect(address: SocketAddr) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await.context("connect")?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            address,
            used: Instant::now(),
            read: Vec::with_capacity(MAX_HEAD),
            body: 0,
        })
    }

    /// Sends an encoded request, reads the response and returns its status code.
    pub(crate) async fn send(&mut self, request: &[u8]) -> anyhow::Result<u16> {
        self.stream.write_all(request).await.context("send")?;
        self.read.clear();
        let head = loop {
            if let Some(end) = head_length(&self.read) {
                break end;
            }
            anyhow::ensure!(self.read.len() < MAX_HEAD, "the answer's head is too long");
            self.more().await?;
        };
        self.body = head;
        let length = match self.header("content-length") {
            Some(length) => length.parse().context("a length")?,
            None => 0,
        };
        anyhow::ensure!(length <= MAX_BODY, "the answer's body is too long");
        anyhow::ensure!(
            self.header("transfer-encoding").is_none(),
            "the answer has no length"
        );
        while self.read.len() < head + length {
            self.more().await?;
        }
        let status = self
            .read
            .get(9..12)
            .and_then(|text| std::str::from_utf8(text).ok());
        status
            .and_then(|text| text.parse().ok())
            .context("the answer has no status")
    }

    /// Returns a header of the last response. `name` must be in lower case.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        header(&self.read[..self.body], name)
    }

    /// Returns the body of the last response.
    pub(crate) fn body(&self) -> &[u8] {
        &self.read[self.body..]
    }

    /// Sends a request and parses the response as JSON. Fails if the status is not a success.
    pub(crate) async fn json(
        &mut self,
        method: &str,
        path: &str,
        body: &Value,
    ) -> anyhow::Result<Value> {
        if std::mem::replace(&mut self.used, Instant::now()).elapsed() > IDLE_MAX {
            *self = Self::connect(self.address).await?;
        }
        let text = match body {
            Value::Null => String::new(),
            body => body.to_string(),
        };
        let request = request(method, path, "application/json", text.as_bytes());
        let status = self.send(&request).await?;
        let text = String::from_utf8_lossy(self.body());
        anyhow::ensure!(status < 300, "{method} {path} answered {status}: {text}");
        Ok(serde_json::from_str(&text).unwrap_or(Value::Null))
    }

    /// Returns the number of messages in `queue`.
    pub(crate) async fn depth(&mut self, queue: &str) -> anyhow::Result<u64> {
        let path = format!("/v1/queues/{queue}");
        self.json("GET", &path, &Value::Null).await?["depth"]
            .as_u64()
            .context("a queue's depth")
    }

    async fn more(&mut self) -> anyhow::Result<()> {
        let count = self.stream.read_buf(&mut self.read).await.context("read")?;
        anyhow::ensure!(count > 0, "the host closed the connection");
        Ok(())
    }
}

/// Returns the length of the response head with its blank line, or `None` if it is incomplete.
fn head_length(bytes: &[u8]) -> Option<usize> {
    let end = bytes.array_windows().position(|four| four == b"\r\n\r\n");
    end.map(|end| end + 4)
}

fn header<'a>(head: &'a [u8], name: &str) -> Option<&'a str> {
    head.split(|byte| *byte == b'\n').find_map(|line| {
        let (found, rest) = line.split_at_checked(name.len())?;
        let value = rest
            .strip_prefix(b":")
            .filter(|_| found.eq_ignore_ascii_case(name.as_bytes()))?;
        std::str::from_utf8(value.trim_ascii()).ok()
    })
}
