//! The `message resend` command, which puts a copy of a message, optionally with changes.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use oncue_api_types::client::{MessageJson, Property, Resent};
use oncue_core::amqp::{Publication, is_compression};
use oncue_core::channel::envelope;
use oncue_core::definition::limits::MAX_MESSAGE_LENGTH;
use oncue_core::names::QueueName;
use oncue_manager::contract::put::LOST_KEY;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::input;
use oncue_terminal::render::text::to_base64;
use serde_json::{Map, Value, json};

use super::{Context, put};
use crate::args::messages::ResendArgs;
use crate::client::{Request, decode};

pub(super) fn run(context: &Context, args: &ResendArgs) -> Result<(), Failure> {
    check_unset(&put::fields_json(&args.fields)?, &args.unset)?;
    if !args.edit {
        let body = match &args.file {
            Some(path) => Some(read_body(path, args.max_size)?),
            None => args.body.clone().map(String::into_bytes),
        };
        // Empty input usually means that an earlier command in the pipeline failed.
        if args.file.is_some() && body.as_ref().is_some_and(Vec::is_empty) {
            let message = "nothing was sent, because the input is empty; to send an empty body, \
                 use --body \"\"";
            return Err(Failure::new(Exit::Refused, message));
        }
        return send(context, args, body);
    }
    let (queue, id) = (args.message.queue.as_str(), args.message.id.to_string());
    let original = context.client.message_body(queue, &id)?;
    let file = tempfile::NamedTempFile::with_prefix("oncue-body-");
    let file = file
        .context("cannot create a temporary file for the editor")?
        .into_temp_path();
    let body = edit(&file, &original)?;
    send(context, args, Some(body)).map_err(|mut failure| {
        if let Ok(path) = file.keep() {
            failure.faults.push(format!(
                "your edited body was saved; send it with --file {file}",
                file = path.display()
            ));
        }
        failure
    })
}

/// Fails if the user asked both to set and to remove the same message property, because the new
/// value would be dropped.
///
/// `fields` holds the values to set, and `unset` names the properties to remove.
fn check_unset(fields: &Map<String, Value>, unset: &[String]) -> Result<(), Failure> {
    let properties = fields.get("properties").unwrap_or(&Value::Null);
    let is_set = |name: &&String| properties.get(name.as_str()).is_some();
    let Some(name) = unset.iter().find(is_set) else {
        return Ok(());
    };
    let message = format!(
        "property \"{name}\" is both set and unset; to replace its value, use only --property"
    );
    Err(Failure::new(Exit::Usage, message))
}

/// Returns the names given to `--unset` that are neither properties nor AMQP headers of the
/// message being resent.
///
/// Returns an empty list if that message could not be read, and leaves error reporting to the
/// resend request.
fn unknown_properties<'a>(original: Option<&MessageJson>, args: &'a ResendArgs) -> Vec<&'a String> {
    let Some(original) = original else {
        return Vec::new();
    };
    // The host never shows the header BCC.
    let is_unknown = |name: &&String| {
        name.as_str() != oncue_core::amqp::BCC
            && !original.properties.contains_key(name.as_str())
            && !has_header(original.amqp.as_deref(), name)
    };
    args.unset.iter().filter(is_unknown).collect()
}

/// Returns whether a message has an AMQP header called `name`, whatever the header's type.
/// `publication` is the message's AMQP metadata, encoded as text.
fn has_header(publication: Option<&str>, name: &str) -> bool {
    let publication = publication.and_then(|text| Publication::from_text(text).ok());
    publication.is_some_and(|it| it.header(name).is_some())
}

fn read_original(context: &Context, args: &ResendArgs) -> Option<MessageJson> {
    let (queue, id) = (args.message.queue.as_str(), args.message.id.to_string());
    let request = Request::get(&["queues", queue, "messages", &id]);
    let request = request.header("accept", "application/json");
    context.client.read::<MessageJson>(request).ok()
}

/// Returns the text that `resend` prints about the original message if it was kept.
fn kept_original(context: &Context, args: &ResendArgs) -> &'static str {
    // The original is fetched again, because the resend response does not say whether it was
    // marked.
    let Some(original) = read_original(context, args) else {
        return "was kept, so both messages may be handled (its state could not be checked)";
    };
    let is_marked = original.dead_letter.map(|record| record.resent);
    describe_kept(&args.message.queue, is_marked)
}

