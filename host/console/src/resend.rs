//! The form that edits a copy of a message and sends it.

use askama::Template;
use bytes::Bytes;
use oncue_access::identity::Right;
use oncue_core::amqp::{is_compression, text_properties};
use oncue_core::code::Code;
use oncue_core::message::{Message, MessageId};
use oncue_core::names::QueueName;
use oncue_manager::api::{Edit, Resend, resend_target};
use oncue_server::web::{IdPath, Problem, QueuePath, parse};
use oncue_service::run_blocking;

use super::control_characters::{mark_field, restore_field};
use super::form::{Form, back};
use super::frame::Frame;
use super::page::{PageError, PageResult, not_done, page};
use super::params::Params;
use super::queue_actions::OnQueue;
use super::viewer::Viewer;

/// The maximum size in bytes of a body that can be edited in the form.
const MAX_EDITED: u64 = 256 << 10;

/// The message shown when the same resend form is submitted twice, with or without edits.
const SENT_BEFORE: &str = "This form was already submitted, and a copy of the message was sent \
    then. To send another copy, open \"Edit and send again\" once more";

#[derive(Template)]
#[template(path = "resend.html")]
struct ResendPage {
    frame: Frame,
    queue: String,
    id: String,
    error: Option<String>,
    /// Warnings about the original message.
    cautions: Vec<String>,
    /// An idempotency key that makes a second click on the submit button harmless.
    key: String,
    to: String,
    content_type: String,
    properties: String,
    /// The body as editable text, or `None` if it is binary or too long.
    body: Option<String>,
    had_file: bool,
    /// Whether the caller may remove the original message.
    may_remove: bool,
    remove: bool,
}

/// Returns a message, and its body if the body can be edited as text.
async fn original(
    viewer: &Viewer,
    queue: &QueueName,
    id: MessageId,
) -> Result<(Message, Option<String>), PageError> {
    let message = viewer.messages().show(queue, id).await?.message;
    let contents = viewer.messages().contents();
    let read = move || {
        if message.body.len() > MAX_EDITED {
            return Ok((message, None));
        }
        let text = String::from_utf8(contents.body(&message.body)?.to_vec()).ok();
        // A text that already contains one of its own marks would not come back unchanged.
        let survives = |text: &str| restore_field(&mark_field(text, text), text) == text;
        Ok((
            message,
            text.filter(|text| !text.contains('\0') && survives(text)),
        ))
    };
    run_blocking(read).await?
}

pub(super) async fn show(
    viewer: Viewer,
    queue: Result<QueuePath, Problem>,
    id: Result<IdPath, Problem>,
    params: Params,
) -> PageResult {
    let (QueuePath(queue), IdPath(id)) = (queue?, id?);
    let (message, body) = original(&viewer, &queue, id).await?;
    let content_type = message.header.content_type.as_deref().unwrap_or_default();
    page(&ResendPage {
        frame: Frame::new(&viewer, "/queues", &params)
            .await?
            .without_refresh(),
        queue: queue.to_string(),
        id: id.to_string(),
        error: None,
        cautions: cautions(&message),
        key: format!("resend-{:032x}", fastrand::u128(..)),
        to: resend_target(&queue, &message).to_string(),
        content_type: mark_field(content_type, content_type),
        properties: String::new(),
        body: body.map(|body| mark_field(&body, &body)),
        had_file: false,
        may_remove: viewer.may_on(Right::Operate, &queue),
        remove: false,
    })
}

/// Returns warnings about the headers of `message` that its copy would lose or wrongly keep.
fn cautions(message: &Message) -> Vec<String> {
    let mut cautions = Vec::new();
    if message.dead_letter.as_ref().is_some_and(|it| it.expired) {
        cautions.push("The original has expired, but its copy can still be handled.".to_owned());
    }
    for (name, value) in text_properties(&message.header).iter() {
        if is_compression(name, value) {
            cautions.push(format!(
                "The copy keeps the content encoding {value:?}. If you give it a body that is not \
                 in that encoding, remove the property with the line \"{name}=\"."
            ));
        }
    }
    cautions
}

/// Returns a warning that the `resent` mark does not stop deliveries from `queue`. Returns an empty
/// string for the dead-letter queue.
fn delivery_caution(queue: &QueueName) -> &'static str {
    if queue.is_dead_letter() {
        return "";
    }
    " A handler or consumer of this queue still receives it, so both messages can be handled."
}

