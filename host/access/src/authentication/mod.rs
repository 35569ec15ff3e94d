//! Turns a token or a console session into an identity, and limits each identity's request rate.
//!
//! A host without a tokens file trusts every caller on its loopback address: the caller is `local`
//! and has all rights. Once the file exists, every request needs an identity until the host stops.
//! If the file disappears or cannot be read, all callers are refused.

mod expiry;
mod freshness;
mod limits;
mod reload;
mod revocation_watch;
mod sessions;
mod waiting_caller;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::{ArcSwap, ArcSwapOption};
use governor::DefaultDirectRateLimiter;
use oncue_core::code::Code;
use oncue_manager::{ApiError, Clock as _, SystemClock};
use tokio::sync::watch;

use self::sessions::Sessions;
pub use self::sessions::{SESSION_LIFETIME, random_id};
use self::waiting_caller::Proof;
pub use self::waiting_caller::WaitingCaller;
use crate::files::Stamp;
use crate::identity::{self, Identity};
use crate::overload::Overload;
use crate::tokens::{self, Tokens, TokensError, hash_of};

/// Whether requests need a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Tokens are required as soon as a tokens file exists.
    #[default]
    Auto,
    /// Tokens are always required, and a host without any token does not start.
    Required,
    /// Tokens are never required.
    Off,
}

/// Why a host's tokens cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error("{0} [invalid-configuration]")]
    Tokens(#[from] TokensError),
    /// Tokens are required, but the tokens file at this path is missing or empty.
    #[error(
        "setting \"auth\" requires tokens, but there is no token in \"{0}\"; create one with \
         \"oncue token create\" [invalid-configuration]"
    )]
    NoTokens(PathBuf),
}

/// Authenticates and rate-limits the callers of a host. Cheap to clone.
#[derive(Clone)]
pub struct Access(Arc<AuthInner>);

struct AuthInner {
    mode: Mode,
    path: Option<PathBuf>,
    /// Whether requests need a token. Once set, it stays set until the host stops.
    is_enforced: AtomicBool,
    held: ArcSwap<TokenTable>,
    stamp: Mutex<Option<Stamp>>,
    /// The error from the last attempt to load the tokens file, if that attempt failed.
    fault: ArcSwapOption<String>,
    /// Access tokens read from the database that all hosts share. They replace the local tokens
    /// file while that file cannot be brought up to date. `None` at all other times.
    shared: ArcSwapOption<tokens::shared::TokenSet>,
    rate: Option<NonZeroU32>,
    local: Arc<Identity>,
    anonymous: Arc<Identity>,
    local_limit: Option<DefaultDirectRateLimiter>,
    sessions: Sessions,
    expiry: expiry::ExpiryWatch,
    revocations: revocation_watch::RevocationWatch,
    overload: Overload,
    failures: limits::Failures,
    /// The rate limiter for audit entries about denied requests.
    refusals: limits::Refusals,
    /// Notifies waiting callers whenever a token or session may have become invalid.
    changes: watch::Sender<()>,
    freshness: watch::Sender<freshness::Freshness>,
}

/// The tokens in effect, and a rate limiter for each if a rate limit is configured.
#[derive(Default)]
struct TokenTable {
    tokens: Tokens,
    limits: Vec<(String, Arc<DefaultDirectRateLimiter>)>,
}

impl std::fmt::Debug for Access {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = formatter.debug_struct("Access");
        shown.field("enforced", &self.is_enforced());
        shown.finish_non_exhaustive()
    }
}

impl Default for Access {
    fn default() -> Self {
        Self::open()
    }
}

