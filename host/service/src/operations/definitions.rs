//! Changes the definitions of queues, one at a time or as a set.

use std::collections::{BTreeMap, BTreeSet};

use oncue_access::audit::Entry;
use oncue_access::identity::{ExchangeRight, Right};
use oncue_access::quota::share_of;
use oncue_core::code::Code;
use oncue_core::definition::{Conditional, QueuePatch, Raw};
use oncue_core::exchange::Destination;
use oncue_core::names::QueueName;
use oncue_manager::ApiError;
use oncue_manager::contract::definition_set::{Defined, DefinitionChange, DefinitionSet};
use oncue_manager::contract::status::QueueView;

use super::diversion::can_divert;
use super::facet::facet;
use crate::error::{Result, internal};
use crate::journal::Record;
use crate::need::printable;
use crate::operation::Operation::*;
use crate::redaction;
use crate::session::Subject::*;

facet!(Definitions, definitions, "definitions");

/// The names of the queue attributes that can cause puts to be rejected, such as `max-depth`.
pub(super) const REFUSING_ATTRIBUTES: [&str; 6] = [
    "default-persistence",
    "idempotency-window",
    "max-depth",
    "max-message-length",
    "put",
    "usage",
];

/// Returns whether `patch` touches any of the [`REFUSING_ATTRIBUTES`], such as `max-depth`, which
/// can make a queue reject messages.
fn can_restrict(patch: &QueuePatch) -> bool {
    patch.max_depth.is_some()
        || patch.max_message_length.is_some()
        || patch.idempotency_window.is_some()
        || patch.default_persistent.is_some()
        || patch.put.is_some()
        || patch.usage.is_some()
}

fn queue_name(text: &str) -> Result<QueueName> {
    QueueName::new(text).map_err(|error| ApiError::verbatim(error.code(), error.to_string()))
}

