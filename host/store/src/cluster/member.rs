//! This process's membership in a shared store, which persists as its role changes between follower
//! and owner.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use oncue_core::canary::canary;
use oncue_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::database::{Connection, Database, Lease, State};
use super::roster::{AMQP_IN_USE, AMQP_NOTE, Condition, HostReport, Roster, UNFIT};
use crate::backup::FileVersions;
use crate::clock::Clock;
use crate::random::Random;

/// The default duration of the owner's lease.
pub const LEASE: Duration = Duration::from_secs(5);

/// The longest lease that a host can be configured with.
pub const MAX_LEASE: Duration = Duration::from_secs(3600);

const STUCK: &str = "this host has lost the store but has not finished its term as the owner; if \
    that continues, check whether its disk hangs";

const BEATS_PER_LEASE: u32 = 5;

/// How long the store's owner keeps starting new work after its last successful lease renewal, in
/// heartbeat intervals.
const BEATS_TRUSTED: u32 = 3;

/// The assumed write throughput to the database, used to limit the size of a unit of work.
///
/// The store's owner cannot renew its lease while it is writing, so a unit must be small enough to
/// be written before the lease expires. [`UNIT_BYTES_MAX`] also caps the size.
const UNIT_BYTES_PER_SECOND: u64 = 64 << 20;

/// The absolute maximum size of a unit of work, in bytes. A PostgreSQL statement must be smaller
/// than 1 GiB, and a batch can hold several units.
const UNIT_BYTES_MAX: u64 = 960 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    pub name: String,
    /// The URL at which other hosts can reach this host.
    pub url: String,
    pub version: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// This host does not know of any current owner of the shared store. The string explains why. A
    /// host in this role must close the store if it is open.
    Waiting(String),
    /// This host is a follower: another host owned the shared store when the database was last
    /// polled. That owner may have died since.
    Following {
        owner: Identity,
        nonce: u64,
    },
    Owning,
}

type Carry = Arc<dyn Fn() -> Option<Vec<u8>> + Send + Sync>;

type ClaimCheck = Arc<dyn Fn(&Lease) -> Result<(), String> + Send + Sync>;

/// The mutable state of one host of a shared store. It is kept when the host's role changes between
/// follower and owner.
#[derive(Default)]
pub(crate) struct HostState {
    pub(crate) report: HostReport,
    /// The monotonic time at which this host's replica of the store was last up to date.
    pub(crate) caught_up: Duration,
    /// Whether this host's replica of the store has already been rebuilt once because of a damaged
    /// row.
    pub(crate) has_replaced_copy: bool,
    /// Whether this host's replica of the store must be rebuilt before it is used again.
    pub(crate) distrusts_copy: bool,
    /// Whether this host's replica has caught up with the database at least once since startup.
    ///
    /// From then on, the `--accept-loss` flag does not apply to newly detected losses of commits.
    pub(crate) has_joined: bool,
    /// Whether this host was started with `--accept-loss` while the database reports lost commits.
    /// Such a host may become the store's owner despite that report.
    pub(crate) accepts_loss: bool,
    pub(crate) declared_loss: super::DeclaredLoss,
    /// The stopwatch time at which the host started.
    started: Duration,
    /// Whether the process is shutting down, and will read no more log entries from the database.
    pub(crate) is_stopping: bool,
    pub(super) successor: Option<String>,
    pub(super) carry: Option<Carry>,
    pub(super) claim_check: Option<ClaimCheck>,
    pub(super) inherited: Vec<u8>,
    /// A reading of the database's clock, paired with the local monotonic time of the reading.
    database_time: Option<(Timestamp, Duration)>,
    /// The monotonic expiry time of each status note set by [`Member::note_for`], keyed by the
    /// note's key.
    note_ends: BTreeMap<String, Duration>,
    roster: Option<Arc<Roster>>,
    unreachable: Option<String>,
    file_versions: Option<FileVersions>,
}

pub struct Member {
    pub(crate) database: Arc<dyn Database>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) host_state: Mutex<HostState>,
    identity: Identity,
    nonce: u64,
    lease: Duration,
    role: watch::Sender<Role>,
    /// The monotonic time in milliseconds until which this host is certain that it owns the store.
    confirmed_until: AtomicU64,
    roster_connection: Mutex<Box<dyn Connection>>,
}

