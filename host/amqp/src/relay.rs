//! Relays a client's connection from a follower to the host that owns the store.
//!
//! The owner runs the whole protocol, including the login. The follower passes only complete
//! frames, so that it can add a `connection.close` when the owner is lost or the follower stops.

use std::pin::pin;
use std::time::Duration;

use bytes::BytesMut;
use oncue_net::listener::Activity;
use oncue_net::tunnel::Tunnel;
use tokio::time::{interval, sleep};

use crate::codec::methods::ConnectionClose;
use crate::codec::{Frame, Method};
use crate::connection::HANDSHAKE_TIME;
use crate::protocol::{CLIENT_LOST, FRAME_MAX, HANDSHAKE_FRAME_MAX, close_frame, connection_frame};
use crate::server::Server;
use crate::socket::{Socket, connection_method};
use crate::{Exception, ReplyCode};

/// The owner's frames can exceed the negotiated size, because a content header cannot be split.
const OWNER_FRAME_MAX: u32 = 16 << 20;

/// How often the buffers of an idle connection are released.
const SHRINK_INTERVAL: Duration = Duration::from_secs(30);

/// What the frames in one direction have shown so far.
#[derive(Default)]
struct Seen {
    open_ok: bool,
    /// Whether `connection.close` or `connection.close-ok` has passed.
    close: bool,
    /// Whether a frame was malformed. The bytes then pass unparsed, and the owner reports the
    /// error.
    malformed: bool,
}

enum Ending {
    ClientLost,
    OwnerLost,
    Stopping,
}

/// Relays a client whose protocol header has been read, until either side ends the connection.
pub(crate) async fn run(server: &Server, mut client: Socket, tunnel: Tunnel, activity: &Activity) {
    let (mut owner, mut lost) = (Socket::new(tunnel.stream), tunnel.lost);
    let (mut from_client, mut from_owner) = (Seen::default(), Seen::default());
    let (mut stopping, mut late) = (pin!(server.stopping()), pin!(sleep(HANDSHAKE_TIME * 2)));
    let (mut working, mut ticks) = (None, interval(SHRINK_INTERVAL));
    let ending = loop {
        client.send(from_owner.take_frames(&mut owner.input, OWNER_FRAME_MAX));
        let mut frame_max = HANDSHAKE_FRAME_MAX;
        if from_owner.open_ok {
            frame_max = FRAME_MAX;
            // Until it has logged in, the client may be evicted to make room for another.
            working.get_or_insert_with(|| activity.work());
        }
        owner.send(from_client.take_frames(&mut client.input, frame_max));
        let (client_has_room, owner_has_room) = (client.is_flushed(), owner.is_flushed());
        tokio::select! {
            moved = client.transfer(owner_has_room) => {
                if moved.is_err() {
                    break Ending::ClientLost;
                }
            }
            moved = owner.transfer(client_has_room) => {
                if moved.is_err() {
                    break Ending::OwnerLost;
                }
            }
            _ = ticks.tick() => {
                client.shrink();
                owner.shrink();
            }
            () = &mut lost => break Ending::OwnerLost,
            () = &mut late, if !from_owner.open_ok => break Ending::OwnerLost,
            () = &mut stopping => break Ending::Stopping,
        }
    };
    let close = |detail| close_frame(&Exception::new(ReplyCode::ConnectionForced, detail));
    match ending {
        Ending::ClientLost => {
            if !from_client.close && !from_client.malformed {
                owner.send(client_lost_frame());
            }
            owner.hang_up().await;
        }
        Ending::OwnerLost | Ending::Stopping if from_owner.close => client.hang_up().await,
        Ending::OwnerLost => {
            drop(owner);
            client.send(close(
                "the host that owns the store has changed or is unreachable; connect again",
            ));
            client.close().await;
        }
        Ending::Stopping => {
            // An orderly close keeps the owner from blaming the client's unacknowledged messages.
            let frame = close("the host is stopping; connect again").freeze();
            owner.send(frame.clone());
            client.send(frame);
            tokio::join!(owner.close(), client.close());
        }
    }
}

/// Returns the frame that reports a disconnected client. If a tunnel ends without this frame, the
/// owner assumes that the follower failed, and counts nothing against the client's messages.
fn client_lost_frame() -> BytesMut {
    connection_frame(&Method::ConnectionClose(ConnectionClose {
        reply_code: CLIENT_LOST,
        reply_text: "the client disconnected".into(),
        class_id: 0,
        method_id: 0,
    }))
}

impl Seen {
    /// Removes the complete frames from `input` and returns them.
    fn take_frames(&mut self, input: &mut BytesMut, frame_max: u32) -> BytesMut {
        let mut length = 0;
        while !self.malformed {
            match Frame::parse(&input[length..], frame_max) {
                Ok(Some(frame)) => {
                    match connection_method(&frame) {
                        Some(Method::ConnectionOpenOk) => self.open_ok = true,
                        Some(Method::ConnectionClose(_) | Method::ConnectionCloseOk) => {
                            self.close = true;
                        }
                        _ => {}
                    }
                    length += frame.size();
                }
                Ok(None) => return input.split_to(length),
                Err(_) => self.malformed = true,
            }
        }
        input.split()
    }
}
