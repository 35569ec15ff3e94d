//! The `get` command, which leases messages, prints them and then acknowledges them.
//!
//! A message is acknowledged only after its output has been flushed, and synced if it goes to a
//! file. A pipe accepts output before its reader has read it, so a message that is still in the
//! pipe is lost if the reader exits or the power fails. If the output cannot be written, the
//! messages are returned, so that this does not count as a failed attempt.

use std::io::{self, IsTerminal};
use std::time::Instant;

use oncue_api_types::client::{LeaseJson, MessageJson};
use oncue_core::code::Code;
use oncue_core::quantity::format_millis;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::time::format_timestamp;
use serde_json::Value;

use super::message::{body_of, fetch_omitted_body, print_body};
use super::{Context, durable_output};
use crate::args::messages::GetArgs;
use crate::client::{HttpResponse, Request, decode};

/// The host's maximum long-poll wait per request, in milliseconds.
const MAX_WAIT: u64 = 60_000;

/// The minimum time that each failed request deducts from the `--wait` timeout, in milliseconds.
/// Without it, requests that fail instantly would be retried forever.
const LEAST_TRY: u64 = 1_000;

/// Gets messages, prints them, and acknowledges them unless `--keep` is given.
pub(super) fn run(context: &Context, args: &GetArgs) -> Result<(), Failure> {
    durable_output::require_open()?;
    let Some(answer) = wait_for(context, args)? else {
        return Err(nothing(args));
    };
    consume(context, args, answer.json()?).map_err(not_as_empty)
}

/// Changes the exit code of an error such as an expired lease, which a script would otherwise
/// mistake for an empty queue.
fn not_as_empty(mut failure: Failure) -> Failure {
    if failure.exit == Exit::NotFound {
        failure.exit = Exit::Failed;
    }
    failure
}

/// Prints and acknowledges the messages in the response `json`.
fn consume(context: &Context, args: &GetArgs, mut json: Value) -> Result<(), Failure> {
    if context.screen.is_json() && !args.keep {
        // Fetch omitted bodies now, because after the ack the output is the only copy.
        let messages = match &mut json {
            Value::Array(list) => list.as_mut_slice(),
            one => std::slice::from_mut(one),
        };
        for message in messages {
            fetch_omitted_body(context, args.queue.as_str(), message)?;
        }
    }
    let got: Vec<MessageJson> = match json.is_array() {
        true => decode(&json)?,
        false => vec![decode(&json)?],
    };
    if context.screen.is_json() {
        if args.raw {
            context.screen.say(
                "warning: --raw is ignored with -o json; omit -o json to print only the bodies",
            );
        }
        let printed = context.screen.json(&json);
        printed
            .and_then(|()| durable_output::sync(context))
            .inspect_err(|_| give_back(context, args, &got))?;
    }
    let mut failed_acks = FailedAcks::default();
    for (index, message) in got.iter().enumerate() {
        if !context.screen.is_json() {
            let body = match fetch_body(context, args, message) {
                Ok(body) => body,
                Err(failure) => {
                    if let Err(earlier) = failed_acks.into_result() {
                        context.screen.warn_incomplete(&earlier.message);
                    }
                    return Err(failure);
                }
            };
            let printed = print(context, args, message, &body);
            if let Err(failure) = printed.and_then(|()| durable_output::sync(context)) {
                give_back(context, args, got.get(index..).unwrap_or_default());
                // A closed pipe exits with 0, which must not hide an earlier failed ack.
                return failed_acks.into_result().and(Err(failure));
            }
        }
        // Keep going after a failed ack, because the other messages were printed too.
        if !args.keep
            && let Err(failure) = acknowledge(context, message)
        {
            failed_acks.add(&message.id, failure);
        }
    }
    failed_acks.into_result()
}

/// Long-polls until a message arrives. Returns `None` if `--wait` expires first.
fn wait_for(context: &Context, args: &GetArgs) -> Result<Option<HttpResponse>, Failure> {
    let mut left = args.wait;
    loop {
        let wait = left.min(MAX_WAIT);
        let request = Request::post(&["queues", args.queue.as_str(), "get"])
            .header("accept", "application/json")
            .query("wait", (wait > 0).then(|| format_millis(wait)))
            .query("max", (args.max > 1).then_some(args.max))
            .query("lease", args.lease.map(format_millis))
            .query("id", args.id)
            .query("correlation-id", args.correlation_id.as_ref())
            .wait(wait)
            .when_lost("any message that was leased returns to the queue when its lease expires");
        let began = Instant::now();
        let answer = match context.client.send(request) {
            Err(failure) if failure.code == Some(Code::CommitUnknown) => {
                let waited = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
                left = left.saturating_sub(waited.max(LEAST_TRY));
                if left == 0 {
                    return Err(failure);
                }
                context.screen.say(
                    "a response from the host was lost, so the request for a message is being \
                     retried. If the lost response held a message, that message returns to the \
                     queue when its lease expires",
                );
                continue;
            }
            answer => answer?,
        };
        if !answer.body.is_empty() {
            return Ok(Some(answer));
        }
        left -= wait;
        if left == 0 {
            return Ok(None);
        }
    }
}

