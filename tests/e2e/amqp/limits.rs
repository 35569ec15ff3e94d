//! The bounds on connections and memory, and that a slow client holds up no other.

use std::io::{ErrorKind, Write as _};
use std::time::Duration;

use bytes::BytesMut;
use oncue_amqp::codec::methods::{BasicPublish, ConnectionClose};
use oncue_amqp::codec::{self, Method};

use super::raw::{Hello, PERSISTENT, Raw, content_frames, frame, publish_frame};
use super::start;
use crate::host::Dirs;
use crate::wait::{holds_within, until};

#[test]
fn the_amqp_listener_is_off_by_default_and_needs_tokens_for_other_machines() {
    let home = Dirs::new();
    let open = home.try_start(&["--amqp-listen", "0.0.0.0:0"], &[]);
    let complaint = open.err().unwrap();
    assert!(complaint.contains("refusing to listen"), "{complaint}");
    assert!(
        !home
            .start_with(&["--volatile"], &[])
            .out()
            .contains("amqp:")
    );
}

#[test]
fn a_connection_over_the_limit_is_refused_with_the_reason() {
    let home = Dirs::new();
    let (host, address) = start(&home, &["--volatile", "--amqp-max-connections", "2"]);
    let open = [(); 2].map(|()| Hello::guest().send_to(&address).unwrap());
    let (code, text) = Hello::guest().refusal(&address);
    assert!(
        code == 530 && text.contains("amqp-max-connections"),
        "{text}"
    );
    until("the alarm", || {
        Hello::guest().refusal(&address);
        holds_within(Duration::from_secs(1), || {
            host.log().contains("clients-refused")
        })
    });
    let alarms = host.get("/v1/alarms").expect(200).json().to_string();
    assert!(alarms.contains("amqp-max-connections"), "{alarms}");
    drop(open);
    until("a free connection", || {
        Hello::guest().send_to(&address).is_ok()
    });
}

#[test]
fn an_oversized_message_is_reported_to_a_client_that_closes_at_once() {
    let home = Dirs::new();
    let (_host, address) = start(&home, &["--volatile", "--body-limit", "256 KiB"]);
    let mut client = Hello::guest().send_to(&address).unwrap();
    // The body is left out, so that the host reads the close before the channel has ended.
    let mut header = BytesMut::new();
    codec::write_header(&mut header, 1, 1 << 20, PERSISTENT);
    let close = frame(0, ConnectionClose::default());
    client.write(&[publish_frame(1, "q"), header.to_vec(), close].concat());
    assert_eq!(client.close_code(), 406);
}

/// Starts a message of 256 KiB on a new channel, and never sends its body.
fn leave_unfinished(client: &mut Raw, channel: u16) {
    let opened = client.call(channel, Method::ChannelOpen);
    assert_eq!(opened, Ok(Method::ChannelOpenOk));
    let mut header = BytesMut::new();
    codec::write_header(&mut header, channel, 256 << 10, PERSISTENT);
    client.write(&[publish_frame(channel, "q"), header.to_vec()].concat());
}

#[test]
fn unfinished_messages_are_bounded_and_leave_room_for_small_ones() {
    let home = Dirs::new();
    let (_host, address) = start(&home, &["--volatile", "--body-limit", "256 KiB"]);
    let connect = || Hello::guest().send_to(&address).unwrap();
    let mut greedy = connect();
    (2..=6).for_each(|channel| leave_unfinished(&mut greedy, channel));
    assert_eq!(greedy.close_code(), 506);

    // These take the whole pool, which is sixteen times the body limit.
    let mut hoarders: Vec<_> = (0..16).map(|_| connect()).collect();
    for hoarder in &mut hoarders {
        leave_unfinished(hoarder, 2);
        hoarder.declare("q");
    }
    let (mut large, mut small) = (connect(), connect());
    large.publish("q", &[7; 48 << 10]);
    small.publish("q", b"small");
    assert_eq!(small.declare("q"), 1);
    drop(hoarders);
    assert_eq!(large.declare("q"), 2);
}

#[test]
fn a_client_that_never_reads_is_no_longer_read_and_holds_up_no_other() {
    let home = Dirs::new();
    let (host, address) = start(&home, &["--volatile"]);
    let connect = || Hello::guest().send_to(&address).unwrap();
    let (mut deaf, mut other) = (connect(), connect());
    let before = host.resident();

    // Each of these messages is unroutable, so the host returns it.
    let publish = BasicPublish {
        routing_key: "nowhere".into(),
        mandatory: true,
        ..BasicPublish::default()
    };
    let message = [frame(1, publish), content_frames(1, &vec![0; 1 << 20])].concat();
    let patience = Some(Duration::from_secs(1));
    deaf.stream.set_write_timeout(patience).unwrap();
    let stalled = (0..200).find_map(|_| deaf.stream.write_all(&message).err());
    assert_eq!(stalled.expect("a stall").kind(), ErrorKind::WouldBlock);
    assert!(host.resident().saturating_sub(before) < 100 << 20);

    other.declare("other");
    other.publish("other", b"still served");
    assert_eq!(other.declare("other"), 1);
}
