//! Explains how far a failed bulk put got, and how to resume it without creating duplicates.

use oncue_core::code::Code;
use oncue_terminal::exit::{Exit, Failure};

/// Returns whether the host may have carried out a request that ended with `failure`.
pub(in crate::commands) fn is_uncertain(failure: &Failure) -> bool {
    failure.exit == Exit::Failed || failure.code == Some(Code::TimedOut)
}

/// Formats an inclusive range, such as "line 3" or "lines 3 to 5".
pub(in crate::commands) fn numbered(noun: &str, first: u64, last: u64) -> String {
    if first == last {
        return format!("{noun} {first}");
    }
    format!("{noun}s {first} to {last}")
}

/// The progress of a bulk put at the time it failed.
#[derive(Default)]
pub(super) struct Partial {
    /// The number of messages that the host confirmed as stored before the bulk put failed.
    pub(super) stored: u64,
    /// The number of messages that were sent in the failed request, and so were not confirmed by
    /// the host. This is 0 if no request failed.
    pub(super) unconfirmed: u64,
    /// The total number of messages to put, from `--count`. It is `None` with `--lines`, where the
    /// total is not known in advance.
    pub(super) count: Option<u64>,
    pub(super) has_key: bool,
}

impl Partial {
    /// Returns the lines to print below the error of a failed bulk put. They say which messages
    /// were stored, which were not, and how to resume.
    pub(super) fn details(&self, failure: &Failure) -> Vec<String> {
        let (stored, sent) = (self.stored, self.stored + self.unconfirmed);
        let is_unknown = sent > stored && is_uncertain(failure);
        let is_key_reused = failure.code == Some(Code::DuplicateKey);
        let mut details = Vec::new();
        if stored == 0 && !is_unknown && !is_key_reused {
            return details;
        }
        if stored > 0 {
            details.push(format!("stored: {}", numbered("message", 1, stored)));
        }
        if sent > stored {
            let range = numbered("message", stored + 1, sent);
            details.push(match is_unknown {
                true => format!("uncertain: {range} (either all or none were stored)"),
                false => format!("not stored by this attempt: {range}"),
            });
        }
        match self.count {
            Some(count) if sent >= count => {}
            Some(count) => {
                let range = numbered("message", sent + 1, count);
                details.push(format!("not sent: {range}"));
            }
            None => details.push(format!(
                "not sent: any input after message {sent} (empty lines are not counted)"
            )),
        }
        if is_key_reused {
            details.push(KEY_REUSED.to_owned());
        } else if self.has_key {
            details.push(REPEAT_WITH_KEY.to_owned());
            details.push(WINDOW_ENDED.to_owned());
        } else {
            let rest = self.resume_after(stored);
            details.push(match is_unknown {
                true => format!(
                    "to resume, check whether the uncertain messages are on the queue or were \
                     already handled. If so, {after_sent}. If not, {rest}",
                    after_sent = self.resume_after(sent)
                ),
                false => format!("to resume, {rest}"),
            });
            details.push(REPEAT_WITHOUT_KEY.to_owned());
        }
        details
    }

    fn resume_after(&self, done: u64) -> String {
        match self.count {
            Some(count) if done >= count => "nothing remains to be put".to_owned(),
            Some(count) => format!("use --count {}", count - done),
            None => format!("put the input starting at non-empty line {}", done + 1),
        }
    }
}

const KEY_REUSED: &str = "warning: put only the new, changed or lost messages with the new \
    idempotency key. Repeating the whole input with a new key duplicates every message that was \
    already stored";

const REPEAT_WITH_KEY: &str = "to resume, repeat the command with the same key and the whole \
    input. Stored messages are skipped, but a new key would duplicate them";

const WINDOW_ENDED: &str = "if the queue's idempotency-window has ended or is 0s, the same key \
    also duplicates them. In that case, put only the messages that were not stored";

const REPEAT_WITHOUT_KEY: &str = "repeating the whole command duplicates the stored messages; \
    --idempotency-key prevents duplicates only if the first attempt also had the key";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_bulk_put_reports_its_ranges_and_how_to_resume() {
        let check = |stored, count, has_key, code, part: &str| {
            let partial = Partial {
                stored,
                unconfirmed: 2,
                count,
                has_key,
            };
            let text = partial.details(&Failure::coded(code, "failed")).join("\n");
            assert!(text.contains(part), "{text}");
        };
        check(3, None, false, Code::QueueFull, "stored: messages 1 to 3");
        check(3, None, false, Code::QueueFull, "non-empty line 4");
        check(3, Some(9), false, Code::QueueFull, "sent: messages 6 to 9");
        check(3, Some(9), false, Code::QueueFull, "--count 6");
        let unknown = Code::CommitUnknown;
        check(3, None, false, unknown, "uncertain: messages 4 to 5");
        check(0, None, false, unknown, REPEAT_WITHOUT_KEY);
        check(3, None, true, unknown, REPEAT_WITH_KEY);
        check(0, None, true, Code::DuplicateKey, KEY_REUSED);
    }
}