impl Definitions<'_> {
    /// Returns a queue's current definition and status, after checking that the client may edit the
    /// definition. Changes nothing.
    pub async fn prepare(self, queue: &QueueName) -> Result<QueueView> {
        let work = self.handle().queues().get(queue.clone());
        let mut view = self
            .perform(PrepareDefinition, OnQueue(queue), work)
            .await?;
        redaction::queue(self.identity(), &mut view);
        Ok(view)
    }

    /// Creates a queue or patches an existing one. Also returns whether it was created.
    pub async fn define_queue(
        self,
        queue: &QueueName,
        change: impl Into<Conditional<QueuePatch>>,
    ) -> Result<(QueueView, bool)> {
        let mut change = change.into();
        let work = async {
            self.remove_repeated_backout(queue, &mut change.patch);
            self.check_patch(queue, &change.patch).await?;
            self.check_creation(BTreeSet::from([queue.clone()])).await?;
            self.handle().queues().define(queue.clone(), change).await
        };
        let (mut view, is_new) = self
            .perform(DefineQueue, OnQueue(queue), self.serialized(work))
            .await?;
        redaction::queue(self.identity(), &mut view);
        Ok((view, is_new))
    }

    /// Patches an existing queue.
    pub async fn alter_queue(
        self,
        queue: &QueueName,
        change: impl Into<Conditional<QueuePatch>>,
    ) -> Result<QueueView> {
        let mut change = change.into();
        let work = async {
            self.remove_repeated_backout(queue, &mut change.patch);
            self.check_patch(queue, &change.patch).await?;
            self.handle().queues().alter(queue.clone(), change).await
        };
        let mut view = self
            .perform(AlterQueue, OnQueue(queue), self.serialized(work))
            .await?;
        redaction::queue(self.identity(), &mut view);
        Ok(view)
    }

    /// Replaces all operator-set attributes of a queue. Fails unless the resulting changes are
    /// exactly the `agreed` changes that the user previewed.
    pub async fn replace_queue(
        self,
        queue: &QueueName,
        values: QueuePatch,
        agreed: Vec<DefinitionChange>,
    ) -> Result<Vec<DefinitionChange>> {
        let work = async {
            self.check_changes(&agreed).await?;
            self.check_creation(BTreeSet::from([queue.clone()])).await?;
            let set = DefinitionSet {
                queues: vec![(queue.clone(), values)],
                ..DefinitionSet::default()
            };
            self.handle().apply_definitions(set, agreed).await
        };
        self.perform(DefineQueue, OnQueue(queue), self.serialized(work))
            .await
    }

    /// Deletes a queue, and returns how many messages it held.
    pub async fn delete_queue(self, queue: &QueueName, force: bool) -> Result<u64> {
        let work = async {
            self.check_deletion(queue).await?;
            self.check_not_exclusive(queue)?;
            self.handle().queues().delete(queue.clone(), force).await
        };
        let count = |count: &u64, entry: &mut Entry| entry.messages = Some(*count);
        self.perform_with(DeleteQueue, OnQueue(queue), work, count)
            .await
    }

    /// Fails if `queue` is exclusive to a connection, unless the client is an operator or
    /// administrator. Call this before deleting the queue.
    fn check_not_exclusive(self, queue: &QueueName) -> Result<()> {
        let declaration = self.handle().declared().declaration(queue);
        let is_exclusive = declaration.is_some_and(|it| it.exclusive);
        if !is_exclusive || self.identity().role.gives(Right::Define) {
            return Ok(());
        }
        let text = format!(
            "queue \"{queue}\" is exclusive to an AMQP connection; close that connection, or ask \
             an operator to delete the queue"
        );
        Err(ApiError::new(Code::QueueLocked, text))
    }

    /// Fails if `queues` would create a queue with a reserved name prefix, such as `amq.gen-`.
    async fn check_not_server_named(self, queues: &BTreeSet<QueueName>) -> Result<()> {
        // These prefixes mark reply queues, to which handlers may send without any permission. That
        // is safe only while the names are unguessable, so the server must generate them.
        for queue in queues {
            if queue.is_server_named() && self.handle().queues().get(queue.clone()).await.is_err() {
                let text = format!(
                    "queue \"{queue}\" has a prefix that is reserved for names that the host \
                     generates; choose a name without \"amq.\""
                );
                return Err(ApiError::new(Code::ReservedName, text));
            }
        }
        Ok(())
    }

    /// Checks that the client may delete `queue`. The caller must check the `define` right on the
    /// queue separately.
    ///
    /// Deleting a queue with a `target` or `home` attribute requires `define` on all queues. This
    /// also fails if the deletion could expose messages that the client may not read, or would
    /// remove a binding that it may not see or an override that it may not undo.
    pub(super) async fn check_deletion(self, queue: &QueueName) -> Result<()> {
        // Deleting resets every attribute, and these two affect more than this queue.
        if let Ok(view) = self.handle().queues().get(queue.clone()).await
            && (view.attributes.target.is_set() || view.attributes.home.is_some())
        {
            let attribute = match view.attributes.home {
                Some(_) => "home",
                None => "target",
            };
            self.require_everywhere(Right::Define).map_err(|error| {
                let text = format!(
                    "token \"{token}\" may not delete queue \"{queue}\", which has a \
                     \"{attribute}\". The deletion resets that attribute, which affects more than \
                     this queue, so it needs the right \"define\" on all queues. Ask an operator, \
                     or use a token created with --define '*'",
                    token = self.identity().name
                );
                ApiError::new(error.code, text)
            })?;
        }
        self.check_queue_change(queue)?;
        self.check_bindings_of_queue(queue)?;
        self.check_fallback_of_deletion(queue)?;
        self.check_overrides_of_deletion(queue).await
    }

    /// Returns what a set of definitions would change, if the caller may make those changes.
    pub async fn preview(self, mut set: DefinitionSet) -> Result<Vec<DefinitionChange>> {
        set.creator = self.exchanges().creator();
        let work = async {
            self.check_topology(&set)?;
            for (name, it) in &set.topology.exchanges {
                self.check_auto_delete(name, &it.definition).await?;
            }
            for (queue, _) in &set.queues {
                self.require(Right::Define, queue)?;
            }
            if !set.processes.is_empty() {
                self.require_everywhere(Right::Bind)?;
            }
            if !(set.channels.is_empty() && set.databases.is_empty()) {
                self.require_everywhere(Right::Admin)?;
            }
            let changes = self.handle().look_at_definitions(set).await?;
            self.check_changes(&changes).await?;
            Ok(changes)
        };
        self.perform(LookAtDefinitions, OnHost, work).await
    }

    /// Applies a set of definitions atomically. Each changed definition gets an audit entry.
    pub async fn apply(self, mut set: DefinitionSet) -> Result<Vec<DefinitionChange>> {
        set.creator = self.exchanges().creator();
        let alters_exchanges = !set.topology.exchanges.is_empty();
        let change = async {
            // The manager makes only the changes that were checked, so nothing slips in between.
            let agreed = self.preview(set.clone()).await?;
            let queues = set.queues.iter().map(|(queue, _)| queue);
            let queues = queues
                .chain(set.topology.declared.keys())
                .cloned()
                .collect();
            self.check_creation(queues).await?;
            self.handle().apply_definitions(set, agreed).await
        };
        let work = async {
            let _altering = match alters_exchanges {
                true => Some(self.limits().altering_exchange.lock().await),
                false => None,
            };
            self.serialized(change).await
        };
        let changes = self.perform(ApplyDefinitions, OnHost, work).await?;
        let changed = changes
            .iter()
            .map(|it| (it.what.as_str(), it.name.as_str()));
        let mut records = Vec::new();
        for (what, name) in BTreeSet::from_iter(changed) {
            let record = match what {
                "binding" => Record::new("binding-add", &printable(name), None),
                "exchange" => Record::new("exchange-define", &printable(name), None),
                _ => Record::new(&format!("{what}-define"), name, None),
            };
            records.push(record);
        }
        match &self.journal {
            // These entries precede the entry of the request as a whole.
            Some(journal) => {
                let mut pending = journal.lock();
                records.append(&mut pending.performed);
                pending.performed = records;
            }
            None => records.into_iter().for_each(|record| self.write(record)),
        }
        Ok(changes)
    }

    /// Checks that the `new` queues may be created and fit within the client's queue quota.
    ///
    /// Administrators and operators have no quota.
    async fn check_creation(self, mut new: BTreeSet<QueueName>) -> Result<()> {
        // The store does not record who created a queue, so the client's usage is the number of
        // queues on which it has the `define` right.
        self.check_not_server_named(&new).await?;
        let (identity, limits) = (self.identity(), self.limits());
        if identity.role.gives(Right::Define) {
            return Ok(());
        }
        let (mut own, mut left) = (0, limits.bounds.queues);
        for flow in self.handle().queues().flows() {
            new.remove(&flow.queue);
            if identity.may_on(Right::Define, &flow.queue) {
                own += 1;
            } else {
                left = left.saturating_sub(1);
            }
        }
        let share = share_of(left);
        if new.is_empty() || own + new.len() <= share {
            return Ok(());
        }
        let detail = format!(
            "token \"{token}\" cannot define more queues, because it has used {own} of its quota \
             of {share} queues. The quota counts all queues that the token has the right to \
             define. Delete some queues, or ask an operator to define the new ones",
            token = identity.name
        );
        Err(ApiError::new(Code::TooManyDefinitions, detail))
    }

    /// Checks that the client may create the AMQP exchanges, queues and bindings in `set`. The
    /// required rights are the same as for creating each object individually.
    fn check_topology(self, set: &DefinitionSet) -> Result<()> {
        let topology = &set.topology;
        for (name, it) in &topology.exchanges {
            self.check_exchange(name, &it.definition, &it.subscribers)?;
        }
        for (queue, declaration) in &topology.declared {
            self.require(Right::Define, queue)?;
            self.declared()
                .check_dead_lettering(&declaration.arguments)?;
            self.check_diversion(queue, &declaration.arguments)?;
        }
        // Changes to existing declared queues are checked later, once it is known what changes.
        for (queue, patch) in &set.queues {
            if topology.declared.contains_key(queue)
                && self.handle().declared().declaration(queue).is_none()
                && let Raw::Table(attributes) = patch.to_raw()
                && let Some((name, _)) = attributes
                    .iter()
                    .find(|(name, _)| REFUSING_ATTRIBUTES.contains(&name.as_str()))
            {
                self.check_restriction(queue, name)?;
            }
        }
        let patches = set.queues.iter().filter(|(_, patch)| can_restrict(patch));
        let restricted = BTreeSet::from_iter(patches.map(|(queue, _)| queue));
        for binding in &topology.bindings {
            if let Destination::Queue(queue) = &binding.destination
                && let Some(declaration) = topology.declared.get(queue)
            {
                self.check_binding(binding)?;
                self.check_keys_of_binding(queue)?;
                let can_refuse = declaration.arguments.rejects_publishes()
                    || restricted.contains(queue)
                    || self.handle().declared().can_refuse_copies(queue) == Some(true);
                self.check_back_pressure(&binding.source, can_refuse)?;
            } else {
                self.check_new_binding(binding)?;
            }
        }
        Ok(())
    }

    /// Fails unless the client has the `define` right on all queues.
    ///
    /// Call this before changing one of the [`REFUSING_ATTRIBUTES`], such as `max-depth`, on a
    /// queue declared over AMQP.
    fn check_restriction(self, queue: &QueueName, attribute: &str) -> Result<()> {
        // The change affects more than this queue. If the queue starts rejecting messages, other
        // clients' publishes fail on every exchange to which it is bound.
        self.require_everywhere(Right::Define).map_err(|error| {
            let text = format!(
                "token \"{token}\" may not change \"{attribute}\" of queue \"{queue}\", which an \
                 AMQP client declared. The change could make other clients' publishes fail, so it \
                 needs the right \"define\" on all queues. Ask an operator, or use a token created \
                 with --define '*'",
                token = self.identity().name
            );
            ApiError::new(error.code, text)
        })
    }

    /// Removes an unchanged `backout-queue` from `patch` if the client may not set that attribute.
    /// This lets the client resubmit an existing definition.
    fn remove_repeated_backout(self, queue: &QueueName, patch: &mut QueuePatch) {
        // Merely skipping the permission check would be unsafe. If another client changed the
        // backout queue concurrently, the patch would restore the old value.
        if let Some(current) = self.handle().dead_letters().backout_queue(queue)
            && let Raw::Table(attributes) = patch.to_raw()
            && attributes.iter().any(|(name, value)| {
                name == "backout-queue" && matches!(value, Raw::Text(to) if to == current.as_str())
            })
            && self.check_backout(queue, &current).is_err()
        {
            patch.backout_queue = None;
        }
    }

    async fn check_patch(self, queue: &QueueName, patch: &QueuePatch) -> Result<()> {
        let Raw::Table(attributes) = patch.to_raw() else {
            return Err(internal());
        };
        attributes
            .iter()
            .try_for_each(|(name, value)| self.check_attribute(queue, name, value))?;
        self.check_resets(queue, patch).await?;
        match attributes.iter().any(|(name, _)| can_divert(name)) {
            true => self.check_queue_change(queue),
            false => Ok(()),
        }
    }

    async fn check_changes(self, changes: &[DefinitionChange]) -> Result<()> {
        let mut diverting = BTreeSet::new();
        let mut resets = BTreeMap::<QueueName, QueuePatch>::new();
        for change in changes.iter().filter(|it| it.what == Defined::Queue) {
            if let Some(attribute) = change.attribute {
                let value = change.to.as_ref().unwrap_or(&Raw::Null);
                let queue = queue_name(&change.name)?;
                self.check_attribute(&queue, attribute, value)?;
                if matches!(value, Raw::Null)
                    && !resets.entry(queue.clone()).or_default().reset(attribute)
                {
                    return Err(internal());
                }
                if can_divert(attribute) {
                    diverting.insert(queue);
                }
            }
        }
        for (queue, patch) in &resets {
            self.check_resets(queue, patch).await?;
        }
        diverting
            .iter()
            .try_for_each(|queue| self.check_queue_change(queue))
    }

    /// Checks that the client may make `backout` the backout queue of `queue`.
    ///
    /// Failed messages will move from `queue` to `backout`, which the client could abuse in two
    /// ways:
    ///
    /// - It could write to `backout` by making messages fail on `queue`.
    /// - It could read the messages of `queue` once they reach `backout`, or a queue after it.
    ///
    /// If the client would be able to do either, it must already have the corresponding right.
    pub(super) fn check_backout(self, queue: &QueueName, backout: &QueueName) -> Result<()> {
        let identity = self.identity();
        // A message can reach the queue from any other queue or exchange, through a handler, a
        // binding or an alias. A private queue takes puts from callers that have no grant. A worker
        // or a chosen handler can put too. A caller with `bind` on all queues gains nothing here,
        // because it can already grant any handler the right to put on `backout`.
        let may_fill = identity.may_somewhere(Right::Put)
            || identity.may_somewhere(Right::Transfer)
            || identity.may_somewhere(Right::Work)
            || (identity.may_somewhere(Right::Bind) && !identity.may(Right::Bind))
            || identity.may_on_some_exchange(ExchangeRight::Publish)
            || queue.is_server_named();
        if !identity.may_on(Right::Define, backout) {
            self.require(Right::Put, backout)?;
        } else if may_fill {
            self.require(Right::Put, backout).map_err(|error| {
                let text = format!(
                    "token \"{token}\" lacks the right \"put\" on queue \"{backout}\". The right \
                     \"define\" is not enough to make it a backout queue, because the token could \
                     then put messages there by letting them fail. Ask an administrator to make \
                     the change, or to grant \"put\"",
                    token = identity.name
                );
                ApiError::new(error.code, text)
            })?;
        }
        if may_fill && !identity.role.gives(Right::Operate) {
            self.check_keys_of_backout(backout)?;
        }
        if self.could_read_along(queue, backout) {
            self.require_read_to_divert(queue)?;
        }
        Ok(())
    }

    /// Checks that the client may set `attribute` on `queue`. A null `value` resets the attribute.
    ///
    /// Some attributes need more than the `define` right, and only those additional rights are
    /// checked here. For example, `process` selects the queue's handler and needs the `bind` right.
    pub(super) fn check_attribute(
        self,
        queue: &QueueName,
        attribute: &str,
        value: &Raw,
    ) -> Result<()> {
        self.check_fallback_of_change(queue, attribute, value)?;
        match (attribute, value) {
            ("process", _) => self.require(Right::Bind, queue),
            // Requests go there under the token of a channel.
            ("home", _) => self.require_everywhere(Right::Define),
            // A target's limits and failures reach every queue that names it.
            _ if attribute.split('.').next() == Some("target") => {
                self.require_everywhere(Right::Define)
            }
            // A subscriber may bind a declared queue only because that queue refuses nothing.
            _ if REFUSING_ATTRIBUTES.contains(&attribute)
                && self.handle().declared().declaration(queue).is_some() =>
            {
                self.check_restriction(queue, attribute)
            }
            (_, Raw::Null) => Ok(()),
            (_, Raw::Text(text)) if text.is_empty() => Ok(()),
            ("backout-queue", Raw::Text(other)) => self.check_backout(queue, &queue_name(other)?),
            ("receives-alarms", Raw::Text(text)) if text == "on" => {
                self.require_everywhere(Right::Observe)
            }
            ("schedule", _) => self.require(Right::Put, queue),
            _ => Ok(()),
        }
    }
}
