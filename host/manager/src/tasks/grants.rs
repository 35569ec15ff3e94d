//! What a task may use, and the record of what it was refused, without its secrets.
//!
//! Grants are checked here: a sandbox that translates calls faithfully cannot give a guest more.

use std::sync::Arc;

use oncue_core::names::QueueName;

use super::TaskSession;
use crate::contract::port::PortError;
use crate::observe::masking::MIN_HIDDEN;
use crate::queues::QueueState;
use crate::queues::homes::elsewhere;

/// Different refusals kept in one task record.
const MAX_REFUSALS: usize = 32;

impl TaskSession {
    /// Texts, by their names, that must not stand in the record: secrets of the task.
    pub fn hide(&self, texts: Vec<(String, String)>) {
        if !texts.is_empty() {
            // A task is given its secrets once, when it starts.
            let _ = self.hidden.set(texts);
        }
    }

    /// On a worker, the secrets that came with the task. It must be given no others.
    #[must_use]
    pub fn sent_secrets(&self) -> Option<&[(String, String)]> {
        self.shadow.get().map(|_| self.secrets())
    }

    /// The task's secrets: names and values.
    pub(super) fn secrets(&self) -> &[(String, String)] {
        self.hidden.get().map_or(&[], Vec::as_slice)
    }

    /// Notes that something was asked for without a grant.
    pub fn refused(&self, what: &str) {
        self.refused_times(what, 1);
    }

    pub(super) fn refused_times(&self, what: &str, times: u64) {
        let mut plain = std::borrow::Cow::Borrowed(what);
        for (name, text) in self.hidden.get().into_iter().flatten() {
            if text.len() >= MIN_HIDDEN && plain.contains(text.as_str()) {
                plain = plain
                    .replace(text.as_str(), &format!("[secret {name}]"))
                    .into();
            }
        }
        let what = &*plain;
        let mut refusals = self.refusals.lock();
        if refusals.len() < MAX_REFUSALS || refusals.contains_key(what) {
            let count = refusals.entry(what.to_owned()).or_default();
            *count = count.saturating_add(times);
        }
    }

    /// Records a refusal.
    #[cold]
    pub(super) fn not_granted(&self, verb: &str, queue: &QueueName) -> PortError {
        self.refused(&format!("{verb} {queue}"));
        PortError::NotGranted(format!(
            "process \"{}\" has no grant to {verb} queue \"{queue}\"; add it to grants.{verb} \
             [not-granted]",
            self.spec.process
        ))
    }

    /// The state of a queue that the task may use so; a refusal is recorded.
    pub(crate) fn granted(
        &self,
        verb: &str,
        granted: bool,
        queue: &QueueName,
    ) -> Result<Arc<QueueState>, PortError> {
        if !granted {
            return Err(self.not_granted(verb, queue));
        }
        let queue_state = self.shared.look_up(queue, Arc::clone);
        if self.shared.homes.is_used()
            && let Some(home) = self.shared.home_elsewhere(queue)
        {
            return Err(PortError::Other(elsewhere(queue, &home).message));
        }
        let queue_state = queue_state.or_else(|| self.replay_queue(queue));
        queue_state.ok_or_else(|| {
            let fact = match queue.is_remote() {
                true => "is another manager's, and takes only puts from here",
                false => "is not defined; define it first",
            };
            PortError::UnknownQueue(format!("queue \"{queue}\" {fact} [unknown-queue]"))
        })
    }

    pub(super) fn may_get(&self, queue: &QueueName) -> Result<Arc<QueueState>, PortError> {
        let granted = *queue == self.spec.queue || self.spec.attributes.grants.may_get(queue);
        self.granted("get", granted, queue)
    }

    /// Any grant on a queue lets a handler ask for its depth.
    pub(super) fn may_count(&self, queue: &QueueName) -> Result<Arc<QueueState>, PortError> {
        let grants = &self.spec.attributes.grants;
        let named = self.may_browse(queue) || grants.may_get(queue) || grants.may_put(queue);
        self.granted("browse", named, queue)
    }

    pub(super) fn may_browse(&self, queue: &QueueName) -> bool {
        *queue == self.spec.queue || self.spec.attributes.grants.may_browse(queue)
    }
}
