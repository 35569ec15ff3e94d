//! Conversion of AMQP properties to put options, and the properties that are hidden from clients.

use oncue_core::amqp::{FieldValue, Properties, correlation_bytes};
use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue;
use oncue_manager::contract::amqp::options_of;
use oncue_manager::contract::port::PutOptions;

use super::{only_header, options, with_headers};
use crate::rig::Rig;
use crate::values::name;

#[test]
fn properties_and_special_headers_become_options() {
    let found = options(&Properties {
        priority: Some(200),
        expiration: Some(b"0"),
        reply_to: Some(b"a@b"),
        correlation_id: Some(b""),
        ..Properties::default()
    })
    .unwrap();
    assert_eq!(
        (found.priority, found.expiry, found.persistent),
        (Some(9), Some(0), None)
    );
    assert_eq!(
        (found.reply_to, found.correlation_id),
        (Some(name("a~40b")), None)
    );
    let found = with_headers(&[
        ("oncue-group", "g".into()),
        ("oncue-delay", FieldValue::Int(50)),
        ("oncue-idempotency-key", "k".into()),
    ])
    .unwrap();
    assert_eq!((found.group.as_deref(), found.delay), (Some("g"), Some(50)));
    assert_eq!(found.idempotency_key.as_deref(), Some("k"));

    let refusal = with_headers(&[("oncue-delay", "soon".into())]).unwrap_err();
    assert_eq!(refusal.code, Code::InvalidMessage);
    for text in ["", "-1", "1.5", "315360000001"] {
        let properties = Properties {
            expiration: Some(text.as_bytes()),
            ..Properties::default()
        };
        assert_eq!(options(&properties).unwrap_err().code, Code::InvalidMessage);
    }
}

#[test]
fn a_correlation_id_keeps_its_bytes_or_is_refused() {
    let stored = |id: &[u8]| {
        let properties = Properties {
            correlation_id: Some(id),
            ..Properties::default()
        };
        options(&properties).map(|it| it.correlation_id.unwrap())
    };
    let escaped = stored(b"amqp-hex:ff").unwrap();
    let ids: [&[u8]; 4] = [
        &[0xfe; 123],
        &[b'a'; 255],
        b"amqp-hex:ff",
        escaped.as_bytes(),
    ];
    for id in ids {
        assert_eq!(&*correlation_bytes(&stored(id).unwrap()), id);
    }
    assert_eq!(stored(b"amqp-hex:plain").unwrap(), "amqp-hex:plain");
    assert_eq!(stored(&[0xfe; 124]).unwrap_err().code, Code::InvalidMessage);
}

#[test]
fn a_consumer_that_publishes_its_delivery_again_does_not_repeat_the_idempotency_key() {
    let sent = with_headers(&[("a", "b".into()), ("oncue-idempotency-key", "k".into())]);
    let delivered = sent.unwrap().amqp.unwrap().for_consumer();
    assert_eq!(delivered.header("a"), Some("b".into()));
    assert_eq!(options_of(delivered).unwrap().idempotency_key, None);
}

#[test]
fn clients_can_neither_see_nor_set_the_record_of_an_own_expiry() {
    let mut rig = Rig::new();
    let ttl = ("x-message-ttl", ArgumentValue::Integer(60_000));
    crate::declared::declare(&mut rig, "limited", &[ttl]);
    let long = PutOptions {
        expiry: Some(90_000),
        ..PutOptions::default()
    };
    rig.put_with("limited", "m", long);
    let header = only_header(&rig, "limited");
    assert_eq!(header.properties.len(), 1);
    assert!(header.text_properties().is_empty());
    assert!(header.clone().into_text_form().properties.is_empty());

    rig.define("plain", &[]);
    let forged = PutOptions {
        properties: header.properties,
        ..PutOptions::default()
    };
    rig.put_with("plain", "m", forged);
    assert!(only_header(&rig, "plain").properties.is_empty());
}

#[test]
fn a_consumer_that_publishes_its_delivery_again_does_not_repeat_the_delay() {
    let sent = with_headers(&[("oncue-delay", FieldValue::Int(50))]);
    let delivered = sent.unwrap().amqp.unwrap().for_consumer();
    assert_eq!(options_of(delivered).unwrap().delay, None);
}
