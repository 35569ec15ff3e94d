//! What a call has read, as it read it: kept while its unit of work is open, for the record of a
//! failure ([`super::failures`]). A unit that commits drops it.
//!
//! It must cost the good path next to nothing: a value is shared with what the guest got, never
//! copied, and past [`MAX_BYTES`] only its length is noted. Pure bookkeeping; it talks to no store.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use oncue_core::names::QueueName;

use crate::contract::task::Delivered;

/// Bytes of state values that are held for one call; of later values only the length is noted.
pub(crate) const MAX_BYTES: usize = 1 << 20;

/// One look at a state key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeyRead {
    /// The value; `None` when the key was absent.
    Value(Option<Bytes>),
    /// A value of so many bytes, too many to be held.
    Long(usize),
    /// The call wrote the key before it looked: what it sees there is its own.
    Own,
}

/// What one call has read.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallReads {
    /// The first look at each key.
    pub(crate) state: BTreeMap<String, KeyRead>,
    /// Answers to requests, with the queue that was asked.
    pub(crate) replies: Vec<(QueueName, Arc<Delivered>)>,
    /// It listed the keys of its state.
    pub(crate) listed_keys: bool,
    /// It browsed a queue or asked for a depth.
    pub(crate) browsed: bool,
    bytes: usize,
    /// Other calls wrote in this unit before: what is in its writes may be theirs.
    is_later: bool,
}

impl CallReads {
    /// Of a call that has read nothing; `is_later` when its unit has writes of earlier calls.
    pub(crate) fn new(is_later: bool) -> Self {
        Self {
            is_later,
            ..Self::default()
        }
    }

    /// Notes a look at a key that the unit has not written.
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

    /// Whether a key that the unit has written is an earlier call's, and new to this one.
    pub(crate) fn is_inherited(&self, key: &str) -> bool {
        self.is_later && !self.state.contains_key(key)
    }

    /// Notes a look at a key that the unit has written: by this call, or by one before.
    pub(crate) fn record_read_of_written(&mut self, key: &str, value: Option<&Bytes>) {
        if self.is_later {
            self.record_read(key, value);
        }
    }

    /// Notes that the call wrote a key. Of a unit's only call it need not be noted: it looks at
    /// what it wrote through [`Self::looked_at_written`].
    pub(crate) fn record_write(&mut self, key: &str) {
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
        // The unit's only call: what it finds written is its own.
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
