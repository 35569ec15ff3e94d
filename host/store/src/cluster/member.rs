//! This process among the hosts of a shared store. It outlives its turns as follower and owner.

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
use super::roster::{Condition, HostReport, Roster, UNFIT};
use crate::clock::Clock;
use crate::random::Random;

/// How long an owner may be silent, unless it is set otherwise.
pub const LEASE: Duration = Duration::from_secs(5);

const BEATS_PER_LEASE: u32 = 5;

/// An owner that has missed so many beats begins nothing new.
const BEATS_TRUSTED: u32 = 3;

/// The owner cannot renew its lease while it sends a batch, so a unit may have this many bytes for
/// each second of the lease.
const UNIT_BYTES_PER_SECOND: u64 = 64 << 20;

/// PostgreSQL takes less than 1 GiB in a statement, and a batch holds more than one unit.
const UNIT_BYTES_MAX: u64 = 960 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    pub name: String,
    /// Where other hosts reach it.
    pub url: String,
    pub version: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// It knows of no owner, for this reason. If it has the store open, it must close it.
    Waiting(String),
    /// That process held the lease at the last look. It may have died since.
    Following {
        owner: Identity,
        nonce: u64,
    },
    Owning,
}

type Carry = Arc<dyn Fn() -> Option<Vec<u8>> + Send + Sync>;

type ClaimCheck = Arc<dyn Fn(&Lease) -> Result<(), String> + Send + Sync>;

/// What a process remembers from one turn to the next.
#[derive(Default)]
pub(crate) struct HostState {
    pub(crate) report: HostReport,
    /// By the stopwatch.
    pub(crate) caught_up: Duration,
    /// It has made its copy anew because of a bad row.
    pub(crate) has_replaced_copy: bool,
    /// Its copy must be made anew.
    pub(crate) distrusts_copy: bool,
    /// Its copy has agreed with the database: a loss from now on is not the one that was accepted.
    pub(crate) has_joined: bool,
    /// It was started to accept the loss that the database is marked with, and so may claim.
    pub(crate) accepts_loss: bool,
    pub(super) successor: Option<String>,
    pub(super) carry: Option<Carry>,
    pub(super) claim_check: Option<ClaimCheck>,
    pub(super) inherited: Vec<u8>,
    /// The database's clock, and the stopwatch then.
    database_time: Option<(Timestamp, Duration)>,
    /// When notes are removed, by the stopwatch.
    note_ends: BTreeMap<String, Duration>,
    roster: Option<Arc<Roster>>,
    unreachable: Option<String>,
}

pub struct Member {
    pub(crate) database: Arc<dyn Database>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) host_state: Mutex<HostState>,
    identity: Identity,
    nonce: u64,
    lease: Duration,
    role: watch::Sender<Role>,
    /// Milliseconds of the stopwatch.
    confirmed_until: AtomicU64,
    roster_connection: Mutex<Box<dyn Connection>>,
}

impl std::fmt::Debug for Member {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.identity.fmt(formatter)
    }
}

