//! Creates declared queues. Requests that wait together share one write, because RPC clients
//! declare a queue for each connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::declared::{Declaration, SERVER_PREFIX};
use oncue_core::definition::QueueDefinition;
use oncue_core::exchange::Creator;
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::queue_table::QueueEntry;
use oncue_core::unit_of_work::{RecordChange, RecordKind};

use super::{DeclaredRow, is_temporary, row_name};
use crate::contract::command::{Answer, Command};
use crate::contract::declared::{Connection, DeclaredCommand, NewQueue};
use crate::contract::error::ApiError;
use crate::queues::QueueState;
use crate::queues::declared::DeclaredQueue;
use crate::scheduler::definitions::queues::{check_queue, new_definition, reserved};
use crate::scheduler::exchanges::with_manifest_bindings;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::rows::{queue_row, row};
use crate::scheduler::staged::Staged;

/// The name used in place of an access token's name when a queue is declared without a token. The
/// quota on declared queues is counted per token name.
const LOCAL_TOKEN: &str = "local";

type Created = Answer<Result<bool, ApiError>>;

/// A group of client-declared queues that are created together in one store write.
#[derive(Default)]
struct Batch {
    rows: Vec<RecordChange>,
    queues: Vec<(QueueEntry, Arc<QueueState>)>,
    answers: BTreeMap<QueueName, Created>,
    by_token: BTreeMap<String, usize>,
}

impl Manager {
    pub(super) fn create_declared(&mut self, first: NewQueue, answer: Created) -> Staged<()> {
        let mut batch = Batch::default();
        let mut next = Some((first, answer));
        while let Some((queue, answer)) = next {
            let name = queue.name.clone();
            match self.add_declared(queue, &mut batch) {
                Ok(true) => drop(batch.answers.insert(name, answer)),
                other => drop(answer.send(other)),
            }
            next = self.next_creation(&batch);
        }
        let staged = with_manifest_bindings(&self.cx, Staged::nothing());
        with_batch(staged, batch).finally(|_, _, _| Ok(()))
    }

    /// Adds new queues from a definitions file to the pending write `staged`, as if an AMQP client
    /// had declared them as durable. The queues must already be validated.
    pub(in crate::scheduler) fn with_declared(
        &mut self,
        staged: Staged<()>,
        queues: Vec<(QueueName, QueueDefinition)>,
        declarations: &BTreeMap<QueueName, Declaration>,
        creator: &Creator,
    ) -> Staged<()> {
        let token = match creator {
            Creator::Token(name) => name.as_str(),
            Creator::Host | Creator::Manifest(_) => LOCAL_TOKEN,
        };
        let mut batch = Batch::default();
        for (name, definition) in queues {
            if let Some(declaration) = declarations.get(&name).cloned() {
                let token = token.to_owned();
                let stored = DeclaredRow {
                    declaration,
                    token,
                    deletion: None,
                };
                self.add_entry(&name, definition, stored, None, &mut batch);
            }
        }
        with_batch(staged, batch)
    }

    /// Dequeues the next scheduler command if it can join `batch`, a batch of queue creations. The
    /// command must create a queue that is not in the batch yet.
    fn next_creation(&mut self, batch: &Batch) -> Option<(NewQueue, Created)> {
        let joins = |command: &mut Command| {
            matches!(command, Command::Declared(DeclaredCommand::Create(queue, _))
                if !batch.answers.contains_key(&queue.name))
        };
        match self.commands.waiting.pop_front_if(joins)? {
            Command::Declared(DeclaredCommand::Create(queue, answer)) => Some((*queue, answer)),
            _ => None,
        }
    }

