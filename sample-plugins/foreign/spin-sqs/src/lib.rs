//! A handler written for Spin's SQS trigger. It prints the message's id and attributes.
//!
//! The body then selects the result: `delete`, `leave`, `fail REASON` or `panic`.

wit_bindgen::generate!({
    path: "../../../wit/borrowed/spin-sqs-2.0",
    world: "spin-sqs",
});

use fermyon::spin_sqs::sqs_types::MessageAttributeValue;

struct Sqs;

impl Guest for Sqs {
    fn handle_queue_message(message: Message) -> Result<MessageAction, Error> {
        println!("id: {}", message.id.unwrap_or_default());
        for attribute in &message.message_attributes {
            let value = match &attribute.value {
                MessageAttributeValue::Str(text) => text.clone(),
                MessageAttributeValue::Binary(bytes) => format!("{bytes:?}"),
            };
            let kind = attribute.data_type.as_deref().unwrap_or_default();
            println!("{} ({kind}): {value}", attribute.name);
        }
        let body = message.body.unwrap_or_default();
        let (word, rest) = body.split_once(' ').unwrap_or((&body, ""));
        match word {
            "delete" => Ok(MessageAction::Delete),
            "leave" => Ok(MessageAction::Leave),
            "fail" => Err(Error::Other(rest.to_owned())),
            other => panic!("the body says {other:?}"),
        }
    }
}

export!(Sqs);
