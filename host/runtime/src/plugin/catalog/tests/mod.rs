//! The plugins directory without a directory: settled files, scripted checks, a scripted manager.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oncue_core::admission::Demand;
use oncue_core::definition::Style;

use super::super::archive::Record;
use super::super::digest::Digest;
use super::*;

mod claims;
mod dropping;
mod lost_output;
mod packed;
mod restores;
mod rollouts;
mod stored_definitions;
mod versions;

/// A host with one plugins directory.
struct Host {
    catalog: Catalog,
    /// What the disk remembers.
    records: BTreeMap<PluginName, Record>,
    /// Trials that nobody has done yet.
    jobs: Vec<CheckJob>,
    /// What the manager took, by plugin.
    published: BTreeMap<PluginName, Update>,
    /// The number of accepted updates that had definitions.
    redefinitions: usize,
    /// What the manager was told in all.
    updates: Vec<String>,
    /// What the manager refuses, by plugin.
    refusals: BTreeMap<PluginName, String>,
    /// Whether those refusals cover exactly the updates that have definitions.
    refuses_definitions: bool,
    answers: Vec<(RollbackId, Result<Digest, String>)>,
    warnings: Vec<String>,
}

const CAPACITY: Capacity = Capacity {
    total: Demand {
        memory: 1 << 30,
        fuel: 20_000_000_000,
    },
    table_elements: 100_000,
};

fn name(text: &str) -> PluginName {
    PluginName::new(text).expect("a name")
}

impl Host {
    fn new() -> Self {
        Self::after_restart(BTreeMap::new())
    }

    fn after_restart(records: BTreeMap<PluginName, Record>) -> Self {
        Self {
            catalog: Catalog::new(CAPACITY, records.clone()),
            records,
            jobs: Vec::new(),
            published: BTreeMap::new(),
            redefinitions: 0,
            updates: Vec::new(),
            refusals: BTreeMap::new(),
            refuses_definitions: false,
            answers: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Files settle: components by their text, manifests by theirs, `-` for gone. In a component's
    /// text an embedded manifest follows after `|`.
    fn files(&mut self, files: &[(&str, &str)]) {
        for (file, text) in files {
            let state = match (*text, file.strip_suffix(".toml")) {
                ("-", _) => None,
                ("unreadable", _) => {
                    Some(FileState::Unreadable("cannot be opened".to_owned().into()))
                }
                (text, Some(stem)) => {
                    let manifest = ManifestFile::read(text.as_bytes(), file, &name(stem));
                    Some(FileState::Manifest(Arc::new(manifest)))
                }
                (text, None) => {
                    let embedded = text.split_once('|').map(|(_, manifest)| {
                        let stem = file.trim_end_matches(".wasm");
                        let source_name = super::super::packed::source_name(file);
                        ManifestFile::read(manifest.as_bytes(), &source_name, &name(stem))
                    });
                    let digest = Digest::of(text.as_bytes());
                    Some(FileState::Component(digest, embedded.map(Arc::new)))
                }
            };
            self.catalog.settled(file, state);
        }
        self.turn();
    }

    /// Decides until there is nothing to do, without doing any trial.
    fn turn(&mut self) {
        for _ in 0..20 {
            let actions = self.catalog.decide();
            if actions.is_empty() {
                return;
            }
            self.perform(actions);
        }
        panic!("it does not come to rest: {:?}", self.updates);
    }

    fn perform(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Check(job) => self.jobs.push(*job),
                Action::Publish(update) => {
                    let is_refusable = match update.state {
                        _ if self.refuses_definitions => update.definitions.is_some(),
                        ServingState::Quarantined { .. } | ServingState::Removed => false,
                        _ => true,
                    };
                    let answer = match self.refusals.get(&update.plugin) {
                        Some(reason) if is_refusable => Err(Refusal::from(reason.clone())),
                        _ => Ok(()),
                    };
                    if answer.is_ok() {
                        self.redefinitions += usize::from(update.definitions.is_some());
                        self.updates
                            .push(format!("{} {}", update.plugin, word(&update.state)));
                        if update.state == ServingState::Removed {
                            self.published.remove(&update.plugin);
                        } else {
                            self.published
                                .insert(update.plugin.clone(), (*update).clone());
                        }
                    }
                    let after = self.catalog.published(*update, answer);
                    self.perform(after);
                }
                Action::Remember(plugin, record) => {
                    self.records.insert(plugin, record);
                }
                Action::Forget(plugin) => {
                    self.records.remove(&plugin);
                }
                Action::Answer(id, result) => {
                    let result = result.map_err(|(code, text)| format!("{text} [{code}]"));
                    self.answers.push((id, result));
                }
                Action::Warn(text) => self.warnings.push(text),
            }
        }
    }