    /// Validates a new queue and adds it to `batch`. Returns false if the name is taken.
    fn add_declared(&mut self, queue: NewQueue, batch: &mut Batch) -> Result<bool, ApiError> {
        let name = &queue.name;
        if self.cx.catalog.queues.get(name).is_some() {
            return Ok(false);
        }
        if name.is_reserved() {
            return Err(reserved(name));
        }
        self.check_quota(&queue, batch)?;
        let definition = new_definition(&self.cx.catalog, name, &queue.declaration.attributes());
        check_queue(&self.cx, &self.channels, &self.schedules, name, &definition)?;
        *batch.by_token.entry(queue.token.clone()).or_default() += 1;
        let stored = DeclaredRow {
            declaration: queue.declaration,
            token: queue.token,
            deletion: None,
        };
        let owner = stored.declaration.exclusive.then_some(queue.connection);
        self.add_entry(name, definition, stored, owner, batch);
        Ok(true)
    }

    /// Adds a validated, client-declared queue to `batch`, with its store rows and its in-memory
    /// state. `owner` is the client's connection if the queue is exclusive.
    fn add_entry(
        &mut self,
        name: &QueueName,
        definition: QueueDefinition,
        stored: DeclaredRow,
        owner: Option<Connection>,
        batch: &mut Batch,
    ) {
        let rows = &mut batch.rows;
        rows.push(queue_row(name, &definition, false));
        rows.push(row(RecordKind::Host, &row_name(name), &stored));
        let mut entry = QueueEntry::new(name.clone(), definition);
        self.cx.catalog.queues.share(&mut entry);
        let schedule = entry.attributes.schedule.as_deref();
        rows.extend(self.schedules.change(name, schedule, self.shared.wall()));
        let counts = &Counts::NOTHING;
        let is_private = owner.is_some() && name.as_str().starts_with(SERVER_PREFIX);
        let mut declared = DeclaredQueue::new(stored.declaration, stored.token, owner, counts);
        if is_private && declared.token != LOCAL_TOKEN {
            declared.account = Some(self.shared.declared.shares.open(&declared.token));
        }
        let attributes = Arc::clone(&entry.attributes);
        let state = QueueState::declared_as(name.clone(), attributes, counts, Some(declared));
        state.rest();
        // Register the state first, because the store reports the queue's first change to it.
        self.shared.add_queue_state(Arc::clone(&state));
        batch.queues.push((entry, state));
    }

    fn check_quota(&self, queue: &NewQueue, batch: &Batch) -> Result<(), ApiError> {
        let (mut own, mut others) = (0, 0);
        for (token, count) in self.declared.by_token.iter().chain(&batch.by_token) {
            match *token == queue.token {
                true => own += count,
                false => others += count,
            }
        }
        let quota = (queue.quota.share)(queue.quota.total.saturating_sub(others));
        if own < quota {
            return Ok(());
        }
        let text = format!(
            "queue \"{queue}\" cannot be declared: token \"{token}\" has declared {own} queues, \
             and its quota is {quota}; delete some queues",
            queue = queue.name,
            token = queue.token
        );
        Err(ApiError::new(Code::TooManyDefinitions, text))
    }
}

/// Adds the creation of the queues in `batch` to the pending write `staged`. The queues become
/// usable once the write is durable.
fn with_batch(mut staged: Staged<()>, batch: Batch) -> Staged<()> {
    let (queues, answers) = (batch.queues, batch.answers);
    staged.unit.records.extend(batch.rows);
    staged.finally(move |manager, written, now| {
        let states = Vec::from_iter(queues.iter().map(|(_, state)| Arc::clone(state)));
        if written.is_ok() && !queues.is_empty() {
            manager.install_new_queues(queues, now);
        }
        for state in states {
            if written.is_err() {
                manager.shared.remove_queue_state(&state.name);
                continue;
            }
            manager.declared.install(&manager.shared, &state, now);
            if !is_temporary(&state) {
                manager.cx.announce("queue", state.name.as_str(), now);
            }
        }
        for answer in answers.into_values() {
            let _ = answer.send(written.clone().map(|()| true));
        }
        written
    })
}
