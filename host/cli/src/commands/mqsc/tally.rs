//! What became of a whole script. Most of a dump is channels and rights, so the few queues that
//! did not come over are named apart from those.

use std::collections::BTreeMap;

use super::Report;

/// Unknown words and unreadable commands after which a script is given up.
const MAX_UNKNOWN: usize = 1_000;

/// Refused commands whose lines are listed at the end.
const LISTED: usize = 20;

/// The commands so far.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) done: usize,
    pub(super) refused: usize,
    unknown: usize,
    /// Commands about objects that do not exist here, by kind.
    foreign: BTreeMap<String, usize>,
    /// Where the other refused commands begin.
    lines: Vec<usize>,
}

impl Tally {
    /// Counts the command that begins at `line`.
    pub(super) fn add(&mut self, line: usize, report: &Report) {
        if !report.refused {
            self.done += 1;
            return;
        }
        self.refused += 1;
        self.unknown += report.unknown;
        match &report.foreign {
            Some(kind) => *self.foreign.entry(kind.clone()).or_default() += 1,
            None => self.lines.push(line),
        }
    }

    /// Whether so much was not understood that the rest is not worth reading.
    pub(super) fn gives_up(&self) -> bool {
        self.unknown >= MAX_UNKNOWN
    }

    /// What was refused, in a few sentences.
    pub(super) fn refusals(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        if !self.foreign.is_empty() {
            let kinds = self.foreign.iter();
            let kinds: Vec<_> = kinds
                .map(|(kind, count)| format!("{count} {kind}"))
                .collect();
            sentences.push(format!("without a counterpart here: {}", kinds.join(", ")));
        }
        let Some(last) = self.lines.last() else {
            sentences.push("no local queue and no process was refused".to_owned());
            return sentences;
        };
        let lines: Vec<_> = self
            .lines
            .iter()
            .take(LISTED)
            .map(usize::to_string)
            .collect();
        let more = if self.lines.len() > LISTED {
            ", ..."
        } else {
            ""
        };
        sentences.push(format!("to correct: line {}{more}", lines.join(", ")));
        if self.gives_up() {
            sentences.push(format!(
                "nothing after line {last} was done: {MAX_UNKNOWN} words were not understood; is \
                 the file MQSC?"
            ));
        }
        sentences
    }
}
