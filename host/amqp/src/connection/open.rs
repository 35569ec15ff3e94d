//! The loop of an open connection.
//!
//! Back pressure is the absence of reading. While a limit is reached, frames stay in the socket and
//! TCP slows the client down.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use oncue_service::{ClientInfo, Disconnect, Login, Registration};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use super::channels::Channels;
use super::closing::Ending;
use super::input_delay::InputDelay;
use super::liveness::{CONTENT_TIME, Liveness, Verdict};
use super::memory::{ALLOWANCE, Memory, Shortage};
use super::suspension::Suspension;
use crate::codec::methods::ConnectionUpdateSecret;
use crate::codec::{self, Frame, FrameKind, LongStr, Method};
use crate::link::{Blocked, Client, End, Event, Output, Publish};
use crate::protocol::{Machine, Negotiated, Step};
use crate::server::Server;
use crate::socket::{Moved, Socket};
use crate::{Exception, ReplyCode};

/// The interval between retries while a connection is paused by the rate limit or by a lack of
/// memory.
const RETRY: Duration = Duration::from_millis(10);

/// How long a connection waits for free memory before it sends `connection.blocked` to the client.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);

/// How often a client's queues are marked as in use while the server is blocking that client.
/// Otherwise queues declared with `x-expires` could be deleted as idle.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);

/// How long each renewal marks a client's queues as in use, in milliseconds.
///
/// While the server blocks a client, it renews the client's queues every [`RENEWAL_INTERVAL`] so
/// that `x-expires` does not delete them. This value is several intervals long, to allow for late
/// renewals.
const RENEWAL_MILLIS: u64 = 1_000;

/// After reading at least this many bytes at once, the connection yields, so that its channels'
/// tasks can run before the next read.
const LARGE_READ: usize = 32 << 10;

/// The longest time that a connection processes input without rechecking its access token. It must
/// be under one second, because `oncue token revoke` waits only that long for a revocation to take
/// effect.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Why the connection is not reading.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pause {
    Memory(Shortage),
    RateLimit,
    /// Too many replies are waiting in the output buffer, because the client is not reading them.
    UnreadReplies,
}

pub(super) struct Connection<'a> {
    pub(super) server: &'a Server,
    pub(super) address: SocketAddr,
    pub(super) socket: Socket,
    pub(super) output: Arc<Output>,
    pub(super) client: Arc<Client>,
    pub(super) channels: Channels,
    pub(super) registration: Registration,
    pub(super) memory: Memory,
    /// Resolves when the host must close the connection.
    pub(super) disconnected: Pin<Box<dyn Future<Output = Disconnect> + Send>>,
    pub(super) machine: Machine,
    /// The reply frames from the protocol state machine that have not been moved to `output` yet.
    replies: BytesMut,
    frame_max: u32,
    liveness: Liveness,
    suspension: Suspension,
    input_delay: InputDelay,
    /// Set while the connection is waiting for free memory.
    ///
    /// The first element is the time at which the wait began. The second is `None` until
    /// `connection.blocked` has been sent to the client.
    starved: Option<(Instant, Option<Blocked>)>,
    /// When the client's queues were last marked as in use. This is done while the client is
    /// blocked, so that `x-expires` does not delete them as idle.
    renewed: Option<Instant>,
}

impl<'a> Connection<'a> {
    pub(super) fn new(
        server: &'a Server,
        socket: Socket,
        login: Login,
        negotiated: Negotiated,
        address: SocketAddr,
    ) -> Self {
        let (properties, frame_max) = (negotiated.client, negotiated.frame_max);
        let registration = login.register(ClientInfo {
            name: properties.name,
            library: properties.library,
            heartbeat: negotiated.heartbeat,
        });
        let client = Arc::new(Client {
            id: registration.id(),
            session: login.session,
            user: login.user,
            virtual_host: server.virtual_host().to_owned(),
            accepts_cancel: properties.accepts_cancel,
            has_no_ack_deliveries: AtomicBool::new(false),
            is_gone: watch::Sender::new(false),
            end: RwLock::new(None),
        });
        tracing::debug!(%address, id = client.id, user = client.user, "AMQP connection opened");
        Self {
            server,
            address,
            socket,
            output: Output::new(frame_max as usize, properties.accepts_blocked),
            channels: Channels::new(&client),
            memory: Memory::new(server.pools().memory.share(client.session.holder())),
            client,
            disconnected: Box::pin(registration.disconnected()),
            registration,
            machine: Machine::new(negotiated.channel_max, server.max_message_size()),
            replies: BytesMut::new(),
            frame_max,
            liveness: Liveness::new(negotiated.heartbeat),
            suspension: Suspension::new(negotiated.heartbeat, Instant::now()),
            input_delay: InputDelay::default(),
            starved: None,
            renewed: None,
        }
    }

