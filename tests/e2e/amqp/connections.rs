//! Opening and closing connections and channels: login, TLS, heartbeats and malformed frames.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use oncue_amqp::codec::methods::{
    BasicGet, BasicPublish, ChannelClose, ConnectionClose, ConnectionTuneOk, ConnectionUpdateSecret,
};
use oncue_amqp::codec::{LongStr, Method, PROTOCOL_HEADER};
use oncue_core::amqp::FieldTable;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{self, ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::raw::{Hello, content_frames, dial, frame, publish_frame};
use super::start;
use crate::auth::{certificate, run, token};
use crate::host::Dirs;

fn raw_frame(kind: u8, channel: u8, payload: &[u8]) -> Vec<u8> {
    let size = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&[kind, 0, channel][..], &size, payload, &[0xCE]].concat()
}

fn header(class: u8, body_size: u8) -> Vec<u8> {
    raw_frame(
        2,
        1,
        &[0, class, 0, 0, 0, 0, 0, 0, 0, 0, 0, body_size, 0, 0],
    )
}

fn update_secret(secret: &str) -> ConnectionUpdateSecret {
    ConnectionUpdateSecret {
        new_secret: LongStr(secret.to_owned().into()),
        reason: "renewal".into(),
    }
}

#[test]
fn each_bad_frame_closes_its_connection_with_the_right_code() {
    let home = Dirs::new();
    let (_host, address) = start(&home, &["--volatile"]);
    let mut bystander = Hello::guest().send_to(&address).unwrap();
    let after_publish = |frames: &[Vec<u8>]| [publish_frame(1, "q"), frames.concat()].concat();
    let cases = [
        (501, vec![1, 0, 1, 0, 0, 0, 0, 0]),
        (501, raw_frame(9, 1, &[])),
        (501, vec![3, 0, 1, 0xFF, 0xFF, 0xFF, 0xFF]),
        (501, raw_frame(1, 1, &[0, 50, 0, 10, 0])),
        (501, raw_frame(1, 1, &[0, 60, 0, 30, 1, 0xFF, 0])),
        (501, raw_frame(1, 1, &[0, 90, 0, 10, 7])),
        (501, after_publish(&[header(60, 1), raw_frame(3, 1, b"ab")])),
        (503, frame(1, ConnectionClose::default())),
        (504, frame(1, Method::ChannelOpen)),
        (504, frame(2, Method::TxSelect)),
        (504, frame(0, Method::TxSelect)),
        (505, raw_frame(8, 1, &[])),
        (505, raw_frame(3, 0, b"a")),
        (505, header(60, 1)),
        (505, after_publish(&[header(50, 1)])),
        (505, after_publish(&[raw_frame(3, 1, b"a")])),
        (505, after_publish(&[header(60, 1), header(60, 1)])),
        (505, after_publish(&[frame(1, Method::TxSelect)])),
        (530, frame(9, Method::ChannelOpen)),
        (540, raw_frame(1, 1, &[0, 77, 0, 1])),
    ];
    for (code, bytes) in cases {
        let mut client = Hello::guest().send_to(&address).unwrap();
        client.write(&bytes);
        assert_eq!(client.close_code(), code, "{bytes:?}");
    }
    assert_eq!(bystander.declare("q"), 0);

    let mut other = dial(&address);
    other.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    let mut answer = Vec::new();
    other.read_to_end(&mut answer).unwrap();
    assert_eq!(answer, PROTOCOL_HEADER);
}

#[test]
fn a_host_without_tokens_admits_only_guest_and_closes_with_320_when_it_stops() {
    let home = Dirs::new();
    let (host, address) = start(&home, &["--volatile", "--amqp-virtual-host", "shop"]);
    let hello = |change: &dyn Fn(&mut Hello)| {
        let mut hello = Hello::guest();
        hello.virtual_host = "shop";
        change(&mut hello);
        hello
    };
    let code = |change: &dyn Fn(&mut Hello)| hello(change).refusal(&address).0;
    assert_eq!(code(&|it| it.response = b"\0guest\0other".to_vec()), 403);
    assert_eq!(code(&|it| it.response = b"guest".to_vec()), 502);
    assert_eq!(code(&|it| it.mechanism = "EXTERNAL"), 503);
    assert_eq!(code(&|it| it.tune.frame_max = 100), 530);
    assert_eq!(code(&|it| it.tune.channel_max = 3_000), 530);
    let (code, text) = Hello::guest().refusal(&address);
    assert!(code == 530 && text.contains("'shop'"), "{text}");

    let amqplain = hello(&|it| {
        let table = FieldTable::from_iter([("LOGIN", "guest"), ("PASSWORD", "guest")]);
        (it.mechanism, it.response) = ("AMQPLAIN", table.encode());
        it.tune = ConnectionTuneOk::default();
    });
    let mut client = amqplain.send_to(&address).unwrap();
    let renewed = client.call(0, update_secret("anything"));
    assert_eq!(renewed, Ok(Method::ConnectionUpdateSecretOk));
    let closed = client.call(0, ConnectionClose::default());
    assert_eq!(closed, Ok(Method::ConnectionCloseOk));

    let mut silent = hello(&|it| it.tune.heartbeat = 1)
        .send_to(&address)
        .unwrap();
    let mut patient = hello(&|_| {}).send_to(&address).unwrap();
    assert_eq!(silent.read_frame(), None);
    assert!(silent.heartbeats > 0);
    host.signal("TERM");
    assert_eq!(patient.close_code(), 320);
    assert_eq!(patient.heartbeats, 0);
}

