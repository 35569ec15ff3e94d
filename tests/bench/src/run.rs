//! Collects the samples of a benchmark run, and computes figures, ratios and verdicts from them.
//!
//! A scenario measures every contender once per round, so that machine noise affects them equally.
//! A figure is the median of its samples. A ratio is the median of the per-round ratios. A verdict
//! compares a figure with its target.

use std::collections::HashMap;

use crate::figures::{Figure, Figures, Verdict, median, spread};

/// The default number of rounds per scenario.
const ROUNDS: usize = 5;

/// The number of rounds with `--quick`.
const QUICK_ROUNDS: usize = 3;

/// The target that a figure should meet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

/// A target that is checked when the scenario ends.
struct Promise {
    name: String,
    figure: String,
    bound: Bound,
}

/// The options and collected samples of one benchmark run.
#[derive(Default)]
pub(crate) struct Run {
    /// Whether `--quick` was given, in which case each scenario should end within a minute.
    pub(crate) quick: bool,
    /// The number of rounds, if `--rounds` was given.
    pub(crate) rounds: Option<usize>,
    /// The `--only` filters. A contender runs if its name contains any of them, or if there are
    /// none.
    pub(crate) only: Vec<String>,
    pub(crate) figures: Figures,
    scenario: &'static str,
    /// Whether the current round is a warm-up, whose samples are discarded.
    warming: bool,
    samples: Vec<(String, &'static str, Vec<f64>)>,
    known: HashMap<String, usize>,
    promises: Vec<Promise>,
}

impl Run {
    /// Starts collecting samples for `scenario`.
    pub(crate) fn begin(&mut self, scenario: &'static str) {
        self.scenario = scenario;
        self.warming = false;
    }

    /// Starts a round, for scenarios that run one more round than [`Run::rounds`]. Round 0 is a
    /// warm-up whose samples and notes are discarded. It touches the memory that later rounds
    /// reuse, because on a virtual machine a first page fault can cost more than handling a
    /// message.
    pub(crate) fn begin_round(&mut self, round: usize) {
        self.warming = round == 0;
    }

    /// Returns the number of measured rounds.
    pub(crate) fn rounds(&self) -> usize {
        let usual = if self.quick { QUICK_ROUNDS } else { ROUNDS };
        self.rounds.unwrap_or(usual).max(1)
    }

    /// Returns `quick` in a quick run, and `full` otherwise.
    pub(crate) fn size<T>(&self, full: T, quick: T) -> T {
        if self.quick { quick } else { full }
    }

    /// Returns whether `--only` selects this contender. Baselines may run regardless.
    pub(crate) fn wants(&self, contender: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|part| contender.contains(part))
    }

    /// Returns the contenders' indexes in the order for `round`. Each round starts with a different
    /// contender.
    #[expect(
        clippy::unused_self,
        reason = "an order of the run's, should it come to know better"
    )]
    pub(crate) fn order(&self, round: usize, contenders: usize) -> Vec<usize> {
        (0..contenders)
            .map(|turn| (turn + round) % contenders.max(1))
            .collect()
    }

    /// Records this round's sample for the figure `name`.
    pub(crate) fn sample(&mut self, name: &str, value: f64, unit: &'static str) {
        if self.warming {
            return;
        }
        let next = self.samples.len();
        let place = *self.known.entry(name.to_owned()).or_insert(next);
        if place == next {
            self.samples.push((name.to_owned(), unit, Vec::new()));
        }
        if let Some((_, _, values)) = self.samples.get_mut(place) {
            values.push(value);
        }
    }

    /// Adds a figure named `of/to`, whose samples are the per-round ratios of the two figures.
    pub(crate) fn ratio(&mut self, of: &str, to: &str) {
        let ratios: Vec<f64> = self
            .values(of)
            .iter()
            .zip(self.values(to))
            .map(|(of, to)| of / to)
            .collect();
        for ratio in ratios {
            self.sample(&format!("{of}/{to}"), ratio, "ratio");
        }
    }

    /// Returns the samples recorded so far for the figure `name`.
    pub(crate) fn values(&self, name: &str) -> &[f64] {
        let place = self
            .known
            .get(name)
            .and_then(|place| self.samples.get(*place));
        place.map_or(&[], |(_, _, values)| values)
    }

    /// Sets a target for one of this scenario's figures. The result is printed at the end as
    /// `verdict <scenario>.<name> <value> <bound> ok|missed`, and never fails the run. A figure
    /// that was not measured gets no verdict.
    pub(crate) fn verdict(&mut self, name: &str, figure: &str, bound: Bound) {
        self.promises.push(Promise {
            name: name.to_owned(),
            figure: figure.to_owned(),
            bound,
        });
    }

    /// Reports the settings with which a contender ran.
    pub(crate) fn note(&mut self, what: &str, text: &str) {
        if self.warming {
            return;
        }
        println!("note {}.{what} {text}", self.scenario);
        self.figures
            .note(&format!("{}.{what}", self.scenario), text);
    }

    /// Ends the current scenario, and prints and records its figures and verdicts.
    pub(crate) fn end(&mut self) {
        let promises = std::mem::take(&mut self.promises);
        let held = promises.into_iter().filter_map(|promise| {
            let values = self.values(&promise.figure);
            let value = (!values.is_empty()).then(|| median(values.to_vec()))?;
            let (text, ok) = match promise.bound {
                Bound::AtMost(bound) => (format!("<={bound}"), value <= bound),
                Bound::AtLeast(bound) => (format!(">={bound}"), value >= bound),
            };
            Some(Verdict {
                name: format!("{}.{}", self.scenario, promise.name),
                figure: format!("{}.{}", self.scenario, promise.figure),
                value,
                bound: text,
                ok,
            })
        });
        let held: Vec<_> = held.collect();
        self.known.clear();
        for (name, unit, values) in std::mem::take(&mut self.samples) {
            let (low, high) = spread(&values);
            self.figures.add(Figure {
                name: format!("{}.{name}", self.scenario),
                value: median(values.clone()),
                unit,
                low,
                high,
                samples: values,
            });
        }
        for verdict in held {
            self.figures.judge(verdict);
        }
    }
}
