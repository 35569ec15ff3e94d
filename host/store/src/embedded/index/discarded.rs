//! Reports the non-persistent messages that are lost when the store closes.
//!
//! The store closes at every shutdown, handover and loss of ownership, so one report covers them
//! all. A crash leaves no record of these messages.

use std::cmp::Reverse;

use super::Index;

/// The maximum number of queues that the warning names.
const NAMED_QUEUES_MAX: usize = 10;

impl Index {
    /// Logs a warning if any queue holds non-persistent messages. Call this after the last commit.
    pub(crate) fn warn_of_discarded(&self) {
        let queues = self.queues.values();
        let counts = queues.map(|queue| (queue.name.as_str(), queue.non_persistent.len()));
        if let Some(summary) = summarise(counts) {
            tracing::warn!(
                "this host no longer serves the queues, so it discarded {summary}. To keep such \
                 messages, send them as persistent (delivery mode 2 in AMQP)"
            );
        }
    }
}

/// Describes the total of `counts` and the queues with the most messages. Returns `None` if the
/// total is zero.
fn summarise<'a>(counts: impl Iterator<Item = (&'a str, usize)>) -> Option<String> {
    let mut counts: Vec<_> = counts.filter(|&(_, count)| count > 0).collect();
    let total = match counts.iter().map(|&(_, count)| count).sum::<usize>() {
        0 => return None,
        1 => "1 non-persistent message".to_owned(),
        total => format!("{total} non-persistent messages"),
    };
    counts.sort_unstable_by_key(|&(queue, count)| (Reverse(count), queue));
    let (named, others) = counts.split_at(counts.len().min(NAMED_QUEUES_MAX));
    let mut parts: Vec<String> = named
        .iter()
        .map(|(queue, count)| format!("{count} on queue \"{queue}\""))
        .collect();
    if !others.is_empty() {
        let count: usize = others.iter().map(|&(_, count)| count).sum();
        parts.push(format!("{count} on other queues"));
    }
    Some(format!("{total} ({})", parts.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::summarise;

    #[test]
    fn empty_queues_cause_no_warning() {
        assert_eq!(summarise([("a", 0)].into_iter()), None);
    }

    #[test]
    fn only_the_fullest_queues_are_named() {
        let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
        let summary = summarise(names.into_iter().zip(1..)).expect("a summary");
        let start = "78 non-persistent messages (12 on queue \"l\", 11 on";
        assert!(summary.starts_with(start), "{summary}");
        let end = "3 on queue \"c\", 3 on other queues)";
        assert!(summary.ends_with(end), "{summary}");
    }
}
