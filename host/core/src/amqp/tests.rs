#![expect(clippy::unwrap_used, reason = "a test may end at the first surprise")]

use proptest::prelude::*;

use super::*;
use crate::definition::Pattern;
use crate::message::{Header, MessageId, Sequence};
use crate::names::QueueName;
use crate::time::Timestamp;

/// A table with one entry of each scalar type, an array and a nested table.
const TABLE: &[u8] = b"\x01tt\x01\x01bb\xff\x01BB\xff\x01ss\xff\xfe\x01uu\xff\xfe\
    \x01II\xff\xff\xff\xfd\x01ii\xff\xff\xff\xfd\x01ll\0\0\0\0\0\0\0\x07\x01ff\x3d\xcc\xcc\xcd\
    \x01dd\x3f\xf8\0\0\0\0\0\0\x01DD\x03\xff\xff\xff\xfb\x01SS\0\0\0\x02hi\x01xx\0\0\0\x01\xff\
    \x01TT\0\0\0\0\0\0\0\x09\x01VV\x01AA\0\0\0\x03t\0V\x01FF\0\0\0\x04\x01kb\x01";

fn header(amqp: Option<Publication>) -> Header {
    Header {
        id: MessageId {
            origin: 1,
            sequence: Sequence(2),
        },
        correlation_id: None,
        reply_to: None,
        group: None,
        group_sequence: None,
        priority: 0,
        persistent: true,
        content_type: None,
        properties: Vec::new(),
        put_time: Timestamp(5_000),
        expires: None,
        hop_count: 0,
        put_by: None,
        size: 0,
        amqp,
    }
}

fn with_table(entries: &[u8]) -> Publication {
    let properties = Properties {
        headers: Some(TableRef::new(entries).unwrap()),
        kind: Some(b"order"),
        ..Properties::default()
    };
    Publication::new("shop", "order.new", &properties.encode()).unwrap()
}

fn shown(header: &Header) -> String {
    let properties = header.text_properties();
    let pairs = properties.iter().map(|(name, it)| format!("{name}={it}"));
    Vec::from_iter(pairs).join(" ")
}

#[test]
fn each_property_has_the_flag_and_position_of_the_specification() {
    let encoded = b"\xff\xfc\x01a\x01b\0\0\0\0\x02\x07\x01c\x01d\x01e\x01f\
        \0\0\0\0\0\0\0\x09\x01g\x01h\x01i\x01j";
    let wanted = Properties {
        content_type: Some(b"a"),
        content_encoding: Some(b"b"),
        headers: Some(TableRef::default()),
        delivery_mode: Some(2),
        priority: Some(7),
        correlation_id: Some(b"c"),
        reply_to: Some(b"d"),
        expiration: Some(b"e"),
        message_id: Some(b"f"),
        timestamp: Some(9),
        kind: Some(b"g"),
        user_id: Some(b"h"),
        app_id: Some(b"i"),
        cluster_id: Some(b"j"),
    };
    assert_eq!(Properties::parse(encoded), Ok(wanted));
    assert_eq!(wanted.encode(), encoded);
    for length in 0..encoded.len() {
        assert_eq!(
            Properties::parse(&encoded[..length]),
            Err(Malformed::Truncated)
        );
    }
    assert_eq!(
        Properties::parse(b"\x10\0\x02").unwrap().delivery_mode,
        Some(2)
    );
    assert_eq!(Properties::parse(b"\0\0\0"), Err(Malformed::Trailing));
    assert_eq!(
        Properties::parse(b"\0\x01"),
        Err(Malformed::UnknownProperty)
    );
}

#[test]
fn scalar_headers_are_shown_as_text() {
    assert_eq!(
        shown(&header(Some(with_table(TABLE)))),
        "amqp-exchange=shop amqp-routing-key=order.new amqp-type=order t=true b=-1 B=255 s=-2 \
         u=65534 I=-3 i=4294967293 l=7 f=0.1 d=1.5 D=-0.005 S=hi T=9"
    );
}

#[test]
fn a_header_cannot_pose_as_a_property_that_the_host_sets() {
    let names = ["oncue-request", "amqp-user-id", "amqp-exchange", ""];
    let table = FieldTable::from_iter(names.map(|name| (name, "forged")));
    assert!(!shown(&header(Some(with_table(&table.encode())))).contains("forged"));
}

#[test]
fn an_edit_keeps_the_encoding_of_the_other_headers() {
    let edited = with_table(TABLE).with_headers(&[("t", None), ("new", Some(true.into()))]);
    let wanted = [&TABLE[4..], b"\x03newt\x01"].concat();
    assert_eq!(edited, with_table(&wanted));
    let plain = Publication::new("", "q", b"\0\0").unwrap();
    assert_eq!(plain.with_headers(&[("BCC", None)]), plain);
}

