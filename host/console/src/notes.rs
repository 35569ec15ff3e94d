//! What an action has to say: kept until the page that comes after it shows it, once.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::page::PageError;

/// What an action did, or why it failed. An error is rendered once its reader is known.
type ActionResult = Result<String, PageError>;

/// Notices that wait for their page; older ones are dropped.
const MAX_NOTES: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Note {
    /// The action was done.
    pub(crate) done: bool,
    /// What was done, or why not.
    pub(crate) text: String,
}

/// Notices that wait.
#[derive(Debug, Default)]
pub(crate) struct Notes(Mutex<VecDeque<(u64, ActionResult)>>);

impl Notes {
    /// Keeps a notice; answers with the number that the page will ask for.
    pub(crate) fn keep(&self, note: ActionResult) -> u64 {
        // Not to be guessed: a notice is for the one page.
        let number = fastrand::u64(..);
        let mut kept = self.0.lock();
        if kept.len() >= MAX_NOTES {
            kept.pop_front();
        }
        kept.push_back((number, note));
        number
    }

    /// Hands a notice out, once.
    pub(crate) fn take(&self, number: u64) -> Option<ActionResult> {
        let mut kept = self.0.lock();
        let place = kept.iter().position(|(known, _)| *known == number)?;
        kept.remove(place).map(|(_, note)| note)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_is_shown_once_and_old_ones_go() {
        let notes = Notes::default();
        let note = |text: &str| Ok(text.to_owned());
        let take = |number| notes.take(number).and_then(Result::ok);
        let first = notes.keep(note("first"));
        let numbers: Vec<u64> = (0..MAX_NOTES).map(|_| notes.keep(note("more"))).collect();
        assert_eq!(take(first), None);
        assert_eq!(take(numbers[0]).as_deref(), Some("more"));
        assert_eq!(take(numbers[0]), None);
    }
}
