//! The `replay` command, which loads a task's recording from the host or a file, and then saves it
//! or runs it locally.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use oncue_api_types::client::MessageJson;
use oncue_authors::args::replay::ReplayArgs;
use oncue_authors::handler_tests::replay;
use oncue_core::code::Code;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;
use oncue_core::printable::escape_json;
use oncue_core::text::decode;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::input;
use serde_json::{Value, json};

use super::Context;
use crate::client::Request;

/// The name of the recording file in the directory of an exported test case.
pub(super) const IN_CASE: &str = "recording.json";

/// The maximum size of a recording file, in bytes.
const MAX_FILE: u64 = 256 << 20;

/// The maximum number of message ids in the note about a task's other failures.
const SHOWN_IDS: usize = 10;

pub(super) fn run(context: &Context, args: &ReplayArgs) -> Result<(), Failure> {
    let source = args.source.to_string_lossy();
    let text = if let Ok(letter) = source.parse::<MessageId>() {
        let queue = args.queue.clone().unwrap_or_else(QueueName::dead_letter);
        fetch(context, &last_task(context, &queue, letter)?, Some(letter))?
    } else if source.parse::<u64>().is_ok() {
        fetch(context, &source, args.message)?
    } else {
        read(&args.source)?
    };
    let wrong = |fault| Failure::new(Exit::Usage, format!("\"{source}\" {fault}"));
    let recording = replay::parse(&text).map_err(wrong)?;
    if let Some(other) = args.message.filter(|id| !recording.failed_on.contains(id)) {
        return Err(wrong(format!(
            "has no recorded failure for message {other}; omit --message"
        )));
    }
    if let Some(file) = &args.save {
        save(file, &text)?;
        let file = file.display().to_string();
        let sentence = format!(
            "saved \"{file}\"; the file holds message bodies, state and \
             responses, which may be sensitive"
        );
        return super::done(context, &json!({ "file": file }), &sentence);
    }
    let (component, config) = (&recording.component, &context.config);
    let on_host = [
        format!(
            "{}/plugins-kept/{}.wasm",
            config.text("data-dir"),
            component.digest
        )
        .into(),
        // The location that `oncue dev` uses.
        format!(".oncue/data/plugins-kept/{}.wasm", component.digest).into(),
        format!("{}/{}.wasm", config.text("plugins-dir"), component.plugin).into(),
    ];
    // The host may keep a recording for longer than the task's record.
    let task = source
        .parse::<u64>()
        .ok()
        .and_then(|_| context.client.ask(Request::get(&["tasks", &source])).ok());
    let replayed: Vec<String> = recording
        .failed_on
        .iter()
        .map(ToString::to_string)
        .collect();
    let note = task.and_then(|task| {
        let request = Request::get(&["tasks", &source, "case"]).query("message", replayed.first());
        let case = context.client.ask(request).unwrap_or_default();
        other_failures(&task, &case["others"], &replayed)
    });
    replay::run(&context.screen, args, &recording, &on_host, note)
}

/// Returns a note if the record `task` has failures on messages other than those in `replayed`.
///
/// `saved` lists the messages with a saved failure. The record shows such a message as committed if
/// only the new version of a rollout failed on it.
fn other_failures(task: &Value, saved: &Value, replayed: &[String]) -> Option<String> {
    let listed = task["messages"].as_array()?;
    let has_failed = |message: &&Value| {
        serde_json::from_value::<Outcome>(message["outcome"].clone())
            .is_ok_and(|outcome| outcome.is_charged() || outcome == Outcome::Rejected)
    };
    let mut others: Vec<&str> = listed
        .iter()
        .filter(has_failed)
        .filter_map(|message| message["id"].as_str())
        .chain(
            saved
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str),
        )
        .filter(|id| !replayed.iter().any(|own| own.as_str() == *id))
        .collect();
    others.sort_unstable();
    others.dedup();
    others.truncate(SHOWN_IDS);
    let (id, failed) = (&task["id"], task["failed"].as_u64()?);
    let (has, which) = if others.is_empty() {
        // The record of a long task lists only its first messages, and `failed` also counts
        // deferred messages.
        let is_cut = task["committed"].as_u64()?.saturating_add(failed) > listed.len() as u64;
        (is_cut && failed > replayed.len() as u64).then(|| ("may have", String::new()))?
    } else {
        ("has", format!(", including on {}", others.join(", ")))
    };
    Some(format!(
        "task {id} {has} other failures that were not replayed{which}; replay each with: oncue \
         replay {id} --message MESSAGE"
    ))
}

