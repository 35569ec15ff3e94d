//! Relays a client's connection from a follower to the host that owns the store.
//!
//! The owner runs the whole protocol, including the login. The follower passes only complete
//! frames, so that it can add a `connection.close` when the owner is lost or the follower stops. It
//! also checks the client's heartbeats, because the owner cannot tell a silent client from a hung
//! follower.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use bytes::BytesMut;
use oncue_net::listener::Activity;
use oncue_net::tunnel::Tunnel;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep, timeout, timeout_at};

use crate::codec::methods::ConnectionClose;
use crate::codec::{Frame, FrameKind, Method};
use crate::connection::{HANDSHAKE_TIME, Liveness, Suspension, Verdict};
use crate::drain::Drain;
use crate::protocol::{
    CLIENT_LOST, FOLLOWER_STOPPING, FRAME_MAX, HANDSHAKE_FRAME_MAX, close_frame, connection_frame,
};
use crate::server::Server;
use crate::socket::{Socket, connection_method};
use crate::{Exception, ReplyCode};

/// The largest frame, in bytes, that this proxy accepts from the upstream host.
///
/// The limit exceeds the negotiated frame size, because AMQP cannot split a message's properties
/// across frames.
const OWNER_FRAME_MAX: u32 = 16 << 20;

/// How long to wait for the owning host's remaining frames when closing a connection that is
/// relayed to it.
const DRAIN_TIME: Duration = Duration::from_secs(1);

/// The limit on how many remaining bytes are forwarded from the upstream host to the client when a
/// proxied connection closes.
const DRAIN_BYTES: usize = 64 << 20;

/// The total time allowed for writing the remaining frames to the client when a relayed connection
/// closes.
const FLUSH_TIME: Duration = Duration::from_secs(10);

/// The timeout for each write to the client while a proxied connection is closing. If no data can
/// be written for this long, the proxy gives up on the client.
const STALL_TIME: Duration = Duration::from_secs(1);

/// The class and method ids at the start of a `basic.consume` frame's payload.
const BASIC_CONSUME: [u8; 4] = [0, 60, 0, 20];

/// The class and method ids at the start of a `basic.deliver` frame's payload.
const BASIC_DELIVER: [u8; 4] = [0, 60, 0, 60];

/// The state of a relayed AMQP connection, as inferred from the frames that pass through. Each
/// direction has its own `Seen`.
#[derive(Default)]
struct Seen {
    open_ok: bool,
    /// The heartbeat timeout that the client chose in `connection.tune-ok`, in seconds. It is reset
    /// to `None` once the heartbeat timers have been started.
    heartbeat: Option<u16>,
    /// Whether the relay has forwarded a `connection.close` or `connection.close-ok`.
    close: bool,
    /// Whether a malformed frame was seen. If so, this host forwards all further bytes without
    /// parsing them, and the host that owns the queues reports the error.
    malformed: bool,
    consumers: Consumers,
}

/// The frames about consumers that the relay has forwarded in one direction.
#[derive(Default)]
struct Consumers {
    /// Whether the client has started a `no-ack` consumer.
    no_ack: bool,
    /// Whether the owner has delivered a message to any consumer.
    delivered: bool,
}

enum Ending {
    ClientLost,
    /// The client disconnected, probably because this host was late forwarding heartbeats to it.
    /// This can happen if the host process is suspended.
    Suspended,
    OwnerLost,
    Stopping,
}

