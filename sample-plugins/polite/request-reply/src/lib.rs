//! Demonstrates request and reply. Requests a quote from another handler, waits for the reply and
//! forwards it.
//!
//! Unlike other puts, a request is sent before the commit, because the other handler could not see
//! it otherwise. If this attempt fails later, the next attempt repeats the same request and
//! receives the original reply, so the other handler is not asked twice.

use message_handler::wasi::config;
use message_handler::wasi::logging::logging::{self, Level};
use message_handler::{Content, Failure, Guest, Message, PutOptions, queues, retry};

/// The default time to wait for a quote, in milliseconds.
const DEFAULT_WAIT: u64 = 5_000;

struct RequestReply;

impl Guest for RequestReply {
    fn handle(message: &Message) -> Result<(), Failure> {
        let wait = wait_from_config()?;
        let question = Content::Bytes(message.body());
        let options = PutOptions::default();

        // Waiting uses no fuel and no task slot, but it counts towards the deadline. The manifest's
        // deadline is therefore longer than the wait.
        let answer = queues::request("quotes", &question, &options, wait)?;

        let about = answer.metadata();
        let line = format!("quote {} of {} bytes", about.id, about.size);
        logging::log(Level::Info, "request-reply", &line);

        // `forward` passes the reply on without copying its body into the guest.
        queues::forward(&answer, "quoted")?;
        Ok(())
    }
}

/// Returns the time to wait in milliseconds, from `wait` in the manifest's `[process.config]`.
fn wait_from_config() -> Result<u64, Failure> {
    match config::store::get("wait") {
        Ok(Some(text)) => text
            .parse()
            .map_err(|_| retry(format!("config wait: {text:?}"))),
        Ok(None) => Ok(DEFAULT_WAIT),
        Err(error) => Err(retry(format!("config wait: {error:?}"))),
    }
}

message_handler::export!(RequestReply);