impl std::fmt::Debug for Member {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.identity.fmt(formatter)
    }
}

impl Member {
    /// Creates this host's membership in a shared store, without contacting the database.
    ///
    /// Lease timing uses only the monotonic time of `clock`, so wall-clock jumps do not affect it.
    #[must_use]
    pub fn new(
        database: Arc<dyn Database>,
        identity: Identity,
        lease: Duration,
        clock: Arc<dyn Clock>,
        random: &Random,
    ) -> Arc<Self> {
        let nonce = (random.secret() >> 65) as u64 | 1;
        let starting = "it is starting".to_owned();
        let host_state = HostState {
            report: HostReport {
                nonce,
                identity: identity.clone(),
                trouble: Some(starting.clone()),
                notes: [(AMQP_NOTE.to_owned(), String::new())].into(),
                ..HostReport::default()
            },
            caught_up: clock.stopwatch(),
            started: clock.stopwatch(),
            ..HostState::default()
        };
        Arc::new(Self {
            roster_connection: Mutex::new(database.connect()),
            database,
            clock,
            host_state: Mutex::new(host_state),
            identity,
            nonce,
            lease,
            role: watch::Sender::new(Role::Waiting(starting)),
            confirmed_until: AtomicU64::new(0),
        })
    }

    /// Records that the host's process started at the stopwatch time `started`, before this member
    /// was created.
    pub fn set_started(&self, started: Duration) {
        self.host_state.lock().started = started;
    }

    /// Returns how long the host has been running, in milliseconds.
    pub(super) fn uptime(&self) -> u64 {
        let started = self.host_state.lock().started;
        self.clock.stopwatch().saturating_sub(started).as_millis() as u64
    }

    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    #[must_use]
    pub fn nonce(&self) -> u64 {
        self.nonce
    }

    #[must_use]
    pub fn lease(&self) -> Duration {
        self.lease
    }

    /// Returns the interval between heartbeats.
    #[must_use]
    pub fn beat(&self) -> Duration {
        self.lease / BEATS_PER_LEASE
    }

    /// Returns the size of the largest unit of work that may be sent to the database.
    pub(crate) fn unit_bytes_max(&self) -> u64 {
        let seconds = self.lease.as_secs().max(1);
        seconds
            .saturating_mul(UNIT_BYTES_PER_SECOND)
            .min(UNIT_BYTES_MAX)
    }

    /// Returns a receiver for this host's current role and its changes.
    #[must_use]
    pub fn role(&self) -> watch::Receiver<Role> {
        self.role.subscribe()
    }