/// Describes how an original that was kept on `queue` can still be delivered. `is_marked` is its
/// `resent` mark, or `None` if it has no dead-letter record.
fn describe_kept(queue: &QueueName, is_marked: Option<bool>) -> &'static str {
    match is_marked {
        Some(true) if queue.is_dead_letter() => {
            "was kept and is marked as resent, so a redrive skips it"
        }
        Some(true) => {
            "was kept and is marked as resent, but only a redrive skips it. A handler or consumer \
             of that queue still receives it, so both messages can be handled"
        }
        Some(false) if queue.is_dead_letter() => {
            "was kept, and a redrive delivers it again, because it is not marked as resent \
             (marking it requires the \"operate\" right)"
        }
        Some(false) => {
            "was kept and is not marked as resent (marking it requires the \"operate\" right), so \
             both messages can be handled"
        }
        None => "was kept, so both messages can be handled",
    }
}

fn read_body(path: &Path, max_size: u64) -> Result<Vec<u8>, Failure> {
    input::read(path, max_size).map_err(|mut failure| {
        if failure.exit == Exit::Usage {
            failure.message.push_str(". If so, raise --max-size");
        }
        failure
    })
}

/// Opens `original` in the user's editor and returns the edited body.
fn edit(file: &Path, original: &[u8]) -> Result<Vec<u8>, Failure> {
    fs::write(file, original)
        .context("cannot save the message body to a temporary file for editing")?;
    let named = |name| std::env::var(name).ok().filter(|editor| !editor.is_empty());
    let editor = named("VISUAL")
        .or_else(|| named("EDITOR"))
        .unwrap_or_else(|| "vi".to_owned());
    // Run through the shell, because the variable may include arguments.
    let ended = Command::new("sh")
        .args(["-c", &format!("{editor} \"$1\""), "sh"])
        .arg(file)
        .status();
    if !ended.is_ok_and(|status| status.success()) {
        let message = format!(
            "nothing was sent, because the editor \"{editor}\" failed; set EDITOR, or use --file"
        );
        return Err(Failure::new(Exit::Failed, message));
    }
    let mut body = input::read(file, MAX_MESSAGE_LENGTH)?;
    // Remove the trailing newline that many editors add.
    body.pop_if(|last| *last == b'\n' && !original.ends_with(b"\n"));
    if body == original || body.is_empty() {
        let message = "nothing was sent: the body is unchanged or empty; omit --edit to send the \
                       original body";
        return Err(Failure::new(Exit::Refused, message));
    }
    Ok(body)
}

/// Warns that the copy of a grouped message does not take the position of `original`.
fn warn_of_order(context: &Context, original: Option<&MessageJson>) {
    // No check of the queues could rule this out, because later messages may already be handled.
    let group = original.and_then(|it| {
        let in_transit = || match it.properties.get(envelope::GROUP)? {
            Property::One(group) => Some(group.as_str()),
            Property::Several(groups) => groups.last().map(String::as_str),
        };
        it.group.as_deref().or_else(in_transit)
    });
    if let Some(group) = group {
        context.screen.warn_incomplete(&format!(
            "the copy does not keep the original's position in group \"{group}\", so it \
             can be handled out of order. It goes behind the group's waiting messages, and does \
             not wait for the group's dead letters"
        ));
    }
}

/// Warns if the copy lacks the key or the expiry time of `original`, or has a new body that keeps
/// the original's compression label.
fn warn_of_headers(context: &Context, args: &ResendArgs, original: &MessageJson, is_edited: bool) {
    let had_key = original.dead_letter.as_ref().is_some_and(|record| {
        record
            .pending
            .as_ref()
            .is_some_and(|it| it.had_idempotency_key)
            || record.detail.contains(LOST_KEY)
    });
    if had_key {
        context.screen.warn_incomplete(
            "the copy does not have the original's idempotency key, so it is a duplicate if the \
             producer has repeated its put",
        );
    }
    let has_expired = original.dead_letter.as_ref().is_some_and(|it| it.expired);
    if has_expired {
        let warning = "the original has expired, but its copy can still be handled";
        context.screen.warn_incomplete(warning);
    } else if original.expires.is_some() && args.fields.expiry.is_none() {
        context.screen.warn_incomplete(
            "the copy does not inherit the original's expiry time, so it can be handled \
             after that time. To limit its lifetime, resend with --expiry",
        );
    }
    for (property, value) in original.properties.iter().filter(|_| is_edited) {
        let mut chosen = (args.fields.property.iter().map(|(name, _)| name)).chain(&args.unset);
        if let Property::One(encoding) = value
            && is_compression(property, encoding)
            && !chosen.any(|it| it == property)
        {
            context.screen.warn_incomplete(&format!(
                "the copy has a new body, but keeps the content encoding {encoding:?}. \
             Consumers cannot read a body that is not in that encoding. To drop the encoding, \
             resend with --unset {property}"
            ));
        }
    }
}