/// Forwards frames between an AMQP client and the host that owns the store, until either ends the
/// connection. The client's protocol header must already have been read.
pub(crate) async fn run(
    server: &Server,
    mut client: Socket,
    address: SocketAddr,
    tunnel: Tunnel,
    activity: &Activity,
) {
    let (mut owner, mut lost) = (Socket::new(tunnel.stream), tunnel.lost);
    let (mut from_client, mut from_owner) = (Seen::default(), Seen::default());
    let mut stopping = Box::pin(server.stopping());
    let mut late = pin!(sleep(HANDSHAKE_TIME * 2));
    let (mut working, (mut liveness, mut suspension, mut ticks)) = (None, watch(0));
    let ending = loop {
        client.send(from_owner.take_frames(&mut owner.input, OWNER_FRAME_MAX));
        let mut frame_max = HANDSHAKE_FRAME_MAX;
        if from_owner.open_ok {
            frame_max = FRAME_MAX;
            // Until it has logged in, the client may be evicted to make room for another.
            working.get_or_insert_with(|| activity.work());
        }
        owner.send(from_client.take_frames(&mut client.input, frame_max));
        if let Some(heartbeat) = from_client.heartbeat.take() {
            (liveness, suspension, ticks) = watch(heartbeat);
        }
        let (client_has_room, owner_has_room) = (client.is_flushed(), owner.is_flushed());
        tokio::select! {
            moved = client.transfer(owner_has_room) => match moved {
                Ok(moved) if moved.read > 0 => liveness.heard(),
                Ok(_) => {}
                Err(_) if suspension.is_recent(Instant::now()) => break Ending::Suspended,
                Err(_) => break Ending::ClientLost,
            },
            moved = owner.transfer(client_has_room) => {
                if moved.is_err() {
                    break Ending::OwnerLost;
                }
            }
            _ = ticks.tick() => {
                suspension.tick(Instant::now());
                // Heartbeats are not read while the owner applies back pressure.
                if !owner_has_room || !from_owner.open_ok {
                    liveness.heard();
                }
                liveness.finished_message();
                if liveness.tick() == Verdict::Silent {
                    server.report(address, "closed", &"the client missed two heartbeats");
                    break Ending::ClientLost;
                }
                client.shrink();
                owner.shrink();
            }
            () = &mut lost => break Ending::OwnerLost,
            () = &mut late, if !from_owner.open_ok => break Ending::OwnerLost,
            () = &mut stopping => break Ending::Stopping,
        }
    };
    // The server would count this future as another open connection.
    drop(stopping);
    let has_no_ack = from_client.consumers.no_ack && from_owner.consumers.delivered;
    let guard = (has_no_ack && !from_client.close).then(|| server.drain(address));
    finish(ending, (client, from_client), (owner, from_owner), guard).await;
}

