//! The values that a handler call has read, which are kept in case the call fails. They are dropped
//! when the call's unit of work commits.
//!
//! Keeping them must add almost no cost to a successful call. Values are shared with the guest and
//! never copied, and beyond [`MAX_BYTES`] only their lengths are kept.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use oncue_core::names::QueueName;

use crate::contract::task::Delivered;

/// The maximum total size of the state values that are recorded for one handler call, in bytes.
pub(crate) const MAX_BYTES: usize = 1 << 20;

/// The result of reading a state key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeyRead {
    /// The value, or `None` if the key was absent.
    Value(Option<Bytes>),
    /// The value was too large to record, so only its length is kept.
    Long(usize),
    /// The handler call wrote the key before reading it, so the value is not an input to the call.
    Own,
}

/// The values that one handler call has read, such as key-value entries and reply messages.
///
/// They are used to debug a failed call, and to decide whether the next unit of work may start
/// before this one commits.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallReads {
    /// The result of the first read of each state key.
    pub(crate) state: BTreeMap<String, KeyRead>,
    /// The replies that the handler call received to its requests. Each is paired with the queue
    /// that the request was sent to.
    pub(crate) replies: Vec<(QueueName, Arc<Delivered>)>,
    /// The number of messages that the call took with `get`.
    pub(crate) gets: u32,
    /// Whether the call listed state keys.
    pub(crate) listed_keys: bool,
    /// Whether the handler browsed a queue or read a queue's depth.
    pub(crate) browsed: bool,
    /// The number of puts that earlier calls have added to the unit of work.
    pub(crate) earlier_puts: usize,
    /// Whether the call was cancelled, because its batch would have changed its result.
    pub(crate) must_run_alone: bool,
    bytes: usize,
    /// Whether earlier handler calls in the same unit of work have written key-value state.
    is_later: bool,
}

impl CallReads {
    /// Creates an empty read log for a new handler call.
    ///
    /// Set `is_later` if earlier calls in the unit of work have written key-value state. Reads of
    /// those uncommitted values are then logged too.
    pub(crate) fn new(is_later: bool) -> Self {
        Self {
            is_later,
            ..Self::default()
        }
    }

    /// Records the value that the handler read for a key in its key-value state. Only the first
    /// read of each key is kept.
    ///
    /// If the unit of work has written the key, use [`Self::record_read_of_written`] instead.
    pub(crate) fn record_read(&mut self, key: &str, value: Option<&Bytes>) {
        if self.state.contains_key(key) {
            return;
        }
        let length = value.map_or(0, Bytes::len);
        let read = if self.bytes + length > MAX_BYTES {
            KeyRead::Long(length)
        } else {
            self.bytes += length;
            KeyRead::Value(value.cloned())
        };
        self.state.insert(key.to_owned(), read);
    }

    /// Returns whether an uncommitted value of `key` must have been written by an earlier handler
    /// call, and has not been recorded yet.
    pub(crate) fn is_inherited(&self, key: &str) -> bool {
        self.is_later && !self.state.contains_key(key)
    }

    /// Records that the handler call read an uncommitted value of `key`. Does nothing if the call
    /// wrote that value itself.
    pub(crate) fn record_read_of_written(&mut self, key: &str, value: Option<&Bytes>) {
        // Only the call's inputs are recorded. A value from an earlier call in the unit of work is
        // an input, but the call's own write is not.
        if self.is_later {
            self.record_read(key, value);
        }
    }

    /// Records that the handler call wrote `key`, so that reading the value back is not logged as
    /// an input to the call.
    pub(crate) fn record_write(&mut self, key: &str) {
        // If no earlier call has written anything, every uncommitted write belongs to this call,
        // and nothing needs tracking.
        if self.is_later && !self.state.contains_key(key) {
            self.state.insert(key.to_owned(), KeyRead::Own);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(seen: &CallReads, wanted: &[(&str, KeyRead)]) {
        let got: Vec<_> = seen
            .state
            .iter()
            .map(|(key, read)| (key.as_str(), read.clone()))
            .collect();
        assert_eq!(got, wanted);
    }

    fn value(text: &'static str) -> Option<Bytes> {
        Some(Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn the_first_read_of_a_key_is_kept() {
        let mut seen = CallReads::new(false);
        seen.record_read("a", value("1").as_ref());
        seen.record_read("a", value("2").as_ref());
        seen.record_read("b", None);
        // This is the unit's only call, so every write in the unit is its own.
        seen.record_write("c");
        seen.record_read_of_written("c", value("3").as_ref());
        check(
            &seen,
            &[
                ("a", KeyRead::Value(value("1"))),
                ("b", KeyRead::Value(None)),
            ],
        );
    }

    #[test]
    fn of_a_later_call_what_an_earlier_one_wrote_is_input_and_its_own_is_not() {
        let mut seen = CallReads::new(true);
        seen.record_read_of_written("theirs", value("1").as_ref());
        seen.record_write("theirs");
        seen.record_write("own");
        seen.record_read_of_written("own", value("2").as_ref());
        check(
            &seen,
            &[
                ("own", KeyRead::Own),
                ("theirs", KeyRead::Value(value("1"))),
            ],
        );
    }

    #[test]
    fn past_the_bound_only_the_length_is_kept() {
        let mut seen = CallReads::new(false);
        let long = Bytes::from(vec![0; MAX_BYTES]);
        seen.record_read("a", Some(&long));
        seen.record_read("b", Some(&Bytes::from_static(b"12")));
        seen.record_read("c", None);
        check(
            &seen,
            &[
                ("a", KeyRead::Value(Some(long))),
                ("b", KeyRead::Long(2)),
                ("c", KeyRead::Value(None)),
            ],
        );
    }
}
