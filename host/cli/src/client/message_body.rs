//! Fetches the raw body of a message, and checks that all of it has arrived.

use oncue_api_types::client::MessageJson;
use oncue_core::code::Code;
use oncue_terminal::exit::Failure;

use super::{Client, Request};

impl Client {
    /// Returns the complete body of a message.
    ///
    /// # Errors
    /// Same as [`send`](Self::send). Also returns `Code::Unreachable` if the body was truncated.
    pub(crate) fn message_body(&self, queue: &str, id: &str) -> Result<Vec<u8>, Failure> {
        let request = || Request::get(&["queues", queue, "messages", id]);
        let response = self.send(request().raw_response())?;
        if response.has_length {
            return Ok(response.body);
        }
        // A proxy removed `Content-Length`, so a lost connection can look like the end of the body.
        let message: MessageJson = self.read(request().header("accept", "application/json"))?;
        let (received, size) = (response.body.len() as u64, message.size);
        if received == size {
            return Ok(response.body);
        }
        let text = format!(
            "received {received} bytes of message \"{id}\" instead of {size}; retry, or check the \
             proxy in front of the host"
        );
        Err(Failure::coded(Code::Unreachable, text))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;
    use std::time::Duration;

    use oncue_terminal::exit::Exit;

    use super::*;

    /// Fetches a message of four bytes from a proxy that sends `body` without a length.
    fn fetch(body: &'static str) -> Result<Vec<u8>, Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = listener.local_addr().expect("an address").to_string();
        let proxy = std::thread::spawn(move || {
            for content in [body, r#"{"size":4}"#] {
                let (mut connection, _) = listener.accept().expect("a client");
                for line in BufReader::new(&connection).lines() {
                    if line.expect("a request").is_empty() {
                        break;
                    }
                }
                let head = "HTTP/1.1 200 OK\r\ncontent-type: application/json";
                write!(connection, "{head}\r\n\r\n{content}").expect("written");
            }
        });
        let client = Client::new(&url, Duration::from_secs(60)).expect("a client");
        let result = client.message_body("q", "1");
        proxy.join().expect("it ends");
        result
    }

    #[test]
    fn a_body_without_a_length_is_compared_with_the_size_of_the_message() {
        assert_eq!(fetch("[1,2").expect("complete"), b"[1,2");
        let failure = fetch("[1").expect_err("truncated");
        assert_eq!(failure.exit, Exit::Unreachable, "{failure}");
    }
}
