//! Export and import of messages with AMQP properties.

use oncue_core::amqp::{FieldValue, Properties, Publication};
use oncue_core::declared::ArgumentValue;
use oncue_core::message::{DeadLetter, DeadLetterReason};
use oncue_core::time::Timestamp;
use oncue_manager::api::ExportedLetter;
use oncue_manager::contract::amqp::{for_export, restore};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::VisibleQueues;

use super::{HEADERS, only_header, options, published};
use crate::rig::Rig;
use crate::values::name;

#[test]
fn an_import_does_not_store_the_text_of_amqp_headers_again() {
    let exported = published(None).amqp.unwrap();
    let mut options = PutOptions {
        properties: exported.text_properties(),
        ..PutOptions::default()
    };
    restore(&mut options, &exported);
    // The user id is no longer authenticated, so it is only text, which the put drops.
    assert_eq!(
        options.properties,
        [("amqp-user-id".to_owned(), "shop".to_owned())]
    );
    assert_eq!(
        options
            .amqp
            .unwrap()
            .properties()
            .headers
            .unwrap()
            .as_bytes(),
        HEADERS
    );
}

#[test]
fn an_imported_message_gets_its_priority_on_the_scale_of_its_source_queue() {
    let mut rig = Rig::new();
    let scale = ("x-max-priority", ArgumentValue::Integer(255));
    crate::declared::declare(&mut rig, "q", &[scale]);
    let low = Properties {
        priority: Some(10),
        ..Properties::default()
    };
    let reason = DeadLetterReason::Undeliverable;
    let letter = ExportedLetter {
        id: "1".repeat(24).parse().expect("an id"),
        body: "m".into(),
        options: options(&low).expect("valid properties"),
        put_time: None,
        expires: None,
        hop_count: 0,
        record: *DeadLetter::of_channel(reason, name("q"), String::new(), Timestamp(0)),
    };
    let (handle, dead) = (rig.handle.clone(), name("oncue.dead-letter"));
    let (letters, browsable) = (handle.dead_letters(), VisibleQueues::default());
    let import = letters.import(&dead, vec![letter], "", None, &browsable);
    rig.ask(import).expect("an import");
    assert_eq!(only_header(&rig, "oncue.dead-letter").priority, 5);
}

#[test]
fn an_imported_dead_letter_does_not_regain_replaced_cc_keys() {
    for hidden in [Vec::new(), vec![FieldValue::from("secret")]] {
        let is_rerouted = hidden.is_empty();
        let stored = Publication::routed("shop", "rpc").unwrap().with_headers(&[
            ("CC", Some(FieldValue::Array(vec!["audit".into()]))),
            ("BCC", Some(FieldValue::Array(hidden))),
            ("x-death", Some(FieldValue::Array(Vec::new()))),
        ]);
        let text = for_export(&stored).to_text();
        assert!(!text.contains("secret"), "{text}");
        let mut options = PutOptions::default();
        restore(&mut options, &Publication::from_text(&text).unwrap());
        assert_eq!(options.amqp.unwrap().header("CC").is_none(), is_rerouted);
    }
}

#[test]
fn an_export_does_not_show_the_publishers_idempotency_key() {
    let headers = ["oncue-idempotency-key", "kept"].map(|name| (name, Some("x".into())));
    let stored = Publication::routed("shop", "rpc").unwrap();
    let exported = for_export(&stored.with_headers(&headers));
    assert_eq!(exported.header("oncue-idempotency-key"), None);
    assert_eq!(exported.header("kept"), Some("x".into()));
}