fn send(context: &Context, args: &ResendArgs, body: Option<Vec<u8>>) -> Result<(), Failure> {
    let (queue, id) = (args.message.queue.as_str(), args.message.id.to_string());
    put::warn_of_zero_expiry(context, args.fields.expiry.as_deref());
    let mut edit = Value::Object(put::fields_json(&args.fields)?);
    for name in &args.unset {
        edit["properties"][name] = json!([]);
    }
    if let Some(to) = &args.to {
        edit["to"] = to.as_str().into();
    }
    let is_edited = body.is_some();
    match body.map(String::from_utf8) {
        Some(Ok(text)) => edit["body"] = text.into(),
        Some(Err(binary)) => edit["body-base64"] = to_base64(binary.as_bytes()).into(),
        None => {}
    }
    let unknown = "it is unknown whether the copy was put. If you gave an --idempotency-key, you \
        can retry safely; otherwise, check the destination queue before you retry";
    let request = Request::post(&["queues", queue, "messages", &id, "resend"]);
    let request = request.query("remove", args.remove.then_some(true));
    // Read the original first, because --remove deletes it.
    let before = read_original(context, args);
    let unmatched = unknown_properties(before.as_ref(), args);
    let answer = context
        .client
        .ask(request.json(&edit).when_unknown(unknown))?;
    for name in unmatched {
        context.screen.warn_incomplete(&format!(
            "--unset \"{name}\" matches no property of the original message. The copy \
             may still have the property that you meant to remove. Names are case-sensitive; \
             check the copy's properties"
        ));
    }
    if answer["repeated"] != true {
        warn_of_order(context, before.as_ref());
        if let Some(original) = &before {
            warn_of_headers(context, args, original, is_edited);
        }
    }
    // An older host does not report an earlier resend.
    let was_marked = before.is_some_and(|it| it.dead_letter.is_some_and(|it| it.resent));
    if answer["already-resent"] == true || (was_marked && answer["repeated"] != true) {
        context.screen.warn_incomplete(&format!(
            "dead letter {id} was already resent, so it may now be handled twice. To see \
             its copies, run: oncue message lineage {id}"
        ));
    }
    if context.screen.is_json() {
        return context.screen.json(&answer);
    }
    let copy: Resent = decode(&answer)?;
    context.screen.text(&copy.id)?;
    let (to, when) = (copy.queue, if copy.repeated { " earlier" } else { "" });
    let original = match args.remove {
        true if copy.repeated => "is removed. The copy has the first resend's edits".to_owned(),
        true => "is removed".to_owned(),
        false => format!(
            "{}. To remove the original (requires the \"operate\" right on its queue), run: oncue \
             message remove {queue} {id}",
            kept_original(context, args)
        ),
    };
    context.screen.say(&format!(
        "the copy was put to \"{to}\"{when} as message {}. The original on \"{queue}\" {original}",
        copy.id
    ));
    Ok(())
}

#[cfg(test)]
mod tests {
    use oncue_terminal::fields::FieldArgs;

    use super::*;

    #[test]
    fn a_header_without_a_text_form_is_known() {
        let array = oncue_core::amqp::FieldValue::Array(Vec::new());
        let publication = Publication::routed("", "q").expect("short names");
        let text = publication.with_headers(&[("a", Some(array))]).to_text();
        assert!(has_header(Some(&text), "a"));
        assert!(!has_header(Some(&text), "A"));
    }

    #[test]
    fn a_marked_original_outside_the_dead_letter_queue_is_reported_as_deliverable() {
        let both = "both messages can be handled";
        let queue: QueueName = "orders".parse().expect("a name");
        for is_marked in [Some(true), Some(false), None] {
            assert!(describe_kept(&queue, is_marked).contains(both));
        }
        assert!(!describe_kept(&QueueName::dead_letter(), Some(true)).contains(both));
    }

    #[test]
    fn a_property_cannot_be_both_set_and_unset() {
        let args = FieldArgs {
            property: vec![("Region".to_owned(), "us".to_owned())],
            ..FieldArgs::default()
        };
        let fields = put::fields_json(&args).expect("fields");
        check_unset(&fields, &["tier".to_owned()]).expect("another property");
        let failure = check_unset(&fields, &["Region".to_owned()]).expect_err("a conflict");
        assert_eq!(failure.exit, Exit::Usage);
    }
}