/// Fetches a task's recording from the host as pretty-printed JSON.
pub(super) fn fetch(
    context: &Context,
    task: &str,
    message: Option<impl ToString>,
) -> Result<String, Failure> {
    let request = Request::get(&["tasks", task, "recording"]).query("message", message);
    let recording = context.client.ask(request).map_err(with_needed_rights)?;
    Ok(format!("{recording:#}\n"))
}

/// Adds the rights that a recording needs to a refusal, because the host names only the first
/// missing right.
fn with_needed_rights(mut failure: Failure) -> Failure {
    if failure.code == Some(Code::NotPermitted) {
        let rights = "a recording needs both the rights \"observe\" and \"browse\" \
            (--role observer --browse '*'): ";
        failure.message.insert_str(0, rights);
    }
    failure
}

/// Returns the id of the task whose failure dead-lettered message `id`.
fn last_task(context: &Context, queue: &QueueName, id: MessageId) -> Result<String, Failure> {
    let request = Request::get(&["queues", queue.as_str(), "messages", &id.to_string()]);
    let letter: MessageJson = context
        .client
        .read(request.header("accept", "application/json"))?;
    letter
        .dead_letter
        .and_then(|record| record.task)
        .ok_or_else(|| {
            let text = format!(
                "message {id} on queue \"{queue}\" cannot be replayed, because it was not \
                 dead-lettered by a failed handler task. To list the tasks that failed, run: oncue \
                 tasks --failed"
            );
            Failure::new(Exit::Refused, text)
        })
}

fn read(source: &Path) -> Result<String, Failure> {
    let in_case = source.join(IN_CASE);
    let file = if source.is_dir() { &in_case } else { source };
    let bytes = input::read(file, MAX_FILE)?;
    let text = decode(&bytes).map_err(|error| input::unreadable(file, error))?;
    Ok(text.into_owned())
}

/// Writes a recording to a new file that only its owner can read.
pub(super) fn save(file: &Path, text: &str) -> Result<(), Failure> {
    let opened = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(file);
    let written = opened.and_then(|mut opened| opened.write_all(escape_json(text).as_bytes()));
    written.map_err(|error| {
        let (exit, fact) = match error.kind() {
            ErrorKind::AlreadyExists => (
                Exit::Refused,
                "already exists; choose another name".to_owned(),
            ),
            _ => (Exit::Failed, format!("cannot be written: {error}")),
        };
        Failure::new(exit, format!("file \"{}\" {fact}", file.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_that_were_not_replayed_are_named() {
        let note = |first: &str, failed: u64| {
            let messages = json!([
                {"id": "a", "outcome": first},
                {"id": "b", "outcome": "rejected"},
            ]);
            let committed = u64::from(first == "committed");
            let task =
                json!({"id": 7, "committed": committed, "failed": failed, "messages": messages});
            other_failures(&task, &Value::Null, &["b".to_owned()])
        };
        let text = note("trapped", 2).expect("a note");
        assert!(text.contains("not replayed, including on a;"), "{text}");
        assert!(text.ends_with("oncue replay 7 --message MESSAGE"), "{text}");
        assert_eq!(note("committed", 1), None);
        assert!(note("committed", 2).expect("a note").contains("may have"));
        let rollout = json!({"id": 7, "committed": 2, "failed": 0, "messages": []});
        let text = other_failures(&rollout, &json!(["a"]), &["b".to_owned()]).expect("a note");
        assert!(text.contains("including on a;"), "{text}");
    }

    #[test]
    fn a_denied_recording_names_both_rights() {
        let text = |code| with_needed_rights(Failure::coded(code, "refused")).message;
        assert!(text(Code::NotPermitted).contains("--role observer --browse '*'"));
        assert!(!text(Code::Unreachable).contains("observer"));
    }
}
