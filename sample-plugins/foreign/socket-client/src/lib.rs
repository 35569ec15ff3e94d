//! Talks to a line-based server as each message says, and puts the replies to `socket-client.out`.
//!
//! A message is a list of steps, separated by semicolons:
//!
//! - `connect HOST PORT` opens a connection, and `connect-tls HOST PORT` one with TLS. Earlier
//!   connections stay open.
//! - `send TEXT` sends a line on the newest connection, and reads one line.
//! - `start-tls` starts TLS on the newest connection, and `close` closes it.
//! - `std HOST:PORT`, `listen HOST:PORT` and `udp HOST:PORT` open a socket with `std::net`.
//! - `fail` fails the message with the replies so far.
//!
//! The first error ends the steps, and adds the line `error CAUSE`.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};

use message_handler::{Content, Failure, Guest, Message, PutOptions, queues, retry};

use self::net::Stream;

#[path = "../../../../host/authors/templates/rust/oncue/src/net.rs"]
mod net;

mod wit {
    wit_bindgen::generate!({
        path: "../../../wit",
        inline: "package sample:sockets;
            world sockets {
                import wasi:sockets/instance-network@0.2.12;
                import wasi:sockets/ip-name-lookup@0.2.12;
                import wasi:sockets/tcp-create-socket@0.2.12;
                import wasi:tls/types@0.2.0-draft;
            }",
        generate_all,
    });
}

struct Client;

impl Guest for Client {
    fn handle(message: &Message) -> Result<(), Failure> {
        let (mut open, mut lines) = (Vec::new(), Vec::new());
        for step in message.text()?.split(';').map(str::trim) {
            if step == "fail" {
                return Err(retry(lines.join("\n")));
            }
            if let Err(error) = run(step, &mut open, &mut lines) {
                lines.push(format!("error {error}"));
                break;
            }
        }
        let content = Content::Text(lines.join("\n"));
        queues::put("socket-client.out", &content, &PutOptions::default())?;
        Ok(())
    }
}

fn run(step: &str, open: &mut Vec<Stream>, lines: &mut Vec<String>) -> io::Result<()> {
    let invalid = || io::Error::other(format!("{step:?} is not a valid step here"));
    let (verb, rest) = step.split_once(' ').unwrap_or((step, ""));
    let server = rest.split_once(' ');
    let server = server.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    match (verb, server) {
        ("connect", Some((host, port))) => open.push(Stream::connect(host, port)?),
        ("connect-tls", Some((host, port))) => open.push(Stream::connect_tls(host, port)?),
        ("send", _) => lines.push(exchange(open.last_mut().ok_or_else(invalid)?, rest)?),
        ("start-tls", _) => {
            let secured = open.pop().ok_or_else(invalid)?.start_tls()?;
            open.push(secured);
        }
        ("close", _) => drop(open.pop()),
        ("std", _) => lines.push(exchange(TcpStream::connect(rest)?, "PING")?),
        ("listen", _) => drop(TcpListener::bind(rest)?),
        ("udp", _) => drop(UdpSocket::bind(rest)?),
        _ => return Err(invalid()),
    }
    Ok(())
}

/// Sends one line and returns the server's one-line reply.
fn exchange(mut stream: impl io::Read + Write, text: &str) -> io::Result<String> {
    stream.write_all(format!("{text}\r\n").as_bytes())?;
    let mut reply = String::new();
    BufReader::new(stream).read_line(&mut reply)?;
    Ok(reply.trim_end().to_owned())
}

message_handler::export!(Client);
