//! Sessions of the console: a cookie that stands for a token, so that the browser keeps no token.
//!
//! In memory only: a restart ends them, though the owner of a shared store hands them to the next.
//! A session is worth what its token is worth at each request: revoked or expired, it is nothing.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::tokens::{Hash, hash_of};

/// Sessions at a time. The token that has most gives up the one that was idle for longest.
const MAX_SESSIONS: usize = 1_000;

/// Longest life of a session, in milliseconds: 12 hours.
pub const SESSION_LIFETIME: u64 = 12 * 3_600_000;

/// How long a session may be idle, in milliseconds: an hour.
const MAX_IDLE: u64 = 3_600_000;

/// Random bytes of a session's id, and of its token against forgery.
const RANDOM_BYTES: usize = 32;

#[derive(serde::Serialize, serde::Deserialize)]
struct Session {
    token: Hash,
    csrf: String,
    /// When it is over in any case.
    ends: u64,
    /// When it is over unless it is used.
    idle: u64,
}

/// What a request's cookie stands for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InSession {
    /// The hash of its id.
    pub(super) id: Hash,
    /// The hash of the token that began it.
    pub(super) token: Hash,
    /// What every change by this cookie must carry.
    pub(super) csrf: String,
}

/// All sessions of a host.
#[derive(Default)]
pub(super) struct Sessions(Mutex<HashMap<Hash, Session>>);

/// Returns an identifier that cannot be guessed.
pub fn random_id() -> String {
    let mut bytes = [0; RANDOM_BYTES];
    getrandom::fill(&mut bytes).expect("the operating system gives random bytes");
    URL_SAFE_NO_PAD.encode(bytes)
}

impl Sessions {
    fn with<T>(&self, look: impl FnOnce(&mut HashMap<Hash, Session>) -> T) -> T {
        // Nothing in here panics between two writes, so what is there is whole.
        look(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Begins a session of a token; returns its id, which is a secret.
    pub(super) fn begin(&self, token: Hash, now: u64) -> String {
        let id = random_id();
        let session = Session {
            token,
            csrf: random_id(),
            ends: now + SESSION_LIFETIME,
            idle: now + MAX_IDLE,
        };
        self.with(|sessions| {
            sessions.retain(|_, session| is_alive(session, now));
            if sessions.len() >= MAX_SESSIONS {
                let mut counts = HashMap::<Hash, usize>::new();
                for session in sessions.values() {
                    *counts.entry(session.token).or_default() += 1;
                }
                let idle = sessions
                    .iter()
                    .min_by_key(|(_, session)| (Reverse(counts.get(&session.token)), session.idle));
                if let Some(id) = idle.map(|(id, _)| *id) {
                    sessions.remove(&id);
                }
            }
            // Whoever could read memory finds no cookie that works.
            sessions.insert(hash_of(&id), session);
        });
        id
    }

    /// Returns the session with this id, and restarts its idle time.
    pub(super) fn of(&self, id: &str, now: u64) -> Option<InSession> {
        let id = hash_of(id);
        self.with(|sessions| {
            let session = sessions.get_mut(&id)?;
            if !is_alive(session, now) {
                sessions.remove(&id);
                return None;
            }
            session.idle = session.idle.max(now + MAX_IDLE);
            Some(InSession {
                id,
                token: session.token,
                csrf: session.csrf.clone(),
            })
        })
    }

    /// When a session is over at the latest, if it is not; nothing is used by that.
    pub(super) fn ends(&self, id: &Hash, now: u64) -> Option<u64> {
        self.with(|sessions| {
            let session = sessions.get(id).filter(|session| is_alive(session, now))?;
            Some(session.idle.min(session.ends))
        })
    }

    pub(super) fn end(&self, id: &str) {
        self.with(|sessions| sessions.remove(&hash_of(id)));
    }
}

impl super::Access {
    /// Ends all sessions here, and answers them for another host if there are any. No cookie can
    /// be made of that. `common` is the time, in milliseconds, by a clock that both hosts know.
    #[must_use]
    pub fn take_sessions(&self, common: u64) -> Option<Vec<u8>> {
        let all = moved(self.0.sessions.with(std::mem::take), super::ran(), common);
        serde_json::to_vec(&all).ok().filter(|_| !all.is_empty())
    }

    /// Goes on with what [`Self::take_sessions`] answered elsewhere.
    pub fn resume_sessions(&self, taken: &[u8], common: u64) {
        let all: Vec<_> = serde_json::from_slice(taken).unwrap_or_default();
        let all = moved(all, common, super::ran());
        self.0
            .sessions
            .with(|sessions| *sessions = all.into_iter().collect());
    }
}

/// The living sessions, from a clock that shows `now` to one that shows `other`.
fn moved(
    all: impl IntoIterator<Item = (Hash, Session)>,
    now: u64,
    other: u64,
) -> Vec<(Hash, Session)> {
    let alive = all.into_iter().filter(|(_, it)| is_alive(it, now));
    let moved = alive.map(|(id, mut session)| {
        session.ends = other + SESSION_LIFETIME.min(session.ends - now);
        session.idle = other + MAX_IDLE.min(session.idle - now);
        (id, session)
    });
    moved.take(MAX_SESSIONS).collect()
}

fn is_alive(session: &Session, now: u64) -> bool {
    now < session.idle.min(session.ends)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: Hash = [7; 32];

    #[test]
    fn a_token_that_logs_in_without_end_pushes_out_only_its_own_sessions() {
        let sessions = Sessions::default();
        let other = sessions.begin([8; 32], 1);
        for _ in 0..=MAX_SESSIONS {
            sessions.begin(TOKEN, 2);
        }
        assert!(sessions.of(&other, 3).is_some());
    }

    #[test]
    fn a_cookie_stands_for_its_token_until_it_ends() {
        let sessions = Sessions::default();
        let id = sessions.begin(TOKEN, 0);
        let first = sessions.of(&id, 1).expect("a session");
        assert_eq!(first.token, TOKEN);
        assert_eq!(sessions.of(&id, 2), Some(first));
        sessions.end(&id);
        assert_eq!(sessions.of(&id, 3), None);
    }

    #[test]
    fn idle_and_old_sessions_are_over() {
        let sessions = Sessions::default();
        let id = sessions.begin(TOKEN, 0);
        let mut now = 0;
        while now + MAX_IDLE <= SESSION_LIFETIME {
            assert!(sessions.of(&id, now).is_some(), "{now}");
            now += MAX_IDLE - 1;
        }
        assert!(sessions.of(&id, SESSION_LIFETIME).is_none());
        let id = sessions.begin(TOKEN, 0);
        assert!(sessions.of(&id, MAX_IDLE).is_none());
        assert!(sessions.of(&id, 1).is_none(), "it does not come back");
    }

    #[test]
    fn the_number_is_bounded_and_the_idle_one_goes() {
        let sessions = Sessions::default();
        let first = sessions.begin(TOKEN, 0);
        let second = sessions.begin(TOKEN, 1);
        for at in 2..=MAX_SESSIONS as u64 {
            sessions.begin(TOKEN, at);
        }
        assert_eq!(sessions.with(|all| all.len()), MAX_SESSIONS);
        assert!(sessions.of(&first, 2).is_none());
        assert!(sessions.of(&second, 2).is_some());
    }
}
