//! The state that the console keeps between requests.

use super::csrf::Csrf;
use super::notes::Notes;
use super::rates::Rates;

#[derive(Debug, Default)]
pub(crate) struct ConsoleState {
    /// The CSRF token of callers without a session.
    pub(crate) csrf: Csrf,
    pub(crate) rates: Rates,
    pub(crate) notes: Notes,
}
