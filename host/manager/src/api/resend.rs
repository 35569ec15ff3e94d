//! Putting an edited copy of a message. The original stays as it is.

use bytes::Bytes;
use oncue_core::lineage::{Event, EventKind};
use oncue_core::message::{Header, Message};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Put, PutAnswer};

use super::Handle;
use super::import::IMPORTED_FROM;
use crate::contract::error::ApiError;
use crate::contract::port::{PutOptions, PutRequest};

/// The property in which a copy names its original.
const RESENT_FROM: &str = "oncue-resent-from";

/// How a copy differs from its original.
#[derive(Clone, Debug, Default)]
pub struct Edit {
    /// Another queue than [`resend_target`].
    pub to: Option<QueueName>,
    pub body: Option<Bytes>,
    /// Fields and properties that replace those of the same name.
    pub options: PutOptions,
    /// Names of properties to leave out.
    pub unset: Vec<String>,
}

/// Where a copy goes by default: a dead letter's to where it failed, any other's to its own queue.
#[must_use]
pub fn resend_target<'a>(queue: &'a QueueName, message: &'a Message) -> &'a QueueName {
    message
        .dead_letter
        .as_ref()
        .map_or(queue, |record| &record.queue)
}

/// The fields of a copy. Its life begins anew, so expiry and delay are not inherited.
fn edited(original: Header, options: PutOptions, unset: &[String]) -> PutOptions {
    let mut properties = original.properties;
    properties.retain(|(name, _)| {
        ![RESENT_FROM, IMPORTED_FROM].contains(&name.as_str())
            && !unset.contains(name)
            && options.properties.iter().all(|(given, _)| given != name)
    });
    properties.extend(options.properties);
    properties.push((RESENT_FROM.to_owned(), original.id.to_string()));
    PutOptions {
        correlation_id: options.correlation_id.or(original.correlation_id),
        reply_to: options.reply_to.or(original.reply_to),
        group: options.group.or(original.group),
        group_sequence: options.group_sequence.or(original.group_sequence),
        priority: options.priority.or(Some(original.priority)),
        persistent: options.persistent.or(Some(original.persistent)),
        content_type: options.content_type.or(original.content_type),
        properties,
        ..options
    }
}

impl Handle {
    /// The put of an edited copy of `original`, which is on `queue`. Blocks while it reads a body.
    ///
    /// # Errors
    /// As [`Handle::body`].
    pub fn copy_of(
        &self,
        queue: &QueueName,
        original: &Message,
        edit: Edit,
    ) -> Result<PutRequest, ApiError> {
        Ok(PutRequest {
            queue: edit
                .to
                .unwrap_or_else(|| resend_target(queue, original).clone()),
            body: edit.body.map_or_else(|| self.body(&original.body), Ok)?,
            options: edited(original.header.clone(), edit.options, &edit.unset),
        })
    }

    /// Puts what [`Handle::copy_of`] made, as a child of `original` in its lineage.
    ///
    /// # Errors
    /// As [`Handle::put`].
    pub async fn resend(
        &self,
        queue: &QueueName,
        original: &Message,
        copy: PutRequest,
        putter: Option<String>,
    ) -> Result<PutAnswer, ApiError> {
        let history = &self.shared.history;
        let link = |put: &mut Put| history.put(&put.queue, &put.header, Some(original.header.id));
        let answers = self.put_amended(vec![copy], putter, link).await?;
        let answer = answers.first().copied().ok_or_else(super::stopping)?;
        if !answer.repeated {
            history.confirm(answer.id);
            history.keep(answer.id);
            let event = Event::once(EventKind::Resent, self.shared.now(), None);
            history.note(queue, original, self.shared.time.skew(), event);
        }
        Ok(answer)
    }
}
