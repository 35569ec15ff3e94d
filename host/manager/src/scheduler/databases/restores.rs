//! Keeps a restored message from reaching a database a second time under a new id.
//!
//! A *relay* is a process without `grants.database` that can put messages. A relay has no inbox, so
//! it handles a restored message again, and its new puts have ids that no inbox knows. Its queue
//! therefore starts no task until an operator has accepted that risk. The same applies to a queue
//! whose restored messages have met a different inbox table, or one that the store has no record
//! of, or are older than the retention of its rows, and to a queue whose failed messages are passed
//! on under new ids.
//!
//! The routes of a relay's puts are deliberately not traced. The current definitions show neither
//! where the puts went after the backup, nor which handlers will be deployed later.

use std::collections::BTreeSet;

use oncue_core::definition::ProcessAttributes;
use oncue_core::message::MessageId;
use oncue_core::names::{DatabaseName, QueueName};
use oncue_store::StoreError;

use super::grants_of;
use crate::queues::ManagerState;
use crate::queues::databases::identity::{self, Mismatch};
use crate::scheduler::catalog::Catalog;
use oncue_core::queue_table::QueueEntry;

/// Returns whether a process can put messages that no inbox table records.
pub(super) fn is_relay(process: &ProcessAttributes) -> bool {
    let grants = &process.grants;
    grants.database.is_none()
        && (process.output.is_some() || !grants.put.is_empty() || !grants.publish.is_empty())
}

/// Returns the queue's process if that process is a relay.
fn relay_of<'a>(catalog: &'a Catalog, entry: &QueueEntry) -> Option<&'a ProcessAttributes> {
    let process = catalog.processes.get(entry.attributes.process.as_ref()?)?;
    is_relay(&process.attributes).then_some(&*process.attributes)
}

/// Returns whether a queue has a dead-letter exchange. Any such exchange is assumed to lead to a
/// database, because its bindings may have changed after the backup.
pub(super) fn has_dead_letter_exchange(shared: &ManagerState, queue: &QueueName) -> bool {
    let state = shared.queue_state(queue);
    let declaration = state.as_ref().and_then(|it| it.declaration());
    declaration.is_some_and(|it| it.arguments.dead_letter_exchange.is_some())
}

/// Returns whether a message on `queue` can reach a database under a new id. That happens through a
/// relay, or through a dead-letter exchange after a database handler has failed. The message may
/// first move through backout queues.
fn can_change_id(catalog: &Catalog, queue: &QueueName) -> bool {
    let has_inbox =
        |entry: &QueueEntry| grants_of(catalog, entry).is_some_and(|it| it.database.is_some());
    backout_chain(catalog, queue).any(|entry| {
        relay_of(catalog, entry).is_some()
            || (has_dead_letter_exchange(&catalog.shared, &entry.name)
                && backout_chain(catalog, queue).any(has_inbox))
    })
}

/// Returns a queue with restored messages that a task of `entry` could pass on under new ids. That
/// is the task's own queue, or a queue that its relay may get from or browse.
fn source_at_risk<'a>(
    catalog: &'a Catalog,
    entry: &'a QueueEntry,
    origin: u32,
) -> Result<Option<&'a QueueName>, StoreError> {
    let mut sources = Vec::from_iter(can_change_id(catalog, &entry.name).then_some(&entry.name));
    if let Some(ProcessAttributes { grants, .. }) = relay_of(catalog, entry)
        && !(grants.get.is_empty() && grants.browse.is_empty())
    {
        let queues = catalog.queues.iter().map(|it| &it.name);
        sources.extend(queues.filter(|it| grants.may_get(it) || grants.may_browse(it)));
    }
    for queue in sources {
        if catalog.shared.depth(queue) > 0
            && oldest(catalog, queue)?.is_some_and(|id| id.origin != origin)
        {
            return Ok(Some(queue));
        }
    }
    Ok(None)
}

/// Returns `queue`, its backout queue, that queue's backout queue, and so on.
fn backout_chain<'a>(
    catalog: &'a Catalog,
    queue: &QueueName,
) -> impl Iterator<Item = &'a QueueEntry> {
    let mut seen = BTreeSet::new();
    let chain = std::iter::successors(catalog.queues.get(queue), move |entry| {
        catalog.queues.get(entry.attributes.backout_queue.as_ref()?)
    });
    chain.take_while(move |entry| seen.insert(entry.name.clone()))
}

fn commits_with(catalog: &Catalog, entry: &QueueEntry, database: &DatabaseName) -> bool {
    grants_of(catalog, entry).is_some_and(|it| it.database.as_ref() == Some(database))
}