    /// Does all trials: a component whose text starts with `bad` is refused, with `late` the host
    /// fails, all others are good. A text that starts with `command` is in command style.
    fn work(&mut self, texts: &[&str]) {
        let known: BTreeMap<Digest, &str> = texts
            .iter()
            .map(|text| (Digest::of(text.as_bytes()), *text))
            .collect();
        while !self.jobs.is_empty() {
            for job in std::mem::take(&mut self.jobs) {
                assert!(self.catalog.awaits(&job.plugin, &job.key));
                let text = known.get(&job.key.component).copied().unwrap_or("good");
                let result = if text.starts_with("bad") {
                    Err(CheckError::Refused(Refusal::verbatim(format!(
                        "\"{}\" is {text} [plugin-refused]",
                        job.file
                    ))))
                } else if text.starts_with("late") {
                    Err(CheckError::host("no room".to_owned()))
                } else {
                    let style = match text.starts_with("command") {
                        true => Style::Command,
                        false => Style::Message,
                    };
                    Ok(Passed {
                        style,
                        facts: Vec::new(),
                    })
                };
                self.catalog.checked(&job.plugin, job.key, result);
            }
            self.turn();
        }
    }

    /// Demands the state of a plugin as the manager has it: `ready TEXT`, `quarantined`,
    /// `quarantined TEXT` (TEXT serves), `compiling`, `missing`, `none`.
    fn check(&self, plugin: &str, wanted: &str) {
        let got = self
            .published
            .get(&name(plugin))
            .map_or("none".to_owned(), |update| {
                let word = word(&update.state);
                match update.state.serving() {
                    Some(version) => format!("{word} {}", version.component.short()),
                    None => word.to_owned(),
                }
            });
        let wanted = match wanted.split_once(' ') {
            Some((word, text)) => format!("{word} {}", Digest::of(text.as_bytes()).short()),
            None => wanted.to_owned(),
        };
        assert_eq!(
            got,
            wanted,
            "plugin {plugin}: {:#?}",
            self.published.get(&name(plugin))
        );
    }

    fn reason(&self, plugin: &str) -> String {
        match self
            .published
            .get(&name(plugin))
            .map(|update| &update.state)
        {
            Some(ServingState::Quarantined { reason, .. }) => reason.to_string(),
            other => panic!("{plugin} is not quarantined but {other:?}"),
        }
    }

    /// The queues that the manager has bound to a plugin by its last update.
    fn queues(&self, plugin: &str) -> Vec<String> {
        let update = self.published.get(&name(plugin)).expect("told of");
        let definitions = update.definitions.as_ref().expect("definitions");
        definitions
            .queues
            .iter()
            .map(|(queue, _)| queue.to_string())
            .collect()
    }
}

fn word(state: &ServingState) -> &'static str {
    match state {
        ServingState::Compiling => "compiling",
        ServingState::Ready(_) => "ready",
        ServingState::Quarantined { .. } => "quarantined",
        ServingState::Missing => "missing",
        ServingState::Removed => "removed",
    }
}