fn nothing(args: &GetArgs) -> Failure {
    let queue = &args.queue;
    let which = match (&args.id, &args.correlation_id) {
        (Some(id), _) => format!("no available message \"{id}\""),
        (None, Some(id)) => format!("no available message with correlation id \"{id}\""),
        (None, None) => "no available message".to_owned(),
    };
    let waited = match args.wait {
        0 => "; wait for one with --wait".to_owned(),
        wait => format!(" (waited {})", format_millis(wait)),
    };
    Failure::new(
        Exit::NotFound,
        format!("queue \"{queue}\" has {which}{waited}"),
    )
}

/// Requeues `messages` after `oncue get` failed to print them. This does not count as a failed
/// delivery attempt.
///
/// Does nothing if `--keep` is set.
fn give_back(context: &Context, args: &GetArgs, messages: &[MessageJson]) {
    // With `--keep`, the program that reads the output acknowledges the messages, and it may
    // already have received some of their lease tokens.
    if args.keep {
        return;
    }
    let returned = messages.iter().try_for_each(|message| {
        let token = message.lease.clone().unwrap_or_default().token;
        let request = Request::post(&["leases", &token, "return"]);
        context.client.send(request).map(drop)
    });
    if let Err(failure) = returned {
        context.screen.warn_incomplete(&format!(
            "cannot return the unprinted messages to the queue. They may be unavailable until \
             their leases expire. An expired lease counts as a failed attempt. Cause: {failure}"
        ));
    }
}

fn fetch_body(
    context: &Context,
    args: &GetArgs,
    message: &MessageJson,
) -> Result<Vec<u8>, Failure> {
    if message.body_omitted {
        // The response was too large to include this body. The lease lets us fetch it safely.
        context
            .client
            .message_body(args.queue.as_str(), &message.id)
    } else {
        body_of(message)
    }
}

/// Prints a message's body. If `--keep` is given, prints the message's lease token first.
fn print(
    context: &Context,
    args: &GetArgs,
    message: &MessageJson,
    body: &[u8],
) -> Result<(), Failure> {
    let (screen, id) = (&context.screen, &message.id);
    if args.keep {
        let LeaseJson { token, until } = message.lease.clone().unwrap_or_default();
        let until = format_timestamp(until);
        if args.raw {
            screen.write_stderr(&format!("message {id}: lease {token} until {until}"));
        } else {
            screen.text(&format!("lease {token}"))?;
            screen.say(&format!("message {id}: leased until {until}"));
        }
    }
    let is_redirected = !io::stdout().is_terminal();
    if args.raw || (is_redirected && args.max == 1 && !args.keep) {
        screen.raw(body)
    } else if is_redirected && let Ok(text) = std::str::from_utf8(body) {
        // Text only, because a newline cannot delimit binary bodies.
        screen.line(text)
    } else {
        print_body(screen, id, body)
    }
}

fn acknowledge(context: &Context, message: &MessageJson) -> Result<(), Failure> {
    let token = message.lease.clone().unwrap_or_default().token;
    let request =
        Request::post(&["leases", &token, "ack"]).when_lost("the message may be delivered again");
    context.client.send(request).map(drop)
}

/// The messages that were printed, but whose acknowledgement failed.
#[derive(Default)]
struct FailedAcks {
    /// The id of the first such message, and its error.
    first: Option<(String, Failure)>,
    count: u64,
    /// Whether the host may have applied any of the acknowledgements.
    is_uncertain: bool,
}

impl FailedAcks {
    fn add(&mut self, id: &str, failure: Failure) {
        self.count += 1;
        self.is_uncertain |= matches!(failure.code, Some(Code::CommitUnknown | Code::Unreachable));
        if self.first.is_none() {
            self.first = Some((id.to_owned(), failure));
        }
    }

    /// Returns the first error, if any, with the number of failed acknowledgements.
    fn into_result(self) -> Result<(), Failure> {
        let Some((id, mut failure)) = self.first else {
            return Ok(());
        };
        let outcome = match self.is_uncertain {
            true => "may not have been",
            false => "could not be",
        };
        let cause = &failure.message;
        failure.message = match self.count {
            1 => format!("message \"{id}\" was printed but {outcome} acknowledged: {cause}"),
            count => format!(
                "{count} messages were printed but {outcome} acknowledged; the first was \
                 \"{id}\": {cause}"
            ),
        };
        Err(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::{Code, Exit, FailedAcks, Failure};

    fn report(codes: &[Code]) -> Option<String> {
        let mut acks = FailedAcks::default();
        for (index, code) in codes.iter().enumerate() {
            acks.add(&format!("m{index}"), Failure::coded(*code, "cause"));
        }
        acks.into_result().err().map(|it| it.message)
    }

    #[test]
    fn an_expired_lease_does_not_exit_as_an_empty_queue_does() {
        let failure = Failure::coded(Code::UnknownLease, "cause");
        assert_eq!(failure.exit, Exit::NotFound);
        assert_eq!(super::not_as_empty(failure).exit, Exit::Failed);
    }

    #[test]
    fn every_failed_acknowledgement_is_counted() {
        assert_eq!(report(&[]), None);
        let one = report(&[Code::NotFound]).expect("a failure");
        assert!(one.starts_with("message \"m0\" was printed"), "{one}");
        let many = report(&[Code::NotFound; 3]).expect("a failure");
        assert!(many.starts_with("3 messages"), "{many}");
        assert!(many.contains("could not be"), "{many}");
        let mixed = report(&[Code::NotFound, Code::Unreachable]).expect("a failure");
        assert!(mixed.contains("may not have been"), "{mixed}");
    }
}
