//! Converts the properties of an AMQP publish to the options of a put.
//!
//! The opposite direction is [`Publication::of`].

use oncue_core::amqp::{Properties, Publication, RawValue, correlation_text};
use oncue_core::code::Code;
use oncue_core::message::MAX_PRIORITY;
use oncue_core::names::QueueName;
use oncue_core::time::Millis;

use super::error::ApiError;
use super::port::PutOptions;
use super::put::MAX_TEXT;
use super::trace_headers;

/// The delivery mode of a persistent message.
const PERSISTENT: u8 = 2;

/// The longest expiration that RabbitMQ accepts (ten years), in milliseconds.
const MAX_EXPIRATION: Millis = 315_360_000_000;

/// Returns the put options for a publish. The options keep the publication, so that AMQP consumers
/// receive its properties unchanged.
///
/// A priority above 9 becomes 9. If the priority or the delivery mode is missing, the queue's
/// default applies.
///
/// # Errors
/// `invalid-message` if the expiration, or a header that sets an option, has an invalid value.
pub fn options_of(publication: Publication) -> Result<PutOptions, ApiError> {
    let properties = publication.properties();
    let correlation_id = properties.correlation_id.map(correlation_text);
    let mut options = PutOptions {
        correlation_id: correlation_id.filter(|id| (1..=MAX_TEXT).contains(&id.len())),
        reply_to: text(properties.reply_to).and_then(QueueName::from_amqp_address),
        priority: properties.priority.map(|it| it.min(MAX_PRIORITY)),
        persistent: match properties.delivery_mode {
            None | Some(0) => None,
            Some(mode) => Some(mode == PERSISTENT),
        },
        content_type: text(properties.content_type).map(str::to_owned),
        expiry: properties.expiration.map(expiration).transpose()?,
        ..PutOptions::default()
    };
    for (name, value) in properties.headers.unwrap_or_default().entries() {
        if let [b'o' | b't', ..] = name {
            apply_header(&mut options, str::from_utf8(name).unwrap_or(""), value)?;
        }
    }
    options.amqp = Some(publication);
    Ok(options)
}

fn text(bytes: Option<&[u8]>) -> Option<&str> {
    str::from_utf8(bytes?).ok().filter(|text| !text.is_empty())
}

fn expiration(digits: &[u8]) -> Result<Millis, ApiError> {
    let millis = text(Some(digits)).and_then(|text| text.parse().ok());
    millis.filter(|it| *it <= MAX_EXPIRATION).ok_or_else(|| {
        let text = format!(
            "invalid expiration '{}' for message; give 0 to {MAX_EXPIRATION} milliseconds",
            digits.escape_ascii()
        );
        ApiError::new(Code::InvalidMessage, text)
    })
}

/// Applies a header that sets an option of the put, or that carries a trace context.
fn apply_header(options: &mut PutOptions, name: &str, value: RawValue<'_>) -> Result<(), ApiError> {
    let invalid = |wanted: &str| {
        let text = format!("header \"{name}\" has an invalid value; give {wanted}");
        ApiError::new(Code::InvalidMessage, text)
    };
    let text = || value.text().ok_or_else(|| invalid("a string"));
    match name {
        "oncue-group" => options.group = Some(text()?),
        "oncue-idempotency-key" => options.idempotency_key = Some(text()?),
        "oncue-group-sequence" => {
            let number = value.text().and_then(|text| text.parse().ok());
            options.group_sequence = Some(number.ok_or_else(|| invalid("a 32-bit number"))?);
        }
        "oncue-delay" => {
            let millis = value.text().and_then(|text| text.parse().ok());
            options.delay = Some(millis.ok_or_else(|| invalid("a number of milliseconds"))?);
        }
        _ if trace_headers::is_ours(name) => {
            let property = value.as_str().map(|it| (name.to_owned(), it.to_owned()));
            options.properties.extend(property);
        }
        _ => {}
    }
    Ok(())
}

/// Returns the publication for a copy that a handler or an operator sends. The copy has no
/// `user-id`, because the original publisher does not vouch for it.
pub(crate) fn forwarded(original: &Publication) -> Publication {
    let properties = original.properties();
    match properties.user_id {
        None => original.clone(),
        Some(_) => original.with_properties(&Properties {
            user_id: None,
            ..properties
        }),
    }
}
