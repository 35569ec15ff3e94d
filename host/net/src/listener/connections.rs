//! The open connections, and which of them makes room when all places are taken.
//!
//! Requests that may last (changes, gets, streams) occupy at most `max-connections` of them, and a
//! few more are kept open than that. So some connection is always either silent, and is closed for
//! a newcomer, or about to be answered, and ends with that answer. A health probe gets in either
//! way, and no request that is worked on is cut off. An answer that waits for its reader is cut off
//! only when no idle connection is left. A connection that is closed before its first response
//! is refused by [`super::closing`], because its client has no reason to expect a closed socket.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use oncue_access::throttle::Throttle;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tokio::time::Instant;

use super::addresses::AddressPlace;
use super::closing::Closing;
use super::options::Limits;

/// Most connections beyond `max-connections`; an eighth of it where that is less.
const MAX_SPARE: usize = 32;

/// How often a newcomer looks again for a connection that has been silent long enough.
const RETRY: Duration = Duration::from_millis(20);

/// How many times longer a new connection may stay silent when it could not be refused properly.
const NEW_CONNECTION_FACTOR: u32 = 10;

/// All open connections of a listener.
pub struct Connections {
    max: usize,
    grace: Duration,
    open: Mutex<HashMap<usize, Arc<Activity>>>,
    next_id: AtomicUsize,
    closed: Notify,
    /// A newcomer waits, and no connection is silent.
    is_crowded: AtomicBool,
    is_cut_off: AtomicBool,
    warnings: Throttle,
    pub(crate) closing: Closing,
}

/// The start of a connection's present silence.
#[derive(Clone, Copy)]
struct Silence {
    /// When bytes were last sent on the connection, or it was opened.
    since: Instant,
    has_responded: bool,
}

/// What goes on on one connection.
pub struct Activity {
    all: Arc<Connections>,
    /// Requests that are worked on.
    requests: AtomicUsize,
    /// The place of the event stream that it carries to its end.
    stream: OnceLock<Box<dyn Send + Sync>>,
    silence: Mutex<Silence>,
    /// The client may still be sending a request that has been answered.
    has_unread_body: AtomicBool,
    /// An answer waits for room in the socket. Even with a steady reader that takes seconds.
    is_sending: AtomicBool,
    asked_to_close: Arc<Notify>,
    of_address: Mutex<Option<AddressPlace>>,
}

/// A connection's place, until it is dropped.
pub(crate) struct ConnectionSlot {
    id: usize,
    pub(crate) activity: Arc<Activity>,
}

/// A request that is worked on, until it is dropped: also when the client has gone.
pub struct Working<'a>(&'a Activity);

impl Connections {
    /// Creates an empty set of connections.
    pub(crate) fn new(limits: &Limits, closing: Closing) -> Arc<Self> {
        Arc::new(Self {
            max: limits.max_connections,
            grace: limits.crowded_idle_time,
            open: Mutex::default(),
            next_id: AtomicUsize::new(0),
            closed: Notify::new(),
            is_crowded: AtomicBool::new(false),
            is_cut_off: AtomicBool::new(false),
            warnings: Throttle::default(),
            closing,
        })
    }

    /// A place for a new connection; makes room if there is none. One caller at a time.
    pub(crate) async fn admit(self: &Arc<Self>) -> ConnectionSlot {
        let places = self.max.saturating_add(MAX_SPARE.min(self.max / 8));
        loop {
            let closed = self.closed.notified();
            if self.open.lock().len() < places {
                break;
            }
            self.make_room();
            // Either way the places are counted again.
            let _ = tokio::time::timeout(RETRY, closed).await;
        }
        self.is_crowded.store(false, Ordering::Relaxed);
        let activity = Arc::new(Activity {
            all: Arc::clone(self),
            requests: AtomicUsize::new(0),
            stream: OnceLock::new(),
            silence: Mutex::new(Silence {
                since: Instant::now(),
                has_responded: false,
            }),
            has_unread_body: AtomicBool::new(false),
            is_sending: AtomicBool::new(false),
            asked_to_close: Arc::default(),
            of_address: Mutex::default(),
        });
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        self.open.lock().insert(id, Arc::clone(&activity));
        ConnectionSlot { id, activity }
    }