impl Member {
    /// It asks the database nothing yet. Only the stopwatch of `clock` decides anything.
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
                ..HostReport::default()
            },
            caught_up: clock.stopwatch(),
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

    /// The time from one beat to the next.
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

    /// The role now, and each change of it.
    #[must_use]
    pub fn role(&self) -> watch::Receiver<Role> {
        self.role.subscribe()
    }

    /// Whether it owns the store, by a beat so recent that nobody can have taken over.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        let until = self.confirmed_until.load(Ordering::Acquire);
        self.clock.stopwatch() < Duration::from_millis(until)
    }

    /// When the store is closed next, this host has the first claim.
    pub fn name_successor(&self, name: &str) {
        self.host_state.lock().successor = Some(name.to_owned());
    }

    /// Until this turn as owner ends, each beat leaves what `carry` answers to the next owner.
    /// The committer calls it.
    pub fn carry(&self, carry: impl Fn() -> Option<Vec<u8>> + Send + Sync + 'static) {
        self.host_state.lock().carry = Some(Arc::new(carry));
    }

    /// Has the follower call `check` before each claim. An error postpones the claim, and says why.
    pub fn check_claims_with(
        &self,
        check: impl Fn(&Lease) -> Result<(), String> + Send + Sync + 'static,
    ) {
        self.host_state.lock().claim_check = Some(Arc::new(check));
    }

    /// What the last owner carried, if its lease ran out.
    #[must_use]
    pub fn inherited(&self) -> Vec<u8> {
        self.host_state.lock().inherited.clone()
    }

    /// Sets or removes a short text that all hosts see in the roster.
    pub fn note(&self, key: &str, text: Option<String>) {
        let notes = &mut self.host_state.lock().report.notes;
        match text {
            Some(text) => notes.insert(key.to_owned(), text),
            None => notes.remove(key),
        };
    }

    /// Reports the cause of a condition to all hosts, or its end.
    pub fn report_cause(&self, condition: Condition, cause: Option<String>) {
        self.note(condition.note(), cause);
    }

    /// Returns whether this host has reported a cause for [`Condition::HostUnfit`].
    #[must_use]
    pub fn is_unfit(&self) -> bool {
        let host_state = self.host_state.lock();
        host_state.report.cause_of(Condition::HostUnfit).is_some()
    }

    /// Sets a note that is removed after `time`.
    pub fn note_for(&self, key: &str, text: String, time: Duration) {
        let end = self.clock.stopwatch() + time;
        self.host_state.lock().note_ends.insert(key.to_owned(), end);
        self.note(key, Some(text));
    }

    /// What this host would announce now.
    #[must_use]
    pub fn report(&self) -> HostReport {
        let is_owner = *self.role.borrow() == Role::Owning;
        let (now, host_state) = (self.clock.stopwatch(), &mut *self.host_state.lock());
        for (key, _) in host_state.note_ends.extract_if(.., |_, end| *end <= now) {
            host_state.report.notes.remove(&key);
        }
        let lag = now.saturating_sub(host_state.caught_up);
        // As a trouble, so that older versions do not hand the store to this host either.
        let unfit = host_state.report.cause_of(Condition::HostUnfit);
        let unfit = unfit.map(|why| format!("{UNFIT}{why}"));
        HostReport {
            trouble: host_state.report.trouble.clone().or(unfit),
            lag: if is_owner { Duration::ZERO } else { lag },
            now: self.clock.now(),
            ..host_state.report.clone()
        }
    }

    /// The database's clock: its last reading, and the time since. Never `None` for an owner.
    #[must_use]
    pub fn database_now(&self) -> Option<Timestamp> {
        let (read, then) = self.host_state.lock().database_time?;
        let since = self.clock.stopwatch().saturating_sub(then);
        Some(Timestamp(read.0 + since.as_millis() as u64))
    }

    /// The roster as it was read last.
    #[must_use]
    pub fn roster(&self) -> Option<Arc<Roster>> {
        self.host_state.lock().roster.clone()
    }

    /// Why the last [`Self::refresh`] failed, if it did.
    #[must_use]
    pub fn unreachable(&self) -> Option<String> {
        self.host_state.lock().unreachable.clone()
    }

    /// Announces this host and reads the roster. It waits for the database.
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

    /// Refreshes once a beat, on a thread of its own.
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
                    tracing::debug!(%error, "this host stays on the roster");
                }
                return;
            }
        })?;
        Ok(Presence(Some((stop, thread))))
    }

    /// The database has read its clock between `sent` and now. What this host reckons is corrected
    /// only as far as that proves it wrong: an answer may have waited while the process was frozen.
    pub(super) fn read_time(&self, state: &State, sent: Duration) {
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

    /// A write of the lease that was sent at `sent` has been answered.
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

/// Keeps a host on the roster. Dropping it waits for the database.
pub struct Presence(Option<(mpsc::SyncSender<()>, JoinHandle<()>)>);

impl Drop for Presence {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            if thread.join().is_err() {
                tracing::error!("the roster's thread has ended with a panic");
            }
        }
    }
}
