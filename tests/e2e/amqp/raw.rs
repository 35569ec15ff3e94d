//! A client that sends any frame on any channel, for tests of the connection itself.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use oncue_amqp::codec::methods::{
    BasicPublish, ConnectionOpen, ConnectionStartOk, ConnectionTuneOk, QueueDeclare,
};
use oncue_amqp::codec::{self, Frame, FrameKind, LongStr, Method, PROTOCOL_HEADER};

/// The reply code and text with which the host closed a connection.
pub type Refusal = (u16, String);

/// The property flags and the one property of a persistent message.
pub const PERSISTENT: &[u8] = &[0x10, 0, 2];

/// What a client sends during the handshake.
#[derive(Clone)]
pub struct Hello {
    pub mechanism: &'static str,
    pub response: Vec<u8>,
    pub tune: ConnectionTuneOk,
    pub virtual_host: &'static str,
}

impl Hello {
    pub fn with_password(password: &str) -> Self {
        Self {
            mechanism: "PLAIN",
            response: format!("\0guest\0{password}").into_bytes(),
            tune: ConnectionTuneOk {
                channel_max: 8,
                frame_max: 4_096,
                heartbeat: 0,
            },
            virtual_host: "/",
        }
    }

    pub fn guest() -> Self {
        Self::with_password("guest")
    }

    pub fn send_to(&self, address: &str) -> Result<Raw, Refusal> {
        self.send_on(dial(address))
    }

    /// Opens a connection and its channel 1.
    pub fn send_on<S: Read + Write>(&self, stream: S) -> Result<Raw<S>, Refusal> {
        let mut raw = Raw {
            stream,
            input: BytesMut::new(),
            heartbeats: 0,
        };
        raw.write(PROTOCOL_HEADER);
        assert!(matches!(raw.method()?, Method::ConnectionStart(_)));
        let start_ok = ConnectionStartOk {
            mechanism: self.mechanism.into(),
            response: LongStr(self.response.clone().into()),
            ..ConnectionStartOk::default()
        };
        assert!(matches!(raw.call(0, start_ok)?, Method::ConnectionTune(_)));
        raw.send(0, self.tune.clone());
        let open = ConnectionOpen {
            virtual_host: self.virtual_host.into(),
            ..ConnectionOpen::default()
        };
        assert_eq!(raw.call(0, open)?, Method::ConnectionOpenOk);
        assert_eq!(raw.call(1, Method::ChannelOpen)?, Method::ChannelOpenOk);
        Ok(raw)
    }

    /// Returns why the host refuses the connection.
    pub fn refusal(&self, address: &str) -> Refusal {
        self.send_to(address).err().expect("a refusal")
    }
}

pub fn dial(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    let patience = Some(Duration::from_secs(60));
    stream.set_read_timeout(patience).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// Encodes a method frame.
pub fn frame(channel: u16, method: impl Into<Method>) -> Vec<u8> {
    let mut out = BytesMut::new();
    codec::write_method(&mut out, channel, &method.into());
    out.to_vec()
}

/// Encodes the `basic.publish` frame of a message for a queue.
pub fn publish_frame(channel: u16, queue: &str) -> Vec<u8> {
    let publish = BasicPublish {
        routing_key: queue.into(),
        ..BasicPublish::default()
    };
    frame(channel, publish)
}

/// Encodes the header and body frames of a persistent message.
pub fn content_frames(channel: u16, body: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::new();
    codec::write_content(&mut out, channel, PERSISTENT, body, 4_096);
    out.to_vec()
}

pub struct Raw<S = TcpStream> {
    pub stream: S,
    input: BytesMut,
    /// The number of heartbeat frames that have been read.
    pub heartbeats: usize,
}

impl<S: Read + Write> Raw<S> {
    pub fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
    }

    pub fn send(&mut self, channel: u16, method: impl Into<Method>) {
        self.write(&frame(channel, method));
    }

    pub fn call(&mut self, channel: u16, method: impl Into<Method>) -> Result<Method, Refusal> {
        self.send(channel, method);
        self.method()
    }

    pub fn publish(&mut self, queue: &str, body: &[u8]) {
        self.write(&[publish_frame(1, queue), content_frames(1, body)].concat());
    }

    /// Declares a durable queue, and returns the number of its ready messages.
    pub fn declare(&mut self, queue: &str) -> u32 {
        let declare = QueueDeclare {
            queue: queue.into(),
            durable: true,
            ..QueueDeclare::default()
        };
        match self.call(1, declare) {
            Ok(Method::QueueDeclareOk(declared)) => declared.message_count,
            other => panic!("expected queue.declare-ok, got {other:?}"),
        }
    }

    /// Returns the next frame other than a heartbeat, or `None` if the host has disconnected.
    pub fn read_frame(&mut self) -> Option<(FrameKind, Vec<u8>)> {
        loop {
            if let Some(frame) = Frame::parse(&self.input, 4_096 - 8).unwrap() {
                let (kind, payload, size) = (frame.kind, frame.payload.to_vec(), frame.size());
                self.input.advance(size);
                if kind != FrameKind::Heartbeat {
                    return Some((kind, payload));
                }
                self.heartbeats += 1;
                continue;
            }
            let mut buffer = [0; 16_384];
            match self.stream.read(&mut buffer) {
                Ok(0) => return None,
                Err(error) if error.kind() == ErrorKind::ConnectionReset => return None,
                read => self.input.extend_from_slice(&buffer[..read.unwrap()]),
            }
        }
    }

    /// Returns the next method. Answers `connection.close`, and returns its reason as the error.
    pub fn method(&mut self) -> Result<Method, Refusal> {
        let (kind, payload) = self.read_frame().expect("a frame");
        assert_eq!(kind, FrameKind::Method);
        match Method::decode(&payload).unwrap() {
            Method::ConnectionClose(close) => {
                // The host may have disconnected already.
                let _ = self.stream.write_all(&frame(0, Method::ConnectionCloseOk));
                Err((close.reply_code, close.reply_text.to_string()))
            }
            method => Ok(method),
        }
    }

    /// Reads the content that follows a method, and returns its body.
    pub fn body(&mut self) -> Vec<u8> {
        let (_, header) = self.read_frame().unwrap();
        let size = codec::ContentHeader::parse(&header).unwrap().body_size;
        let mut body = Vec::new();
        while (body.len() as u64) < size {
            body.extend(self.read_frame().unwrap().1);
        }
        body
    }

    /// Returns the reply code of the `connection.close` that must come next.
    pub fn close_code(&mut self) -> u16 {
        self.method().expect_err("connection.close").0
    }
}