    /// Asks the connection to close that has been silent longest; those that send come last.
    fn make_room(&self) {
        if self.warnings.is_due() {
            tracing::warn!(
                "all {} connections are taken: silent ones are closed to let new ones in; raise \
                 max-connections if your clients need so many",
                self.max
            );
        }
        let (open, now) = (self.open.lock(), Instant::now());
        let unoccupied = open.values().filter(|activity| !activity.is_occupied());
        let first = unoccupied.min_by_key(|activity| {
            let since = activity.silence.lock().since;
            (
                activity.is_sending.load(Ordering::Relaxed),
                !activity.is_silent(now),
                since,
            )
        });
        match first.filter(|activity| activity.is_silent(now)) {
            Some(activity) => activity.asked_to_close.notify_one(),
            None => self.is_crowded.store(true, Ordering::Relaxed),
        }
    }

    /// Ends every connection, whatever it is doing.
    pub fn cut_off(&self) {
        self.is_cut_off.store(true, Ordering::SeqCst);
        for activity in self.open.lock().values() {
            activity.asked_to_close.notify_one();
        }
    }
}

impl Activity {
    /// Counts a request: waiting for its answer is not silence.
    pub fn work(&self) -> Working<'_> {
        self.requests.fetch_add(1, Ordering::SeqCst);
        Working(self)
    }

    /// Whether a request is worked on.
    pub(crate) fn is_working(&self) -> bool {
        self.requests.load(Ordering::SeqCst) > 0
    }

    /// Keeps a stream's place for as long as the connection lasts.
    pub fn carry_stream(&self, place: impl Send + Sync + 'static) {
        // The connection ends with its stream, so there is no second one.
        let _ = self.stream.set(Box::new(place));
    }

    /// Stops counting the connection toward the limit of its address.
    pub fn exempt_from_address_limit(&self) {
        self.count_for_address(None);
    }

    /// Sets or gives back its place among the connections of one address.
    pub(crate) fn count_for_address(&self, place: Option<AddressPlace>) {
        *self.of_address.lock() = place;
    }

    /// Notes that bytes were sent.
    pub(crate) fn sent(&self, now: Instant) {
        *self.silence.lock() = Silence {
            since: now,
            has_responded: true,
        };
    }

    /// Notes that the TLS handshake is complete.
    pub(crate) fn greeted(&self, now: Instant) {
        self.silence.lock().since = now;
    }

    /// Returns whether the connection has had no response yet, and the server is not stopping.
    pub(crate) fn awaits_first_response(&self) -> bool {
        !self.silence.lock().has_responded && !self.all.is_cut_off.load(Ordering::SeqCst)
    }

    /// Notes that a response is sent although the request's body was not read to its end.
    pub fn leave_body_unread(&self) {
        self.has_unread_body.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_unread_body(&self) -> bool {
        self.has_unread_body.load(Ordering::Relaxed)
    }

    pub(crate) fn closing(&self) -> &Closing {
        &self.all.closing
    }

    /// Notes whether bytes of an answer wait for room in the socket.
    pub(crate) fn set_sending(&self, is_sending: bool) {
        self.is_sending.store(is_sending, Ordering::Relaxed);
    }

    /// Whether the connection should end with its next answer, to let another in.
    pub fn should_give_way(&self) -> bool {
        self.all.is_crowded.load(Ordering::Relaxed)
    }

    /// Resolves when the connection should look at [`must_close`](Self::must_close).
    pub(crate) fn asked_to_close(&self) -> OwnedNotified {
        Arc::clone(&self.asked_to_close).notified_owned()
    }

    /// Whether being asked to close still holds: a request may have come in since.
    pub(crate) fn must_close(&self) -> bool {
        self.all.is_cut_off.load(Ordering::SeqCst) || self.is_silent(Instant::now())
    }

    fn is_occupied(&self) -> bool {
        self.is_working() || self.stream.get().is_some()
    }

    fn is_silent(&self, now: Instant) -> bool {
        let silence = *self.silence.lock();
        let grace = if silence.has_responded || !self.all.closing.is_full() {
            self.all.grace
        } else {
            self.all.grace.saturating_mul(NEW_CONNECTION_FACTOR)
        };
        !self.is_occupied() && now.duration_since(silence.since) >= grace
    }
}

impl Drop for Working<'_> {
    fn drop(&mut self) {
        self.0.requests.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.activity.count_for_address(None);
        let all = &self.activity.all;
        all.open.lock().remove(&self.id);
        all.closed.notify_waiters();
    }
}
