//! What a worker says of itself, and what its token says of it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{HOST, MAX_LABELS, WORKER};
use crate::admission::Resources;
use crate::definition::Pattern;
use crate::names::{Label, QueueName, WorkerName};

/// Most component versions that one worker holds.
pub const MAX_COMPONENTS: usize = 4_096;

/// Most threads of one worker.
const MAX_THREADS: u32 = 4_096;

/// Longest version and digest, bytes.
const MAX_WORD: usize = 128;

/// What is kept of a worker's account of a failure, characters.
const MAX_REASON: usize = 400;

/// What a worker says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Offer {
    pub name: WorkerName,
    /// Of its program.
    pub version: String,
    /// Beside `worker` and its name.
    pub labels: BTreeSet<Label>,
    pub capacity: Resources,
    /// Tasks that it runs at the same time; more of them take turns.
    pub threads: u32,
    /// Tasks that its sandbox holds, those that have lent their slots included.
    pub instances: Option<u32>,
    /// By digest: loaded, or why not. One that is still being loaded is absent.
    pub components: BTreeMap<String, Result<(), String>>,
    /// It is stopping: its tasks end at their next boundary, and its going raises no alarm.
    pub is_leaving: bool,
}

impl Offer {
    /// A worker of this version, without labels, that has loaded nothing.
    #[must_use]
    pub fn new(name: WorkerName, capacity: Resources, threads: u32) -> Self {
        Self {
            name,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            labels: BTreeSet::new(),
            capacity,
            threads,
            instances: None,
            components: BTreeMap::new(),
            is_leaving: false,
        }
    }

    /// The offer within its bounds, and fit to be shown.
    ///
    /// # Errors
    /// What is wrong, and what to do.
    pub fn checked(mut self) -> Result<Self, String> {
        if let Some(fault) = self.fault() {
            return Err(format!("worker \"{}\" {fault}", self.name));
        }
        for loaded in self.components.values_mut() {
            if let Err(why) = loaded {
                *why = one_line(why);
            }
        }
        Ok(self)
    }

    fn fault(&self) -> Option<String> {
        let is_word =
            |text: &String| text.len() <= MAX_WORD && text.bytes().all(|it| it.is_ascii_graphic());
        let (labels, components) = (self.labels.len(), self.components.len());
        Some(if [HOST, WORKER].contains(&self.name.as_str()) {
            "has a built-in label for a name; choose another name".to_owned()
        } else if self.labels.contains(HOST) {
            format!("has the label \"{HOST}\", which only the host has; remove it")
        } else if labels > MAX_LABELS {
            format!("has {labels} labels; use at most {MAX_LABELS}")
        } else if !(1..=MAX_THREADS).contains(&self.threads) {
            format!("has {} threads; use 1 to {MAX_THREADS}", self.threads)
        } else if components > MAX_COMPONENTS {
            format!("holds {components} components; keep at most {MAX_COMPONENTS}")
        } else if !is_word(&self.version) || !self.components.keys().all(is_word) {
            format!("names a malformed version or digest; use at most {MAX_WORD} ASCII characters")
        } else {
            return None;
        })
    }

    /// Whether the component of this digest is loaded.
    #[must_use]
    pub fn has(&self, digest: &str) -> bool {
        self.components.get(digest).is_some_and(Result::is_ok)
    }
}

/// The start of what another machine said, without line breaks and terminal controls.
pub(super) fn one_line(text: &str) -> String {
    let start = text.chars().take(MAX_REASON);
    start
        .map(|it| if it.is_control() { ' ' } else { it })
        .collect()
}

/// What a worker's token allows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkerRights {
    /// Whose token it is.
    pub identity: String,
    /// Queues whose tasks it may run.
    pub queues: Vec<Pattern>,
    /// Secrets that it may be given.
    pub secrets: Vec<Pattern>,
}

impl WorkerRights {
    /// Every queue, the manager's own too, and every secret.
    #[must_use]
    pub fn all(identity: &str) -> Self {
        let all: Vec<_> = ["*", "oncue.*"]
            .into_iter()
            .flat_map(Pattern::new)
            .collect();
        Self {
            identity: identity.to_owned(),
            queues: all.clone(),
            secrets: all,
        }
    }

    #[must_use]
    pub fn covers_queue(&self, queue: &QueueName) -> bool {
        self.queues.iter().any(|pattern| pattern.matches(queue))
    }

    /// Names of secrets are matched as those of queues are.
    #[must_use]
    pub fn covers_secret(&self, secret: &str) -> bool {
        QueueName::new(secret).is_ok_and(|name| self.secrets.iter().any(|it| it.matches(&name)))
    }

    /// The first of these secrets that is not covered.
    #[must_use]
    pub fn withheld<'a>(&self, secrets: &'a [String]) -> Option<&'a str> {
        let mut names = secrets.iter().map(String::as_str);
        names.find(|name| !self.covers_secret(name))
    }
}
