//! The CSRF token that every form must include. A page from another origin cannot read the token,
//! so it cannot submit a form. A new token is generated each time the host starts.
//!
//! Callers who are logged in use their session's token instead.

use std::fmt;

/// The name of the form field that holds the CSRF token.
pub(crate) const FIELD: &str = "csrf";

/// The number of random bytes in a CSRF token.
const BYTES: usize = 32;

/// The process-wide CSRF token, used for callers without a login session.
pub(crate) struct Csrf(String);

impl Default for Csrf {
    fn default() -> Self {
        let mut bytes = [0_u8; BYTES];
        // Without random bytes the token is empty, and every form is rejected.
        if let Err(error) = getrandom::fill(&mut bytes) {
            tracing::error!(
                "cannot generate the console's CSRF token, so its forms will be rejected: {error}"
            );
            return Self(String::new());
        }
        Self(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
    }
}

impl fmt::Debug for Csrf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Csrf")
    }
}

impl Csrf {
    /// Returns the token that forms must include.
    pub(crate) fn token(&self) -> &str {
        &self.0
    }

    /// Returns whether `given` equals the token, comparing in constant time.
    pub(crate) fn is(&self, given: &str) -> bool {
        let (own, given) = (self.0.as_bytes(), given.as_bytes());
        let difference = own.iter().zip(given).fold(0, |all, (a, b)| all | (a ^ b));
        !own.is_empty() && own.len() == given.len() && difference == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_token_itself_passes() {
        let csrf = Csrf::default();
        let token = csrf.token().to_owned();
        assert_eq!(token.len(), 2 * BYTES);
        assert!(csrf.is(&token));
        assert!(!csrf.is(""));
        assert!(!csrf.is(&token[1..]));
        assert!(!csrf.is(Csrf::default().token()), "each start has its own");
        assert!(!Csrf(String::new()).is(""), "none is not a token");
    }
}