/// Extends `hint`, which recommends `accept-restore` for the queue `held`, with the other queues
/// that the command affects. A queue that has not tried to start a task shows no hold of its own.
fn with_other_queues(
    catalog: &Catalog,
    database: &DatabaseName,
    held: &QueueName,
    hint: String,
) -> String {
    let shared = &catalog.shared;
    let origin = identity::own_origin(shared);
    let leads_to_database = |entry: &QueueEntry| {
        relay_of(catalog, entry).is_some()
            || commits_with(catalog, entry, database)
            || has_dead_letter_exchange(shared, &entry.name)
            || entry.name.is_dead_letter()
            || catalog.processes.iter().any(|(_, it)| {
                let grants = &it.attributes.grants;
                if is_relay(&it.attributes) {
                    grants.may_get(&entry.name) || grants.may_browse(&entry.name)
                } else {
                    grants.database.as_ref() == Some(database) && grants.may_get(&entry.name)
                }
            })
    };
    let mut others = Vec::new();
    for queue in catalog.queues.iter().map(|entry| &entry.name) {
        if queue != held
            && shared.depth(queue) > 0
            && backout_chain(catalog, queue).any(leads_to_database)
            && !oldest(catalog, queue).is_ok_and(|it| it.is_none_or(|id| id.origin == origin))
        {
            others.push(format!("queue \"{queue}\""));
        }
    }
    if others.is_empty() {
        return hint;
    }
    others.sort();
    format!(
        "{hint}. That command also accepts the risk for the restored messages on {}, so check \
         those messages first",
        others.join(", ")
    )
}

/// Returns the id of a queue's oldest message, to check whether the queue has messages from before
/// a restore or a repair. Such messages sort first, and the `origin` in their ids differs from the
/// store's own.
fn oldest(catalog: &Catalog, queue: &QueueName) -> Result<Option<MessageId>, StoreError> {
    let oldest = catalog.shared.store.earliest(queue, 1, 0)?;
    Ok(oldest.first().map(|it| it.message.header.id))
}

/// Returns whether `mismatch` still blocks a queue. A mismatch means that a database's inbox table
/// of processed messages may not recognize messages from before a restore. The queue stays blocked
/// while it uses that database and has such messages.
fn is_held_by(catalog: &Catalog, queue: &QueueName, mismatch: &Mismatch) -> bool {
    let origin = identity::own_origin(&catalog.shared);
    let entry = catalog.queues.get(queue);
    entry.is_some_and(|it| commits_with(catalog, it, &mismatch.database))
        && match oldest(catalog, queue) {
            Ok(oldest) => oldest.is_some_and(|id| id.origin != origin),
            Err(_) => true,
        }
}

/// Returns an alarm text for each queue that is blocked because its database's inbox table of
/// processed messages has changed. The table may no longer recognize the queue's restored messages
/// as duplicates.
pub(super) fn changed_inboxes(catalog: &Catalog) -> Vec<String> {
    let mut mismatches = identity::mismatches(&catalog.shared);
    mismatches.retain(|queue, mismatch| is_held_by(catalog, queue, mismatch));
    mismatches
        .into_iter()
        .map(|(queue, it)| with_other_queues(catalog, &it.database, &queue, it.why))
        .collect()
}

/// Whether the store has messages from before a restore or a repair.
#[derive(Clone, Copy, Default)]
pub(crate) enum Restored {
    /// The queues have not been searched, because no database is defined or granted.
    #[default]
    Unknown,
    No,
    /// The store had messages from before a restore or a repair. The value is the store's current
    /// id, which differs from the `origin` in the ids of those messages.
    Yes(u32),
}

impl Restored {
    /// Returns why a queue must not start a task, if a database could commit one of its restored
    /// messages a second time. This can happen if their ids can change (see [`can_change_id`]),
    /// or if the inbox table may no longer recognize the messages.
    #[inline]
    pub(crate) fn refusal(&mut self, catalog: &Catalog, queue: &QueueName) -> Option<String> {
        if matches!(self, Self::No) || !catalog.shared.guards_restores() {
            return None;
        }
        let refusal = self.check(catalog, queue);
        refusal.unwrap_or_else(|error| Some(error.to_string()))
    }

    fn search(catalog: &Catalog) -> Result<Self, StoreError> {
        let origin = catalog.shared.store.next_id().origin;
        for entry in catalog.queues.iter() {
            if catalog.shared.depth(&entry.name) > 0
                && oldest(catalog, &entry.name)?.is_some_and(|id| id.origin != origin)
            {
                return Ok(Self::Yes(origin));
            }
        }
        Ok(Self::No)
    }

    #[cold]
    fn check(
        &mut self,
        catalog: &Catalog,
        queue: &QueueName,
    ) -> Result<Option<String>, StoreError> {
        if matches!(self, Self::Unknown) {
            *self = Self::search(catalog)?;
        }
        let entry = catalog.queues.get(queue);
        let process = entry.and_then(|it| it.attributes.process.as_ref());
        let (Self::Yes(origin), Some(entry), Some(process)) = (*self, entry, process) else {
            return Ok(None);
        };
        if let Some(mismatch) = identity::mismatches(&catalog.shared).remove(queue)
            && is_held_by(catalog, queue, &mismatch)
        {
            let why = with_other_queues(catalog, &mismatch.database, queue, mismatch.why);
            return Ok(Some(why));
        }
        let Some(name) = catalog.shared.unaccepted_database() else {
            return Ok(None);
        };
        let Some(source) = source_at_risk(catalog, entry, origin)? else {
            return Ok(None);
        };
        let define = match catalog.shared.database_definitions.get(&name) {
            Some(_) => "",
            None => "define the database, ",
        };
        let hint = format!(
            "queue \"{source}\" has messages from before a restore or a repair. When process \
             \"{process}\" handled or failed them, they may have been passed on under new ids to a \
             handler that uses database \"{name}\", so they could be committed twice. Remove the \
             messages whose results are already in the database, {define}then run \"oncue \
             database alter {name} accept-restore={origin:08x}\""
        );
        Ok(Some(with_other_queues(catalog, &name, source, hint)))
    }
}