    /// Returns whether this host owns the store and has renewed its lease so recently that no other
    /// host can have taken over.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        let until = self.confirmed_until.load(Ordering::Acquire);
        self.clock.stopwatch() < Duration::from_millis(until)
    }

    /// Returns whether this host's copy of the store has failed and is about to be rebuilt.
    #[must_use]
    pub fn distrusts_copy(&self) -> bool {
        self.host_state.lock().distrusts_copy
    }

    /// Names the host that gets the first chance to claim the lease when this host closes the
    /// store.
    pub fn name_successor(&self, name: &str) {
        self.host_state.lock().successor = Some(name.to_owned());
    }

    /// Records that the process is shutting down. If this host owns the shared store, closing the
    /// store will then flush the host's local copy to disk.
    pub fn begin_shutdown(&self) {
        self.host_state.lock().is_stopping = true;
    }

    /// Registers a callback that serializes state to hand over in a failover, such as which
    /// messages are in flight.
    ///
    /// The callback runs on the commit thread while this host owns the store. Its result is saved
    /// in the database with a heartbeat. The next owner reads it with [`Self::inherited`].
    pub fn carry(&self, carry: impl Fn() -> Option<Vec<u8>> + Send + Sync + 'static) {
        self.host_state.lock().carry = Some(Arc::new(carry));
    }

    /// Registers a check to run before each attempt to become the store's owner. If the check
    /// returns an error, the attempt is postponed and the error is reported as the reason.
    pub fn check_claims_with(
        &self,
        check: impl Fn(&Lease) -> Result<(), String> + Send + Sync + 'static,
    ) {
        self.host_state.lock().claim_check = Some(Arc::new(check));
    }

    /// Returns the state that the store's previous owner saved for a failover, such as which
    /// messages were in flight. See [`Self::carry`].
    ///
    /// The result is empty unless that owner's lease expired, because releasing the lease discards
    /// the state.
    #[must_use]
    pub fn inherited(&self) -> Vec<u8> {
        self.host_state.lock().inherited.clone()
    }

    /// Records which versions of the shared tokens and plugin files this host is using.
    pub fn set_file_versions(&self, versions: FileVersions) {
        self.host_state.lock().file_versions = Some(versions);
    }

    /// Returns the versions of the access token list and the plugin files that this host is using,
    /// or `None` if they have not been set yet.
    #[must_use]
    pub fn file_versions(&self) -> Option<FileVersions> {
        self.host_state.lock().file_versions.clone()
    }

    /// Sets or removes a short status note that all hosts can see.
    pub fn note(&self, key: &str, text: Option<String>) {
        let notes = &mut self.host_state.lock().report.notes;
        match text {
            Some(text) => notes.insert(key.to_owned(), text),
            None => notes.remove(key),
        };
    }

    /// Reports to all hosts that this host has the problem `condition`, with `cause` as its
    /// description. Passing `None` clears the report.
    pub fn report_cause(&self, condition: Condition, cause: Option<String>) {
        self.note(condition.note(), cause);
    }

    /// Returns whether this host has reported itself unfit to own the store, for example because
    /// other hosts cannot reach it.
    #[must_use]
    pub fn is_unfit(&self) -> bool {
        let host_state = self.host_state.lock();
        host_state.report.cause_of(Condition::HostUnfit).is_some()
    }

    /// Sets a status note that all hosts can see, and that is removed after `time`.
    pub fn note_for(&self, key: &str, text: String, time: Duration) {
        let end = self.clock.stopwatch() + time;
        self.host_state.lock().note_ends.insert(key.to_owned(), end);
        self.note(key, Some(text));
    }

    /// Returns this host's current status, as it is published to the other hosts.
    #[must_use]
    pub fn report(&self) -> HostReport {
        let is_owner = *self.role.borrow() == Role::Owning;
        let (now, host_state) = (self.clock.stopwatch(), &mut *self.host_state.lock());
        for (key, _) in host_state.note_ends.extract_if(.., |_, end| *end <= now) {
            host_state.report.notes.remove(&key);
        }
        let lag = now.saturating_sub(host_state.caught_up);
        // Also report this as `trouble`, so that older versions do not hand the store to this host.
        let unfit = host_state.report.cause_of(Condition::HostUnfit);
        let unfit = unfit.map(|why| format!("{UNFIT}{why}"));
        // An owner normally notices a takeover by itself, unless its commit thread is blocked.
        let lease = host_state.roster.as_ref().map(|it| &it.state.lease);
        let is_replaced = lease.is_some_and(|it| it.nonce != self.nonce());
        let stuck = (is_owner && is_replaced && !self.is_confirmed()).then(|| STUCK.to_owned());
        HostReport {
            trouble: host_state.report.trouble.clone().or(stuck).or(unfit),
            lag: if is_owner { Duration::ZERO } else { lag },
            now: self.clock.now(),
            ..host_state.report.clone()
        }
    }

    /// Estimates the current time on the database's clock, or returns `None` if that clock has not
    /// been read yet. The host that owns the store has always read it.
    #[must_use]
    pub fn database_now(&self) -> Option<Timestamp> {
        let (read, then) = self.host_state.lock().database_time?;
        let since = self.clock.stopwatch().saturating_sub(then);
        Some(Timestamp(read.0 + since.as_millis() as u64))
    }

    /// Returns the most recently read list of hosts.
    #[must_use]
    pub fn roster(&self) -> Option<Arc<Roster>> {
        self.host_state.lock().roster.clone()
    }

    /// Tells the other hosts that the store now contains AMQP data, such as exchanges. They can
    /// then recognize hosts that are too old to open the store.
    pub fn announce_amqp(&self) {
        self.note(AMQP_NOTE, Some(AMQP_IN_USE.to_owned()));
    }

    /// Returns a running host whose version is too old for exchanges and AMQP, if there is one.
    #[must_use]
    pub fn host_without_amqp(&self) -> Option<Identity> {
        let roster = self.roster()?;
        let mut alive = roster.hosts.iter().filter(|row| roster.is_alive(row));
        let old = alive.find(|row| !row.report.notes.contains_key(AMQP_NOTE))?;
        Some(old.report.identity.clone())
    }

    /// Returns the database error if the last attempt to exchange host statuses ([`Self::refresh`])
    /// failed.
    #[must_use]
    pub fn unreachable(&self) -> Option<String> {
        self.host_state.lock().unreachable.clone()
    }

    /// Publishes this host's status and reads the list of hosts. It blocks until the database
    /// responds.
    pub fn refresh(&self) -> io::Result<Arc<Roster>> {
        let mut connection = self.roster_connection.lock();
        let sent = self.clock.stopwatch();
        let roster = connection
            .announce(&self.report())
            .and_then(|()| connection.roster());
        self.host_state.lock().unreachable = roster.as_ref().err().map(ToString::to_string);
        let roster = Arc::new(roster?);
        self.read_time(&roster.state, sent);
        self.host_state.lock().roster = Some(roster.clone());
        Ok(roster)
    }

    /// Starts a thread that calls [`Self::refresh`] once per heartbeat interval, until the returned
    /// guard is dropped.
    pub fn attend(self: &Arc<Self>) -> io::Result<Presence> {
        let (stop, stopped) = mpsc::sync_channel(0);
        let member = self.clone();
        let thread = std::thread::Builder::new().name("oncue-roster".to_owned());
        let thread = thread.spawn(move || {
            loop {
                let is_reached = member.refresh().is_ok();
                if stopped.recv_timeout(member.beat()) == Err(RecvTimeoutError::Timeout) {
                    continue;
                }
                if is_reached
                    && let Err(error) = member.roster_connection.lock().leave(member.nonce)
                {
                    tracing::debug!(%error, "could not remove this stopping host from the \
                        database's list of hosts, so it may still be listed");
                }
                return;
            }
        })?;
        Ok(Presence(Some((stop, thread))))
    }

    /// Corrects this host's estimate of the database's clock, using the reading `state.now`. `sent`
    /// is the local monotonic time at which the query was sent.
    pub(super) fn read_time(&self, state: &State, sent: Duration) {
        // The reading may be stale by as much as the query's round-trip time, which can be long.
        // The true time lies between the reading and the reading plus the round trip, so only clamp
        // the estimate to that range.
        let mut estimate = self.database_now();
        if canary("late-answer-sets-clock") {
            estimate = None;
        }
        let now = self.clock.stopwatch();
        let latest = state.now.after(now.saturating_sub(sent).as_millis() as u64);
        let time = estimate.map_or(state.now, |time| time.clamp(state.now, latest));
        if estimate != Some(time) {
            self.host_state.lock().database_time = Some((time, now));
        }
    }

    /// Records a successful lease renewal, so that this host can keep acting as the store's owner
    /// for a few more heartbeats.
    ///
    /// `sent` is the reading of the monotonic clock when the renewal was sent.
    pub(super) fn confirm(&self, sent: Duration) {
        let until = sent + self.beat() * BEATS_TRUSTED;
        let role = self.role.borrow();
        if *role == Role::Owning {
            self.confirmed_until
                .store(until.as_millis() as u64, Ordering::Release);
        }
    }

    pub(crate) fn set_role(&self, role: Role) {
        self.role.send_if_modified(|old| {
            self.confirmed_until.store(0, Ordering::Release);
            let is_new = *old != role;
            if is_new && let Role::Following { owner, .. } = &role {
                tracing::info!(owner = owner.name, url = owner.url, "following");
            }
            *old = role;
            is_new
        });
    }
}

/// A guard that keeps this host in the list of hosts. Dropping it removes the host, and blocks
/// until the database responds.
pub struct Presence(Option<(mpsc::SyncSender<()>, JoinHandle<()>)>);

impl Drop for Presence {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            if thread.join().is_err() {
                tracing::error!(
                    "the thread that publishes this host's status to the other hosts \
                    panicked; report this as a bug"
                );
            }
        }
    }
}