    /// Serves the connection until it ends.
    pub(super) async fn run(mut self, is_relayed: bool) {
        if is_relayed {
            self.liveness.wait_for_follower();
        }
        let ending = match self.serve().await {
            Err(Ending::Silent) if is_relayed => Ending::FollowerSilent,
            // A follower that hangs in the middle of a large message looks like this.
            Err(Ending::Forced(error, End::Closed))
                if is_relayed
                    && error.code == ReplyCode::ResourceError
                    && self.liveness.is_quiet() =>
            {
                Ending::Forced(error, End::Interrupted)
            }
            Err(Ending::Lost(error)) if is_relayed => Ending::FollowerLost(error),
            Err(Ending::Lost(_) | Ending::Requested(End::Lost))
                if self.suspension.is_recent(Instant::now()) =>
            {
                Ending::HostSuspended
            }
            // Apart from a memory shortage, only a stalled store blocks a client.
            Err(ending) if self.starved.is_none() && self.output.is_blocked() => {
                ending.during_stall()
            }
            Err(ending) => ending,
        };
        self.starved = None;
        self.close(ending).await;
    }

    async fn serve(&mut self) -> Result<std::convert::Infallible, Ending> {
        let period = self.liveness.period();
        let mut ticks = interval_at(Instant::now() + period, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut stopping = std::pin::pin!(self.server.stopping());
        let mut token_check = Instant::now();
        loop {
            if std::mem::take(&mut self.socket.was_drained) {
                self.input_delay.note_drained();
            }
            let pause = self.process_input()?;
            if let Some(pause) = pause {
                self.input_delay
                    .pause(pause == Pause::RateLimit, Instant::now);
            }
            let shortage = match pause {
                Some(Pause::Memory(shortage)) => Some(shortage),
                _ => None,
            };
            // The threshold is chosen first, so that memory which is freed in between is noticed.
            let threshold = self.memory.threshold(shortage);
            self.memory.release_unused(self.machine.assembling());
            self.note_starvation(shortage == Some(Shortage::Pool));
            self.take_output();
            let is_flushed = self.socket.is_flushed();
            let must_poll = pause == Some(Pause::RateLimit) || self.starved.is_some();
            let is_blocked = self.renew_if_blocked();
            let delay = if must_poll { RETRY } else { RENEWAL_INTERVAL };
            tokio::select! {
                moved = self.socket.transfer(pause.is_none()) => {
                    let moved = moved.map_err(Ending::Lost)?;
                    self.count(moved, pause);
                    // After a stall, input can arrive before the host's periodic token reload.
                    if moved.read > 0 && Instant::now() >= token_check {
                        token_check = Instant::now() + TOKEN_CHECK_INTERVAL;
                        if !self.registration.is_still_authorized() {
                            return Err(Disconnect::Credentials.into());
                        }
                    }
                    if moved.read >= LARGE_READ {
                        tokio::task::yield_now().await;
                    }
                }
                () = self.output.filled(), if is_flushed => self.channels.let_run().await,
                (number, result) = self.channels.ended() => self.channel_ended(number, result)?,
                () = self.memory.below(threshold) => {}
                () = retry_delay(delay), if must_poll || is_blocked => {}
                _ = ticks.tick() => self.tick(pause)?,
                reason = &mut self.disconnected => return Err(reason.into()),
                () = &mut stopping => return Err(Disconnect::HostStopping.into()),
            }
        }
    }

    /// Processes the complete frames in the read buffer. If a limit stops the processing early,
    /// returns the reason for the pause.
    fn process_input(&mut self) -> Result<Option<Pause>, Ending> {
        if self.output.is_backed_up() {
            return Ok(Some(Pause::UnreadReplies));
        }
        loop {
            let parsed = Frame::parse(&self.socket.input, self.frame_max);
            let Some(frame) = parsed.map_err(Exception::from)? else {
                self.input_delay.resume(Instant::now);
                return Ok(None);
            };
            let cost = self.machine.cost(&frame);
            if cost > 0
                && let Err(shortage) = self.memory.reserve(cost, self.machine.assembling())
            {
                return Ok(Some(Pause::Memory(shortage)));
            }
            if frame.kind == FrameKind::Method && !self.registration.is_within_rate() {
                return Ok(Some(Pause::RateLimit));
            }
            self.input_delay.resume(Instant::now);
            let (number, size) = (frame.channel, frame.size());
            let step = self.machine.receive(frame, &mut self.replies);
            self.socket.input.advance(size);
            self.perform(step?, number, size)?;
            self.send_replies();
        }
    }

    fn perform(&mut self, step: Step, number: u16, frame_size: usize) -> Result<(), Ending> {
        match step {
            Step::Continue => {}
            Step::Publish(message) => {
                self.liveness.finished_message();
                let size = message.properties.len() + message.body.len();
                let publish = Publish {
                    held: self.memory.hold(size),
                    method: message.method,
                    properties: message.properties,
                    body: message.body,
                    wait: self.input_delay.wait(Instant::now),
                };
                self.channels.send(number, Event::Publish(publish), None);
            }
            Step::Method(method) => {
                let held = Some(self.memory.hold(frame_size));
                self.channels.send(number, Event::Method(method), held);
            }
            Step::Open => {
                let holder = self.client.session.holder();
                let permit = self.server.pools().channels.take_one(holder);
                let permit = permit.map_err(|error| {
                    let refusal = Exception::new(ReplyCode::NotAllowed, error.message);
                    refusal.during(Method::ChannelOpen.id())
                })?;
                self.channels.open(number, &self.output, permit);
            }
            Step::End => self.channels.send(number, Event::End(End::Closed), None),
            Step::UpdateSecret(token) => self.update_secret(&token)?,
            Step::Close { reply_code } => return Err(Ending::requested(reply_code)),
        }
        Ok(())
    }

    fn update_secret(&mut self, token: &LongStr) -> Result<(), Exception> {
        let token = String::from_utf8_lossy(&token.0);
        self.registration.check_token(&token).map_err(|error| {
            let detail = format!("New secret was refused: {}", error.message);
            Exception::new(ReplyCode::NotAllowed, detail).during(ConnectionUpdateSecret::ID)
        })?;
        codec::write_method(&mut self.replies, 0, &Method::ConnectionUpdateSecretOk);
        Ok(())
    }

    fn channel_ended(&mut self, number: u16, result: Result<(), Exception>) -> Result<(), Ending> {
        if let Err(error) = &result {
            let (address, error) = (self.address, error.to_string());
            tracing::debug!(%address, channel = number, error, "AMQP channel closed");
        }
        self.machine
            .channel_ended(number, result, &mut self.replies)?;
        self.send_replies();
        Ok(())
    }

    fn send_replies(&mut self) {
        if !self.replies.is_empty() {
            self.output.send_frames(&self.replies);
            self.replies.clear();
        }
    }

    /// Moves the channels' outgoing frames to the socket's write queue, if that queue is empty.
    /// Also updates the channel count and the blocked flag in the connection's statistics.
    fn take_output(&mut self) {
        if self.socket.is_flushed() {
            self.output.take(&mut self.socket.unwritten);
        }
        let counters = self.registration.counters();
        let channels = self.channels.count() as u32;
        counters.channels.store(channels, Relaxed);
        counters.is_blocked.store(self.output.is_blocked(), Relaxed);
    }

    fn count(&mut self, moved: Moved, pause: Option<Pause>) {
        let counters = self.registration.counters();
        let (read, written) = (moved.read as u64, moved.written as u64);
        counters.received_bytes.fetch_add(read, Relaxed);
        counters.sent_bytes.fetch_add(written, Relaxed);
        // Heartbeats are not read during a pause, so a client that accepts frames counts as alive.
        if read > 0 || (written > 0 && pause.is_some()) {
            self.liveness.heard();
        }
        if self.socket.is_flushed() {
            self.output.written();
        }
    }

    fn note_starvation(&mut self, is_starved: bool) {
        if !is_starved {
            self.starved = None;
            return;
        }
        let (since, notice) = self.starved.get_or_insert_with(|| (Instant::now(), None));
        if notice.is_none() && since.elapsed() >= BLOCKED_AFTER {
            *notice = Some(self.output.outbox(0).block("low on memory"));
        }
        if notice.is_some() {
            let reason = "AMQP publishers are blocked for lack of memory (see body-limit)";
            self.server.overload().note("bytes for AMQP", reason);
        }
    }

    /// Returns whether the server is blocking the client, and if so marks the client's queues as in
    /// use.
    ///
    /// A blocked client's requests are not processed, so its queues would otherwise look idle and
    /// `x-expires` could delete them.
    fn renew_if_blocked(&mut self) -> bool {
        let counters = self.registration.counters();
        let is_blocked = self.starved.is_some() || counters.is_blocked.load(Relaxed);
        if is_blocked
            && self
                .renewed
                .is_none_or(|it| it.elapsed() >= RENEWAL_INTERVAL)
        {
            self.renewed = Some(Instant::now());
            self.registration.renew_queues(RENEWAL_MILLIS);
        }
        is_blocked
    }

    fn tick(&mut self, pause: Option<Pause>) -> Result<(), Ending> {
        self.suspension.tick(Instant::now());
        let is_behind = pause == Some(Pause::Memory(Shortage::Backlog));
        if is_behind || self.machine.assembling() <= ALLOWANCE {
            self.liveness.finished_message();
        }
        match self.liveness.tick() {
            Verdict::Alive => {}
            Verdict::Silent => return Err(Ending::Silent),
            Verdict::Unfinished => {
                let seconds = CONTENT_TIME.as_secs();
                let detail = format!("a message's body did not arrive within {seconds} s");
                return Err(Exception::new(ReplyCode::ResourceError, detail).into());
            }
        }
        self.socket.shrink();
        if self.liveness.has_heartbeats() && self.socket.is_flushed() {
            codec::write_heartbeat(&mut self.replies);
            self.send_replies();
        }
        Ok(())
    }
}

/// Sleeps for `delay`, starting when the future is first polled.
///
/// Tokio's `sleep` reads the clock as soon as it is called. This wrapper avoids that cost if the
/// future is never polled.
async fn retry_delay(delay: Duration) {
    sleep(delay).await;
}
