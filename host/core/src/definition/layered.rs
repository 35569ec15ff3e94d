//! Layered definitions: defaults, overridden by a manifest, overridden by an operator.
//!
//! A plugin's manifest sets the lower layer of values, and may replace that layer at each reload.
//! An operator's changes override the manifest's values until the changes are reset. A layer holds
//! only values that were set explicitly. Equal layers can share one allocation (see `pool`).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::attributes::Patch;
use super::fault::Fault;
use super::process::{ProcessAttributes, ProcessPatch};
use super::queue::{QueueAttributes, QueuePatch};
use super::words::Usage;
use crate::names::QueueName;

/// Where the value of an attribute comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// The built-in default.
    Default,
    /// The plugin's manifest.
    Manifest,
    /// An operator set the value, through the HTTP API or the command line.
    Operator,
}

/// A queue, process or channel definition as it is stored. It keeps the values from the plugin's
/// manifest separate from the operator's values, which override them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    bound(
        serialize = "P: Serialize",
        deserialize = "P: Deserialize<'de> + Default"
    )
)]
pub struct Layered<P> {
    /// The values set by the plugin's manifest.
    #[serde(with = "shared")]
    pub base: Arc<P>,
    /// The values set by an operator, which override the manifest's.
    #[serde(with = "shared")]
    pub overlay: Arc<P>,
}

/// Serde helpers that serialize an `Arc<P>` exactly like a `P`.
mod shared {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<P: Serialize, S: Serializer>(
        layer: &Arc<P>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        layer.serialize(serializer)
    }

    pub(super) fn deserialize<'de, P: Deserialize<'de>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Arc<P>, D::Error> {
        P::deserialize(deserializer).map(Arc::new)
    }
}

/// The definition of a queue.
pub type QueueDefinition = Layered<QueuePatch>;

/// The definition of a process.
pub type ProcessDefinition = Layered<ProcessPatch>;

impl<P: Patch> Layered<P> {
    /// Creates a definition from a manifest's values.
    #[must_use]
    pub fn from_manifest(base: P) -> Self {
        Self {
            base: Arc::new(base),
            overlay: Arc::default(),
        }
    }

    /// Creates a definition that has no manifest values, only the attributes that an operator sets
    /// in `changes`. Entries that reset an attribute to its default have no effect.
    #[must_use]
    pub fn from_operator(changes: &P) -> Self {
        let mut definition = Self {
            base: Arc::default(),
            overlay: Arc::default(),
        };
        definition.alter(changes);
        definition
    }

    /// Returns the effective attribute values.
    #[must_use]
    pub fn resolve(&self) -> P::Attributes {
        let mut attributes = P::Attributes::default();
        self.base.apply(&mut attributes);
        self.overlay.apply(&mut attributes);
        attributes
    }

    /// Returns where the named attribute's value comes from: an operator, the manifest or the
    /// default. An unknown name gives `Default`.
    #[must_use]
    pub fn origin(&self, name: &str) -> Origin {
        if self.overlay.sets(name) {
            Origin::Operator
        } else if self.base.sets(name) {
            Origin::Manifest
        } else {
            Origin::Default
        }
    }

    /// Applies an operator's changes. Each change either overrides an attribute or removes the
    /// override, which restores the manifest's value or the default.
    pub fn alter(&mut self, changes: &P) {
        Arc::make_mut(&mut self.overlay).merge(changes);
    }

    /// Validates the constraints between the effective values, and returns the violations.
    #[must_use]
    pub fn check(&self) -> Vec<Fault> {
        P::check(&self.resolve())
    }
}

impl QueueDefinition {
    /// Validates the definition as [`check`](Layered::check) does, plus the constraints that depend
    /// on the queue's name.
    #[must_use]
    pub fn check_for(&self, queue: &QueueName) -> Vec<Fault> {
        let attributes: QueueAttributes = self.resolve();
        let mut faults = attributes.check();
        if self.base.sets("home") {
            faults.push(Fault::new(
                "home",
                "(the queue manager that stores the queue) can only be set by an operator, not by \
                 a plugin; remove it from the manifest",
            ));
        } else if attributes.home.is_some()
            && (queue.is_reserved() || attributes.usage != Usage::Normal)
        {
            faults.push(Fault::new(
                "home",
                "cannot be set on a system queue or a transmission queue, because such queues are \
                 always stored on their own queue manager; remove it",
            ));
        }
        if attributes.backout_queue.as_ref() == Some(queue) {
            let message = format!(
                "is \"{queue}\", the queue itself; name another queue, or use \"\" for the \
                 dead-letter queue"
            );
            faults.push(Fault::new("backout-queue", message));
        }
        if queue.is_remote() {
            let message =
                "names a queue on another queue manager; such a queue cannot be defined here, so \
                 define the queue on that queue manager"
                    .to_owned();
            faults.push(Fault {
                path: Vec::new(),
                message,
            });
        }
        if let Some(backout) = attributes.backout_queue.filter(QueueName::is_remote) {
            let message = format!(
                "is \"{backout}\", but it must be a local queue, named without \"@\"; for the \
                 queue on this queue manager, write \"{local}\"",
                local = backout.local()
            );
            faults.push(Fault::new("backout-queue", message));
        }
        let has_other_use = queue.is_reserved()
            || attributes.process.is_some()
            || attributes.schedule.is_some()
            || attributes.receives_alarms;
        if attributes.usage == Usage::Transmission && has_other_use {
            let message = "is \"transmission\", but this queue already has another use. A \
                transmission queue cannot be a system queue, have a process or a schedule, or \
                receive alarms. Either set usage to \"normal\" or use another queue";
            faults.push(Fault::new("usage", message));
        }
        faults
    }
}

impl ProcessDefinition {
    /// Returns warnings about values that are valid but probably unintended.
    #[must_use]
    pub fn warnings(&self) -> Vec<Fault> {
        let attributes: ProcessAttributes = self.resolve();
        attributes.warnings()
    }
}