#[test]
fn channels_interleave_messages_and_survive_each_others_errors() {
    let home = Dirs::new();
    let (_host, address) = start(&home, &["--volatile", "--body-limit", "64 KiB"]);
    let mut client = Hello::guest().send_to(&address).unwrap();
    client.declare("q");
    assert_eq!(
        client.call(2, Method::ChannelOpen),
        Ok(Method::ChannelOpenOk)
    );
    let large: Vec<u8> = (0..65_536_u32).map(|it| (it % 251) as u8).collect();
    let content = content_frames(1, &large);
    let (first, rest) = content.split_at(23 + 4_096);
    client.write(&[&publish_frame(1, "q"), first].concat());

    // The client closes the channel before it has seen the host's own close.
    let too_large = content_frames(2, &vec![0; 65_537]);
    let close = frame(2, ChannelClose::default());
    client.write(&[publish_frame(2, "q"), too_large, close].concat());
    match client.method() {
        Ok(Method::ChannelClose(close)) => assert_eq!(close.reply_code, 406),
        other => panic!("expected channel.close, got {other:?}"),
    }
    assert_eq!(client.method(), Ok(Method::ChannelCloseOk));
    client.send(2, Method::ChannelCloseOk);
    assert_eq!(
        client.call(2, Method::ChannelOpen),
        Ok(Method::ChannelOpenOk)
    );

    client.write(rest);
    let get = BasicGet {
        queue: "q".into(),
        no_ack: true,
    };
    assert!(matches!(client.call(1, get), Ok(Method::BasicGetOk(_))));
    assert!(client.body() == large);
    assert_eq!(client.declare("q"), 0);

    // A refused message is reported even if the client closes its connection at once.
    let lost = BasicPublish {
        exchange: "missing".into(),
        ..BasicPublish::default()
    };
    let close = frame(0, ConnectionClose::default());
    client.write(&[frame(1, lost), content_frames(1, b"lost"), close].concat());
    assert_eq!(client.close_code(), 404);
}

#[test]
fn a_token_is_the_password_over_tls_and_revoking_it_closes_its_connections() {
    let home = Dirs::new();
    let [own, other] = ["own", "other"].map(|name| token(&home, &[name, "--role", "admin"]));
    let (chain, key, pem) = certificate(home.path(), "host");
    let (chain, key) = (chain.to_str().unwrap(), key.to_str().unwrap());
    let (host, address) = start(&home, &["--tls-cert", chain, "--tls-key", key]);
    assert!(host.out().contains("amqps://"));
    let mut roots = RootCertStore::empty();
    let authority = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    roots.add(authority).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let config = Arc::new(config);
    let log_in = |password: &str| {
        let tls = ClientConnection::new(Arc::clone(&config), "localhost".try_into().unwrap());
        Hello::with_password(password).send_on(StreamOwned::new(tls.unwrap(), dial(&address)))
    };
    assert_eq!(log_in("guest").err().unwrap().0, 403);
    let changed = log_in(&own).unwrap().call(0, update_secret(&other));
    assert_eq!(changed.unwrap_err().0, 530);

    let (mut revoked, mut kept) = (log_in(&own).unwrap(), log_in(&other).unwrap());
    let renewed = revoked.call(0, update_secret(&own));
    assert_eq!(renewed, Ok(Method::ConnectionUpdateSecretOk));
    let data = home.data().display().to_string();
    let (code, _, error) = run(&home, &["token", "revoke", "own", "--data-dir", &data], &[]);
    assert_eq!(code, 0, "{error}");
    assert_eq!(revoked.close_code(), 320);
    assert_eq!(log_in(&own).err().unwrap().0, 403);
    assert_eq!(kept.declare("q"), 0);
    assert!(!host.log().contains(&own));
}
