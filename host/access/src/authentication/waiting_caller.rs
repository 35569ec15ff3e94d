//! Whether somebody who was let in may stay: for answers that last longer than a moment.
//!
//! A request is held to its token when it comes. A stream of events, or a get that waits, would
//! outlive a token that is revoked or expires meanwhile; so it asks here, and ends with it.

use std::sync::Arc;
use std::time::Duration;

use oncue_core::code::Code;
use oncue_manager::ApiError;
use tokio::time::timeout;

use super::{Access, Principal, now, ran};
use crate::identity::Identity;
use crate::tokens::Hash;

/// The longest time between two looks when nothing has changed: the system's clock may be set.
const LOOK: Duration = Duration::from_secs(60);

/// What somebody was let in by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    /// Nothing: the host asked nobody.
    None,
    Token(Hash),
    /// A session, and the token that began it.
    Session {
        /// The hash of its id.
        id: Hash,
        /// Of the token.
        token: Hash,
    },
}

/// Whoever waits, and by what right.
#[derive(Clone, Debug)]
pub struct WaitingCaller {
    access: Access,
    proof: Proof,
    /// With the rights that it had when it came.
    identity: Arc<Identity>,
}

impl WaitingCaller {
    /// Watches the credentials of a principal.
    pub fn new(access: &Access, principal: &Principal) -> Self {
        Self {
            access: access.clone(),
            proof: principal.proof,
            identity: Arc::clone(&principal.identity),
        }
    }

    /// Resolves once it is over: the token was revoked, altered or has expired, the session was
    /// ended, or the host began to ask for tokens.
    pub async fn lost(&self) {
        let mut changes = self.access.changes();
        loop {
            let now = now();
            let Some(end) = self.access.stands_until(&self.proof, now) else {
                return;
            };
            if self.was_altered() {
                return;
            }
            let left = Duration::from_millis(end.saturating_sub(now)).min(LOOK);
            // The sender lives as long as the access that is held here.
            let _ = timeout(left, changes.changed()).await;
        }
    }

    /// Goes on with the rights of now, if the token still holds.
    pub fn renew(&mut self) -> Option<Arc<Identity>> {
        let Proof::Token(token) = &self.proof else {
            return None;
        };
        self.identity = self.access.identity(token).ok()?;
        Some(Arc::clone(&self.identity))
    }

    fn was_altered(&self) -> bool {
        let (Proof::Token(token) | Proof::Session { token, .. }) = &self.proof else {
            return false;
        };
        let now = self.access.identity(token).ok();
        now.as_ref() != Some(&self.identity)
    }

    /// What whoever waited is told.
    pub fn error() -> ApiError {
        let detail = "the token was altered, was revoked or has expired while the request waited";
        ApiError::new(Code::NotAuthorized, detail)
    }
}

impl Access {
    /// Until when something is worth that somebody was let in by; `None` when it is over.
    fn stands_until(&self, proof: &Proof, now: u64) -> Option<u64> {
        let (token, until) = match proof {
            Proof::None if self.is_enforced() => return None,
            Proof::None => return Some(u64::MAX),
            Proof::Token(token) => (token, u64::MAX),
            Proof::Session { id, token } => {
                let ran = ran();
                let left = self.0.sessions.ends(id, ran)?.saturating_sub(ran);
                (token, now.saturating_add(left))
            }
        };
        let held = self.0.held.load();
        let expires = held.tokens.find(token)?.expires.unwrap_or(u64::MAX);
        (expires > now).then(|| expires.min(until))
    }
}