/// Handles the "Edit and send again" form by putting an edited copy of a message. If that fails,
/// shows the form again with the user's input.
pub(super) async fn send(id: Result<IdPath, Problem>, it: OnQueue) -> PageResult {
    let IdPath(id) = id?;
    let OnQueue {
        viewer,
        queue,
        form,
        ..
    } = &it;
    let error = match send_form(&it, id).await {
        Ok((to, copy, _)) if form.get("remove").is_some() => {
            let notice = format!(
                "The copy {id} was put to \"{to}\", and the original was removed.{also}",
                id = copy.put.id,
                also = earlier_copy(copy)
            );
            return Ok(back(viewer, &format!("/queues/{queue}"), Ok(notice)));
        }
        Ok((to, copy, is_dead_letter)) => {
            let put = format!("The copy {} was put to \"{}\"", copy.put.id, to);
            let notice = if copy.put.repeated {
                format!(
                    "No new copy was sent, because this form was already submitted. {put} at \
                    that time. To send another copy, open \"Edit and send again\" once more."
                )
            } else if is_dead_letter && viewer.may_on(Right::Operate, queue) {
                let caution = delivery_caution(queue);
                format!(
                    "{put}. The original, which this page shows, was marked as resent, so a \
                     redrive skips it.{caution}"
                )
            } else if is_dead_letter {
                format!(
                    "{put}. This page shows the original. The original was not marked as resent, \
                     because you do not have the \"operate\" right on its queue."
                )
            } else {
                format!("{put}. This page shows the original.")
            };
            return Ok(back(
                viewer,
                &format!("/queues/{queue}/messages/{id}"),
                Ok(notice + earlier_copy(copy)),
            ));
        }
        Err(error) => error,
    };
    let frame = Frame::new(viewer, "/queues", &Params::default()).await?;
    let again = ResendPage {
        frame: frame.without_refresh(),
        queue: queue.to_string(),
        id: id.to_string(),
        error: Some(error.text().to_owned()),
        cautions: Vec::new(),
        key: form.text("key").to_owned(),
        to: form.text("to").to_owned(),
        content_type: form.text("content-type").to_owned(),
        properties: form.text("properties").to_owned(),
        body: form.all("body").next().map(str::to_owned),
        had_file: form.file.is_some(),
        may_remove: viewer.may_on(Right::Operate, queue),
        remove: form.get("remove").is_some(),
    };
    let mut response = parse(viewer.limits(), &it.payload, move || page(&again)).await??;
    *response.status_mut() = error.status();
    Ok(not_done(response, &error))
}

/// Returns a sentence to append to the notice if the original had already been resent.
fn earlier_copy(copy: Resend) -> &'static str {
    match copy.is_additional {
        true => " The original had already been resent, so it may now be handled twice.",
        false => "",
    }
}

/// Sends the edited copy of message `id` that the resend form describes. Returns the copy's queue,
/// the put's result, and whether the original is a dead letter.
async fn send_form(it: &OnQueue, id: MessageId) -> Result<(QueueName, Resend, bool), PageError> {
    let (message, text) = original(&it.viewer, &it.queue, id).await?;
    let form = it.form.clone();
    let is_dead_letter = message.dead_letter.is_some();
    let content_type = message.header.content_type.unwrap_or_default();
    let read = move || edit_of(&form, &text.unwrap_or_default(), &content_type);
    let edit = parse(it.viewer.limits(), &it.payload, read).await??;
    match it.viewer.messages().resend(&it.queue, id, edit).await {
        Err(problem) if problem.code == Code::DuplicateKey => {
            Err(Problem::new(Code::DuplicateKey, SENT_BEFORE).into())
        }
        sent => {
            let (to, copy) = sent?;
            Ok((to, copy, is_dead_letter))
        }
    }
}

/// Returns the new body from the text area or the uploaded file, or `None` if it is unchanged.
fn edited_body(form: &Form, original: &str) -> Result<Option<Bytes>, Problem> {
    let typed = form.all("body").next();
    let typed = typed.map(|typed| restore_field(typed, original));
    let edited = typed.filter(|typed| typed.as_str() != original);
    match (&form.file, edited) {
        (Some(_), Some(edited)) if !edited.is_empty() => {
            let detail = "nothing was sent, because you both edited the body text and chose a \
                          file to upload. To send the file, empty the text field. To send the \
                          text, open the form again and choose no file";
            Err(Problem::new(Code::InvalidMessage, detail))
        }
        (Some(file), _) => Ok(Some(file.bytes.clone())),
        (None, edited) => Ok(edited.map(Bytes::from)),
    }
}

fn edit_of(form: &Form, original: &str, content_type: &str) -> Result<Edit, Problem> {
    if form.all("content-type").next() == Some("") && !content_type.is_empty() {
        let detail = "the content type field is empty, but the original message has a content \
            type, which cannot be removed from a copy; enter a content type, such as \
            application/octet-stream";
        return Err(Problem::new(Code::InvalidMessage, detail));
    }
    let mut edit = Edit {
        to: form
            .get("to")
            .map(|to| QueueName::new(to.trim()))
            .transpose()?,
        body: edited_body(form, original)?,
        remove: form.get("remove").is_some(),
        ..Edit::default()
    };
    // The form always submits the content type, but only a change needs the right `publish`.
    edit.options.content_type = form
        .get("content-type")
        .map(|typed| restore_field(typed, content_type))
        .filter(|typed| typed.as_str() != content_type);
    edit.options.idempotency_key = form.get("key").map(str::to_owned);
    for (number, line) in (1..).zip(form.text("properties").lines()) {
        match line
            .split_once('=')
            .map(|(name, value)| (name.trim(), value.trim()))
        {
            Some((name, "")) => edit.unset.push(name.to_owned()),
            Some((name, value)) => edit.options.properties.push((name.into(), value.into())),
            None if line.trim().is_empty() => {}
            None => {
                let detail = format!("line {number} of the properties is not NAME=VALUE");
                return Err(Problem::new(Code::InvalidMessage, detail));
            }
        }
    }
    Ok(edit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::form::File;

    #[test]
    fn an_edit_that_the_copy_would_not_have_is_refused() {
        let body = |text: &str| {
            let mut form = Form::of(text);
            form.file = Some(File {
                content_type: None,
                bytes: Bytes::from_static(b"file"),
            });
            let edit = edit_of(&form, "old", "text/plain");
            edit.map(|edit| edit.body).map_err(|problem| problem.code())
        };
        for text in ["body=old", "body=", "content-type=text%2Fplain"] {
            assert_eq!(body(text), Ok(Some(Bytes::from_static(b"file"))), "{text}");
        }
        for text in ["body=new", "body=old&content-type="] {
            assert_eq!(body(text), Err(Code::InvalidMessage), "{text}");
        }
        assert!(edit_of(&Form::of("content-type="), "old", "").is_ok());
    }
}
