//! Decides when the expiry of a token calls for the alarm `token-expiring`.
//!
//! Short-lived tokens, such as those of CI jobs, expire all the time. They count only if a client
//! still presents them after their expiry.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use oncue_core::time::Millis;

use crate::tokens::{Hash, Tokens};

const HOUR: Millis = 3_600_000;

/// The shortest lifetime of a token whose expiry is announced.
const LONG_LIFETIME: Millis = 7 * 24 * HOUR;

/// The longest notice that is given of a token's expiry.
const MAX_NOTICE: Millis = 14 * 24 * HOUR;

/// The maximum number of tokens that the alarm names.
const MAX_NAMES: usize = 5;

/// The time at which each expired token was last presented.
#[derive(Default)]
pub(super) struct ExpiryWatch(Mutex<HashMap<Hash, u64>>);

impl ExpiryWatch {
    /// Records that a client presented a known but expired token.
    pub(super) fn note_use(&self, token: &Hash, now: u64) {
        let mut used = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        used.retain(|_, last| now.saturating_sub(*last) < HOUR);
        used.insert(*token, now);
    }

    /// Returns the reason for the alarm, or `None` if it should not be raised.
    pub(super) fn alarm(&self, tokens: &Tokens, now: u64) -> Option<String> {
        let used = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let due = tokens.all().iter().filter(|token| {
            let Some(end) = token.expires else {
                return false;
            };
            let lifetime = end.saturating_sub(token.created);
            let notice = MAX_NOTICE.min(lifetime / 10);
            let last_use = used.get(&token.hash).filter(|_| end <= now);
            (lifetime >= LONG_LIFETIME && now >= end - notice)
                || last_use.is_some_and(|last| now.saturating_sub(*last) < HOUR)
        });
        let names: Vec<_> = due.take(MAX_NAMES).map(|it| &*it.identity.name).collect();
        (!names.is_empty()).then(|| {
            format!(
                "clients are rejected once their token expires, and these tokens have expired or \
                 expire soon: {}",
                names.join(", ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Identity;
    use crate::tokens::{NewToken, create, hash_of};

    const DAY: Millis = 24 * HOUR;

    fn token_lasting(lifetime: Millis) -> (Tokens, Hash) {
        let data = tempfile::tempdir().expect("a directory");
        let path = Tokens::path(data.path());
        let new = NewToken {
            identity: Identity {
                name: "shop".to_owned(),
                ..Identity::local()
            },
            created: 0,
            expires: Some(lifetime),
        };
        let secret = create(&path, new).expect("created");
        let tokens = Tokens::read(&path).expect("readable").expect("a file");
        (tokens, hash_of(&secret))
    }

    #[test]
    fn the_expiry_of_a_long_lived_token_is_announced() {
        let (watch, (tokens, _)) = (ExpiryWatch::default(), token_lasting(90 * DAY));
        let is_raised = |day| watch.alarm(&tokens, day * DAY).is_some();
        assert_eq!([80, 81, 200].map(is_raised), [false, true, true]);
    }

    #[test]
    fn a_short_lived_token_counts_for_an_hour_after_it_was_rejected() {
        let (watch, (tokens, hash)) = (ExpiryWatch::default(), token_lasting(HOUR));
        assert_eq!(watch.alarm(&tokens, DAY), None);
        watch.note_use(&hash, DAY);
        assert!(watch.alarm(&tokens, DAY).expect("raised").contains("shop"));
        assert_eq!(watch.alarm(&tokens, DAY + HOUR), None);
        assert_eq!(watch.alarm(&Tokens::default(), DAY), None);
    }
}