#[test]
fn decoded_tables_ignore_order_and_the_width_of_integers() {
    let narrow = FieldTable::decode(b"\x01ab\x05\x01bV").unwrap();
    assert_eq!(
        FieldTable::decode(b"\x01bV\x01aI\0\0\0\x05"),
        Ok(narrow.clone())
    );
    let json = serde_json::to_string(&narrow).unwrap();
    assert_eq!(json, r#"{"a":5,"b":null}"#);
    assert_eq!(serde_json::from_str::<FieldTable>(&json).unwrap(), narrow);
    let all = FieldTable::decode(TABLE).unwrap();
    assert_eq!(FieldTable::decode(&all.encode()), Ok(all));
}

#[test]
fn deep_nesting_and_unknown_types_are_refused() {
    let nested = |depth| {
        let wrap = |inner, _| FieldTable::from_iter([("k", inner)]);
        FieldTable::decode(&(1..depth).fold(FieldTable::default(), wrap).encode()).map(drop)
    };
    assert_eq!((nested(32), nested(33)), (Ok(()), Err(Malformed::TooDeep)));
    assert_eq!(
        FieldTable::decode(b"\x01k?"),
        Err(Malformed::UnknownType(b'?'))
    );
}

#[test]
fn a_timestamp_that_is_not_a_number_becomes_a_header() {
    let header = Header {
        properties: vec![("amqp-timestamp".to_owned(), "2026-01-01".to_owned())],
        ..header(None)
    };
    let publication = Publication::of(&header, &QueueName::replies());
    assert_eq!(
        publication.header("amqp-timestamp"),
        Some("2026-01-01".into())
    );
}

#[test]
fn a_message_from_http_gets_amqp_properties() {
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let header = Header {
        correlation_id: Some(correlation_text(b"\xff\x00")),
        reply_to: QueueName::new("replies@paris").ok(),
        content_type: Some("x".repeat(256)),
        properties: vec![
            pair("a", "b"),
            pair("amqp-type", "t"),
            pair("amqp-user-id", "root"),
        ],
        expires: Some(Timestamp(5_500)),
        ..header(None)
    };
    let publication = Publication::of(&header, &QueueName::from_amqp("a@b").unwrap());
    assert_eq!(
        (publication.exchange(), publication.routing_key()),
        ("", "a@b")
    );
    let mut properties = Properties::parse(publication.encoded()).unwrap();
    let long = "x".repeat(256);
    let headers = FieldTable::from_iter([("a", "b"), ("oncue-content-type", long.as_str())]);
    assert_eq!(properties.headers.take().unwrap().decode(), Ok(headers));
    let wanted = Properties {
        delivery_mode: Some(2),
        correlation_id: Some(b"\xff\x00"),
        reply_to: Some(b"amq.remote.replies@paris"),
        expiration: Some(b"500"),
        message_id: Some(b"000000010000000000000002"),
        timestamp: Some(5),
        kind: Some(b"t"),
        ..Properties::default()
    };
    assert_eq!(properties, wanted);
    assert_eq!(
        QueueName::from_amqp_address("amq.remote.replies@paris"),
        header.reply_to
    );
}

#[test]
fn a_compressed_body_from_http_keeps_its_content_encoding() {
    let message = Header {
        properties: vec![("content-encoding".to_owned(), "gzip".to_owned())],
        ..header(None)
    };
    let publication = Publication::of(&message, &QueueName::replies());
    let encoding = publication.properties().content_encoding;
    assert_eq!(encoding, Some(&b"gzip"[..]));
}

#[test]
fn a_request_without_a_correlation_id_shows_its_id_instead() {
    let correlation_id = |reply_to: Option<QueueName>| {
        let message = Header {
            reply_to,
            ..header(None)
        };
        let publication = Publication::of(&message, &QueueName::new("quotes").unwrap());
        publication.properties().correlation_id.map(<[u8]>::to_vec)
    };
    let id = header(None).id.to_string().into_bytes();
    assert_eq!(correlation_id(Some(QueueName::replies())), Some(id));
    assert_eq!(correlation_id(None), None);
}

#[test]
fn only_the_canonical_encoding_of_a_name_is_valid() {
    let long = "x".repeat(255);
    for (amqp, encoded) in [
        ("orders", "orders"),
        ("celery@host.pidbox", "celery~40host.pidbox"),
        ("~40", "~7e40"),
        ("ö *", "~c3~b6~20~2a"),
        ("..", "..~"),
        (long.as_str(), format!("{long}~").as_str()),
    ] {
        assert_eq!(QueueName::from_amqp(amqp), QueueName::new(encoded));
        assert_eq!(QueueName::new(encoded).unwrap().to_amqp(), amqp);
    }
    for text in [
        "a~",
        "~",
        "~41",
        "~4",
        "~C3~B6",
        "~ff",
        "a~20~",
        &format!("{long}x~"),
    ] {
        assert!(QueueName::new(text).is_err(), "{text}");
    }
    assert!(QueueName::from_amqp("").is_err() && QueueName::from_amqp(&(long + "x")).is_err());
    assert!(crate::names::ProcessName::new("a~40b").is_err());
}

#[test]
fn a_grant_never_matches_part_of_an_escape() {
    let long = format!("{}.eu", "x".repeat(200));
    for (pattern, amqp, wanted) in [
        ("celery*", "celery@host", true),
        ("celery~40*", "celery@host", true),
        ("*.eu", long.as_str(), true),
        ("*40*", "celery@host", false),
        ("*0host", "celery@host", false),
        ("a~2a", "ab", false),
        ("a~2a", "a*", true),
        ("celery@*", "celery@host", false),
        ("*", "oncue.a b", false),
    ] {
        let queue = QueueName::from_amqp(amqp).unwrap();
        assert_eq!(
            Pattern::new(pattern).unwrap().matches(&queue),
            wanted,
            "{pattern}"
        );
    }
    for pattern in ["a~*", "a~4*", "~41*"] {
        assert!(Pattern::new(pattern).is_err(), "{pattern}");
    }
}

proptest! {
    #[test]
    fn every_amqp_name_comes_back(name in "(\\PC{1,60}|[a.~@04]{1,255})") {
        let queue = QueueName::from_amqp(&name).unwrap();
        prop_assert!(!queue.is_remote());
        prop_assert_eq!(queue.to_amqp(), name.as_str());
        prop_assert!(Pattern::new(queue.as_str()).unwrap().matches(&queue));
        prop_assert_eq!(QueueName::new(queue.as_str()), Ok(queue));
    }

    #[test]
    fn damaged_properties_are_refused_or_usable(at: prop::sample::Index, byte: u8) {
        let mut encoded = with_table(TABLE).encoded().to_vec();
        *at.get_mut(&mut encoded) = byte;
        if let Ok(publication) = Publication::new("e", "k", &encoded) {
            prop_assert_eq!(publication.properties().encode(), encoded);
            prop_assert!(publication.text_properties().len() >= 2);
            prop_assert_eq!(Publication::from_text(&publication.to_text()), Ok(publication));
        }
    }
}

#[test]
fn a_message_that_lives_over_ten_years_has_no_expiration() {
    for end in [u64::MAX, u64::MAX - 500, 315_360_005_001] {
        let header = Header {
            expires: Some(Timestamp(end)),
            ..header(None)
        };
        let publication = Publication::of(&header, &QueueName::new("q").expect("a name"));
        assert_eq!(publication.properties().expiration, None);
    }
}

#[test]
fn an_edited_header_keeps_its_type_if_the_text_parses() {
    const LONG: &str = "9007199254740993";
    let decimal = |scale, digits| FieldValue::Decimal { scale, digits };
    for (old, text, new) in [
        (FieldValue::Int(3), "0", FieldValue::Int(0)),
        (FieldValue::Int(3), "many", FieldValue::from("many")),
        (FieldValue::from("3"), "0", FieldValue::from("0")),
        (FieldValue::Bool(true), "false", FieldValue::Bool(false)),
        (FieldValue::float(1.5), "2", FieldValue::float(2.0)),
        (FieldValue::float(1.5), "2.50", FieldValue::float(2.5)),
        (FieldValue::Int(3), "00123", FieldValue::from("00123")),
        (FieldValue::Int(3), "+4930", FieldValue::from("+4930")),
        (FieldValue::float(1.5), LONG, FieldValue::from(LONG)),
        (decimal(1, 15), "-0.25", decimal(2, -25)),
    ] {
        let plain = Publication::routed("", "q").expect("short names");
        let original = plain.with_headers(&[("n", Some(old))]);
        let edited = original.with_text_properties(&[("n", Some(text))].into());
        assert_eq!(edited.header("n"), Some(new));
    }
}

#[test]
fn an_edit_that_a_basic_property_cannot_hold_becomes_a_header() {
    let edit = |it: &Publication, text| it.with_text_properties(&[("amqp-timestamp", text)].into());
    let plain = Publication::routed("", "q").expect("short names");
    let invalid = edit(&plain, Some("2026-01-01"));
    assert_eq!(invalid.header("amqp-timestamp"), Some("2026-01-01".into()));
    let valid = edit(&invalid, Some("7"));
    assert_eq!(valid.properties().timestamp, Some(7));
    assert_eq!(valid.header("amqp-timestamp"), None);
}