/// Creates the heartbeat monitors for a timeout of `heartbeat` seconds. [`Liveness`] detects an
/// unresponsive client, [`Suspension`] detects that this host was paused, and the timer drives
/// both.
fn watch(heartbeat: u16) -> (Liveness, Suspension, Interval) {
    let liveness = Liveness::new(heartbeat);
    let period = liveness.period();
    let mut ticks = interval_at(Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    (liveness, Suspension::new(heartbeat, Instant::now()), ticks)
}

/// Closes a relayed connection. Sends the reason to the client and to the host that owns the store,
/// if they are still connected. `guard` is set if the client may have unread `no-ack` deliveries.
async fn finish(
    ending: Ending,
    (mut client, from_client): (Socket, Seen),
    (mut owner, from_owner): (Socket, Seen),
    guard: Option<Drain>,
) {
    let close = |detail| close_frame(&Exception::new(ReplyCode::ConnectionForced, detail));
    let warn = |reason: &str| {
        if let Some(guard) = &guard {
            guard.warn(reason);
        }
    };
    match ending {
        Ending::ClientLost => {
            warn("the connection was lost");
            if !from_client.close && !from_client.malformed {
                owner.send(report_frame(CLIENT_LOST, "the client disconnected"));
            }
            owner.hang_up().await;
        }
        // Without a report, the owner blames this follower instead of the client.
        Ending::Suspended => {
            warn("the connection was lost");
            owner.hang_up().await;
        }
        Ending::OwnerLost | Ending::Stopping if from_owner.close => match guard {
            Some(guard) => guard.close(client).await,
            None => client.hang_up().await,
        },
        Ending::OwnerLost => {
            owner.discard_output();
            if !drain(&mut owner, &from_owner, &mut client).await {
                warn("the connection to the host that owns the store was lost");
            }
            drop(owner);
            client.send(close(
                "the host that owns the store has changed or is unreachable; connect again",
            ));
            flush_and_close(client, guard).await;
        }
        Ending::Stopping => {
            // An orderly close keeps the owner from blaming the client's unacknowledged messages.
            owner.send(report_frame(FOLLOWER_STOPPING, "the follower is stopping"));
            if !drain(&mut owner, &from_owner, &mut client).await {
                warn("the last frames from the host that owns the store did not arrive in time");
            }
            client.send(close("the host is stopping; connect again"));
            tokio::join!(owner.close(), flush_and_close(client, guard));
        }
    }
}

/// Forwards the last frames from the upstream host (`owner`) to the client before a proxied
/// connection closes. `from_owner` is the protocol state of the upstream side.
///
/// Stops at `connection.close` or `connection.close-ok`, and leaves that frame in `owner.input`.
/// Returns whether that frame arrived, which means that no delivery was left behind.
async fn drain(owner: &mut Socket, from_owner: &Seen, client: &mut Socket) -> bool {
    // Dropping the frames could lose messages, because `no-ack` deliveries have already been
    // removed from their queues.
    // The frames are buffered without back pressure, because the upstream host would not wait for a
    // slow client.
    if !from_owner.open_ok || from_owner.malformed {
        return false;
    }
    let (deadline, mut total) = (Instant::now() + DRAIN_TIME, 0);
    while total < DRAIN_BYTES {
        match Frame::parse(&owner.input, OWNER_FRAME_MAX) {
            Ok(Some(frame)) => {
                if matches!(
                    connection_method(&frame),
                    Some(Method::ConnectionClose(_) | Method::ConnectionCloseOk)
                ) {
                    return true;
                }
                let size = frame.size();
                client.send(owner.input.split_to(size));
                total += size;
            }
            Ok(None) => {
                let Ok(Ok(_)) = timeout_at(deadline, owner.transfer(true)).await else {
                    return false;
                };
            }
            Err(_) => return false,
        }
    }
    false
}

/// Writes the remaining output to the client of a relayed connection, and closes the socket.
///
/// The timeout is longer than for a direct connection, because the client must also receive the
/// data that was buffered between the two hosts.
async fn flush_and_close(mut client: Socket, guard: Option<Drain>) {
    let deadline = Instant::now() + FLUSH_TIME;
    while !client.is_flushed() && Instant::now() < deadline {
        let Ok(Ok(_)) = timeout(STALL_TIME, client.transfer(false)).await else {
            break;
        };
    }
    match guard {
        Some(guard) => guard.close(client).await,
        None => client.close().await,
    }
}

/// Builds the `connection.close` frame that this host sends upstream when it stops proxying a
/// client.
fn report_frame(reply_code: u16, reason: &'static str) -> BytesMut {
    // The frame lets the upstream host tell a failed client from a failed proxy. After a proxy
    // failure, unacknowledged messages are requeued without counting a failed delivery attempt.
    connection_frame(&Method::ConnectionClose(ConnectionClose {
        reply_code,
        reply_text: reason.into(),
        class_id: 0,
        method_id: 0,
    }))
}

impl Consumers {
    fn note(&mut self, frame: &Frame<'_>) {
        if frame.kind != FrameKind::Method {
            return;
        }
        self.delivered |= frame.payload.starts_with(&BASIC_DELIVER);
        if frame.payload.starts_with(&BASIC_CONSUME) {
            let method = Method::decode(frame.payload);
            self.no_ack |= matches!(method, Ok(Method::BasicConsume(it)) if it.no_ack);
        }
    }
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
                        Some(Method::ConnectionTuneOk(tune)) => {
                            self.heartbeat = Some(tune.heartbeat);
                        }
                        Some(Method::ConnectionClose(_) | Method::ConnectionCloseOk) => {
                            self.close = true;
                        }
                        _ => self.consumers.note(&frame),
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncWriteExt as _, duplex};
    use tokio::sync::watch;

    use super::{Drain, Duration, Ending, FRAME_MAX, Frame, Method, Seen, Socket};
    use super::{connection_frame, connection_method, finish, report_frame};
    use crate::drain::LossWarnings;

    #[test]
    fn the_relay_notices_a_no_ack_consumer() {
        for (flags, no_ack) in [(0, false), (2, true)] {
            let header = [1_u8, 0, 1, 0, 0, 0, 13];
            let consume = [0, 60, 0, 20, 0, 0, 0, 0, flags, 0, 0, 0, 0, 0xCE];
            let frame = [header.as_slice(), consume.as_slice()].concat();
            let mut seen = Seen::default();
            seen.take_frames(&mut frame.as_slice().into(), FRAME_MAX);
            assert_eq!(seen.consumers.no_ack, no_ack);
        }
    }

    #[tokio::test]
    async fn a_broken_relay_warns_of_lost_deliveries() {
        for (ending, is_owner_closing, is_warned) in [
            (Ending::ClientLost, false, true),
            (Ending::Suspended, false, true),
            (Ending::OwnerLost, false, true),
            (Ending::OwnerLost, true, false),
        ] {
            let ((to_client, mut client), (to_owner, mut owner)) = (duplex(4_096), duplex(4_096));
            let close_ok = connection_frame(&Method::ConnectionCloseOk);
            client.write_all(&close_ok).await.expect("a write");
            if is_owner_closing {
                let close = report_frame(320, "stopping");
                owner.write_all(&close).await.expect("a write");
            }
            drop(owner);
            let from_owner = Seen {
                open_ok: true,
                ..Seen::default()
            };
            let (drains, warnings) = (watch::Sender::new(()), Arc::<LossWarnings>::default());
            let address = ([127, 0, 0, 1], 1).into();
            let guard = Drain::new(&drains, Arc::clone(&warnings), address, Duration::ZERO);
            let to_client = (Socket::new(Box::new(to_client)), Seen::default());
            let to_owner = (Socket::new(Box::new(to_owner)), from_owner);
            finish(ending, to_client, to_owner, Some(guard)).await;
            assert_eq!(warnings.throttle.is_due(), !is_warned);
        }
    }

    #[tokio::test]
    async fn frames_in_the_tunnel_reach_the_client_before_the_close() {
        let bodies = [3_u8, 0, 1, 0, 0, 0, 1, 42, 0xCE].repeat(100);
        let close_ok = connection_frame(&Method::ConnectionCloseOk);
        for (ending, last) in [
            (Ending::Stopping, close_ok.to_vec()),
            (Ending::OwnerLost, report_frame(320, "stopping").to_vec()),
            (Ending::OwnerLost, bodies[..5].to_vec()),
        ] {
            let ((to_client, client), (to_owner, mut owner)) = (duplex(64), duplex(4_096));
            owner.write_all(&bodies).await.expect("a write");
            owner.write_all(&last).await.expect("a write");
            owner.shutdown().await.expect("a shutdown");
            let from_owner = Seen {
                open_ok: true,
                ..Seen::default()
            };
            let relay = tokio::spawn(finish(
                ending,
                (Socket::new(Box::new(to_client)), Seen::default()),
                (Socket::new(Box::new(to_owner)), from_owner),
                None,
            ));
            let mut client = Socket::new(Box::new(client));
            client.send(close_ok.clone());
            while client.transfer(true).await.is_ok() {}
            relay.await.expect("the relay ends");

            let rest = client
                .input
                .strip_prefix(bodies.as_slice())
                .expect("the bodies come first");
            let frame = Frame::parse(rest, FRAME_MAX)
                .expect("a valid frame")
                .expect("a whole frame");
            assert_eq!(frame.size(), rest.len());
            let method = connection_method(&frame);
            assert!(matches!(method, Some(Method::ConnectionClose(it)) if it.reply_code == 320));
        }
    }
}