/// The credential that a caller presents to prove its identity.
#[derive(Clone, Copy)]
pub enum Credential<'a> {
    /// A bearer token.
    Token(&'a str),
    /// The session cookie of a user who has logged in to the web console.
    Session {
        /// The secret that [`Access::login`] returned.
        id: &'a str,
        /// The CSRF token sent with the request, or `None` if the request needs no CSRF check.
        csrf: Option<&'a [u8]>,
    },
    /// The request has no usable credential. The text tells the caller what to send.
    Missing(&'static str),
}

/// An authenticated caller.
#[derive(Clone, Debug)]
pub struct Principal {
    /// The caller's name and rights at the time of authentication.
    pub identity: Arc<Identity>,
    /// The CSRF token of the console session, if the caller has one.
    pub csrf: Option<Arc<str>>,
    proof: Proof,
}

/// Returns the current monotonic time in milliseconds, which is used to expire web console
/// sessions.
fn ran() -> u64 {
    SystemClock.ran()
}

/// Returns the wall-clock time in milliseconds. Tokens expire by this clock, because their expiry
/// is a date.
fn now() -> u64 {
    SystemClock.now().0
}

impl Access {
    /// Creates an `Access` with authentication turned off, so that every caller has all rights.
    #[must_use]
    pub fn open() -> Self {
        Self::new(Mode::Off, None, None)
    }

    fn new(mode: Mode, path: Option<PathBuf>, rate: Option<NonZeroU32>) -> Self {
        Self(Arc::new(AuthInner {
            mode,
            path,
            is_enforced: AtomicBool::new(false),
            held: ArcSwap::default(),
            stamp: Mutex::new(None),
            fault: ArcSwapOption::empty(),
            shared: ArcSwapOption::empty(),
            rate,
            local: Arc::new(Identity::local()),
            anonymous: Arc::new(Identity {
                name: String::new(),
                role: identity::Role::Application,
                ..Identity::local()
            }),
            local_limit: rate.map(limits::of_identity),
            sessions: Sessions::default(),
            expiry: expiry::ExpiryWatch::default(),
            overload: Overload::default(),
            revocations: revocation_watch::RevocationWatch::default(),
            failures: limits::Failures::default(),
            refusals: limits::Refusals::default(),
            changes: watch::Sender::default(),
            freshness: watch::Sender::default(),
        }))
    }

    /// Loads the tokens file of a data directory. `rate` is the number of requests per second that
    /// each identity may make.
    ///
    /// # Errors
    /// Fails if the file cannot be used, or if tokens are required and none exists.
    pub fn load(data: &Path, mode: Mode, rate: Option<NonZeroU32>) -> Result<Self, AccessError> {
        let path = Tokens::path(data);
        let access = Self::new(mode, Some(path.clone()), rate);
        if mode == Mode::Off {
            return Ok(access);
        }
        *access.lock_loaded_stamp() = access.stamp();
        let tokens = Tokens::read(&path)?;
        let some = tokens
            .as_ref()
            .is_some_and(|tokens| !tokens.all().is_empty());
        if mode == Mode::Required && !some {
            return Err(AccessError::NoTokens(path));
        }
        if let Some(tokens) = tokens {
            access.take(tokens);
        }
        Ok(access)
    }

    /// Returns whether requests must be authenticated.
    #[must_use]
    pub fn is_enforced(&self) -> bool {
        self.0.is_enforced.load(Ordering::Acquire)
    }

    /// Returns the name and role of every token, for the log and the audit log.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let held = self.0.held.load();
        let tokens = held.tokens.all().iter();
        tokens
            .map(|token| format!("{} ({})", token.identity.name, token.identity.role))
            .collect()
    }

    /// Returns the reason for the alarm `token-expiring`, or `None` if it should not be raised.
    #[must_use]
    pub fn expiry_alarm(&self) -> Option<String> {
        self.0.expiry.alarm(&self.0.held.load().tokens, now())
    }

    /// Returns the record of clients that were refused at the host's limits.
    #[must_use]
    pub fn overload(&self) -> &Overload {
        &self.0.overload
    }

    /// Reads the ids of the tokens that were revoked on this host, and whether some may be missing.
    #[must_use]
    pub fn revoked(&self) -> (BTreeSet<String>, bool) {
        let list = self.0.path.as_deref().map(tokens::revocations::salvage);
        list.unwrap_or_default()
    }

    /// Returns the path of the tokens file and the tokens in effect, or `None` if tokens are not
    /// required.
    pub fn tokens(&self) -> Option<(PathBuf, Vec<tokens::Token>)> {
        let path = self.0.path.clone().filter(|_| self.is_enforced())?;
        Some((path, self.0.held.load().tokens.all().to_vec()))
    }

    /// Returns the tokens file's current metadata, which is used to detect changes.
    fn stamp(&self) -> Option<Stamp> {
        self.0.path.as_deref().and_then(Stamp::of)
    }

    /// Acquires the lock that serialises reloads of the tokens file. The guard holds the metadata
    /// that the file had when it was last read.
    fn lock_loaded_stamp(&self) -> MutexGuard<'_, Option<Stamp>> {
        self.0.stamp.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, tokens: Tokens) {
        for name in tokens.ignored() {
            tracing::warn!("{}", tokens::revocations::notice(name));
        }
        let before = self.0.held.load();
        let limits = self.0.rate.map(|rate| {
            let limit_of = |name: &str| {
                let known = before.limits.iter().find(|(its, _)| its == name);
                known.map_or_else(
                    || Arc::new(limits::of_identity(rate)),
                    |(_, limit)| Arc::clone(limit),
                )
            };
            let names = tokens.all().iter().map(|token| token.identity.name.clone());
            names
                .map(|name| {
                    let limit = limit_of(&name);
                    (name, limit)
                })
                .collect()
        });
        self.0.held.store(Arc::new(TokenTable {
            tokens,
            limits: limits.unwrap_or_default(),
        }));
        self.0.is_enforced.store(true, Ordering::Release);
        self.0.changes.send_replace(());
    }

    /// Returns a receiver that is notified whenever a token or session may have become invalid.
    fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    /// Returns the principal for callers of a host that requires no tokens. It has all rights.
    pub fn local(&self) -> Principal {
        Principal {
            identity: Arc::clone(&self.0.local),
            csrf: None,
            proof: Proof::None,
        }
    }

    /// Returns the principal of a caller that is not authenticated. It has no name and no right.
    pub fn anonymous(&self) -> Principal {
        Principal {
            identity: Arc::clone(&self.0.anonymous),
            csrf: None,
            proof: Proof::None,
        }
    }

    /// Authenticates a caller. A failed attempt counts against the rate limit of the caller's
    /// address.
    ///
    /// # Errors
    /// Returns `not-authorized` for an invalid credential, `foreign-origin` for a wrong CSRF token,
    /// and `rate-limited` if the address has failed too often.
    pub fn authenticate(
        &self,
        credential: Credential<'_>,
        address: Option<IpAddr>,
    ) -> Result<Principal, ApiError> {
        let principal = match credential {
            Credential::Token(token) => self.by_token(token),
            Credential::Session { id, csrf } => self.by_session(id, csrf),
            Credential::Missing(detail) => Err(refused(detail)),
        };
        principal.map_err(|error| self.failed(address, error))
    }

    /// Looks up the identity that a token belongs to. Unlike [`Self::authenticate`], this does not
    /// count an invalid token as a failed attempt.
    pub fn peek(&self, token: Option<&str>) -> Option<Arc<Identity>> {
        if !self.is_enforced() {
            return Some(Arc::clone(&self.0.local));
        }
        Some(self.by_token(token?).ok()?.identity)
    }

    /// Begins a console session with a token. Returns the session's id and the token's identity.
    ///
    /// # Errors
    /// `not-authorized`, or `rate-limited` if the address has failed too often.
    pub fn login(
        &self,
        token: &str,
        address: Option<IpAddr>,
    ) -> Result<(String, Arc<Identity>), ApiError> {
        let hash = hash_of(token.trim());
        let identity = self
            .identity(&hash)
            .map_err(|error| self.failed(address, error))?;
        Ok((self.0.sessions.begin(hash, ran()), identity))
    }

    /// Ends a console session.
    pub fn logout(&self, id: &str) {
        self.0.sessions.end(id);
        self.0.changes.send_replace(());
    }

    fn by_token(&self, token: &str) -> Result<Principal, ApiError> {
        let token = hash_of(token);
        Ok(Principal {
            identity: self.identity(&token)?,
            csrf: None,
            proof: Proof::Token(token),
        })
    }

    fn by_session(&self, id: &str, csrf: Option<&[u8]>) -> Result<Principal, ApiError> {
        let session = self.0.sessions.of(id, ran());
        let session =
            session.ok_or_else(|| refused("the session has ended; log in or send a token"))?;
        let identity = self.identity(&session.token)?;
        if csrf.is_some_and(|sent| sent != session.csrf.as_bytes()) {
            let detail = "the request has a session cookie but not the session's oncue-csrf \
                          token; reload the page";
            return Err(ApiError::new(Code::ForeignOrigin, detail));
        }
        Ok(Principal {
            identity,
            csrf: Some(session.csrf.into()),
            proof: Proof::Session {
                id: session.id,
                token: session.token,
            },
        })
    }

    fn identity(&self, hash: &tokens::Hash) -> Result<Arc<Identity>, ApiError> {
        let held = self.0.held.load();
        let token = held.tokens.find(hash).ok_or_else(|| {
            refused("the token is not known to this host; it may have been revoked")
        })?;
        if token.expires.is_some_and(|end| end <= now()) {
            self.0.expiry.note_use(hash, now());
            let name = &token.identity.name;
            return Err(refused(&format!("token \"{name}\" has expired")));
        }
        Ok(Arc::clone(&token.identity))
    }

    /// Counts a failed authentication and returns the error for the caller. An address that has
    /// failed too often gets `rate-limited` instead of the real reason.
    fn failed(&self, address: Option<IpAddr>, problem: ApiError) -> ApiError {
        if address.is_none_or(|address| self.0.failures.count(address)) {
            return self.why_closed().map_or(problem, refused);
        }
        let detail =
            "too many requests without a valid token came from this address; wait and try again";
        ApiError::new(Code::RateLimited, detail)
    }

    /// Decides whether a denied request is written to the audit log, which rate-limits such
    /// entries. Returns `None` to skip the entry. Otherwise returns the number of entries skipped
    /// for this caller since its last one was written.
    pub fn refused(&self, name: Option<&str>, address: Option<IpAddr>) -> Option<u64> {
        match (name, address) {
            (Some(name), _) => self.0.refusals.count(name),
            (None, Some(address)) => self.0.refusals.count(crate::quota::network_of(address)),
            (None, None) => Some(0),
        }
    }

    /// Counts a request against an identity's rate limit.
    ///
    /// # Errors
    /// Returns `rate-limited` if the limit is exceeded.
    pub fn check_rate(&self, identity: &Identity) -> Result<(), ApiError> {
        let Some(rate) = self.0.rate else {
            return Ok(());
        };
        let held = self.0.held.load();
        let of_token = || {
            let found = held.limits.iter().find(|(name, _)| *name == identity.name);
            found.map(|(_, limit)| &**limit)
        };
        let limit = if identity.name == identity::LOCAL {
            self.0.local_limit.as_ref()
        } else {
            of_token()
        };
        if limit.is_none_or(|limit| limit.check().is_ok()) {
            return Ok(());
        }
        let name = &identity.name;
        let detail = format!(
            "caller \"{name}\" exceeds {rate} requests per second; slow down, or raise rate-limit \
             in the host's settings"
        );
        Err(ApiError::new(Code::RateLimited, detail))
    }
}

fn refused(detail: &str) -> ApiError {
    ApiError::new(Code::NotAuthorized, detail)
}
