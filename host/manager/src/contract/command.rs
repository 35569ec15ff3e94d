//! What operators, applications and the plugins directory may ask of the loop: the rest of the
//! closed event list.

use std::collections::BTreeSet;

use oncue_core::definition::{ProcessPatch, QueuePatch};
use oncue_core::message::MessageId;
use oncue_core::names::{ManagerName, PluginName, ProcessName, QueueName, TargetName};
use tokio::sync::oneshot;

use super::channel::ChannelOrder;
use super::definition_set::{DefinitionChange, DefinitionSet};
use super::error::ApiError;
use super::numbers::{LoopView, QueuesView, QueuesWanted};
use super::plugin::{Handlers, PluginRefusal, PluginUpdate, PluginView};
use super::status::{
    AlarmsView, Explanation, LedgerView, ProcessView, QueueFilter, QueuePage, QueueView,
    StatusView, VisibleQueues,
};
use super::target::{CircuitAction, TargetView, TargetsView};
use super::task::ComponentVersion;
use super::task_record::RunningTasks;
use super::worker::{WorkerRights, WorkersView};

/// Where an answer goes. Dropped unanswered when the manager has ended.
pub type Answer<T> = oneshot::Sender<T>;

/// A question or an order. Orders are durable before they are answered.
#[derive(Debug)]
pub enum Command {
    /// Make a queue, or lay the patch over one that is there.
    DefineQueue(
        QueueName,
        QueuePatch,
        Answer<Result<(QueueView, bool), ApiError>>,
    ),
    /// Lay the patch over a queue's definition.
    AlterQueue(QueueName, QueuePatch, Answer<Result<QueueView, ApiError>>),
    /// Delete an empty queue.
    DeleteQueue(QueueName, Answer<Result<(), ApiError>>),
    /// Make a process definition, or lay the patch over one that is there.
    DefineProcess(
        ProcessName,
        ProcessPatch,
        Answer<Result<(ProcessView, bool), ApiError>>,
    ),
    /// Lay the patch over a process definition.
    AlterProcess(
        ProcessName,
        ProcessPatch,
        Answer<Result<ProcessView, ApiError>>,
    ),
    /// Delete a process definition. Queues that name it are held with `no-process`.
    DeleteProcess(ProcessName, Answer<Result<(), ApiError>>),
    /// Look what giving definitions these layers would change; do it, if that is what is agreed to.
    Apply(
        DefinitionSet,
        Option<Vec<DefinitionChange>>,
        Answer<Result<Vec<DefinitionChange>, ApiError>>,
    ),
    /// Define, delete or operate a channel.
    Channel(ManagerName, ChannelOrder),
    /// About a home or a move.
    Home(super::home::HomeOrder),
    /// Pause or resume.
    Pause(PauseTarget, bool, Answer<Result<(), ApiError>>),
    /// Turn a queue's trigger on or off.
    Trigger(QueueName, bool, Answer<Result<QueueView, ApiError>>),
    /// Put the message of a queue's schedule now.
    RunSchedule(QueueName, Answer<Result<MessageId, ApiError>>),
    /// A plugin changed.
    Plugin(Box<PluginUpdate>, Answer<Result<(), PluginRefusal>>),
    /// The plugins directory has been read for the first time.
    PluginsRead(Answer<()>),
    /// Why the tokens file cannot be used; `None` when it can again.
    TokensFault(Option<String>, Answer<()>),
    /// Some of the queues.
    Queues(QueueFilter, Answer<QueuePage>),
    Queue(QueueName, Answer<Result<QueueView, ApiError>>),
    /// Process definitions by name: those after a name, at most so many.
    Processes(Option<ProcessName>, usize, Answer<Vec<ProcessView>>),
    /// One process definition.
    Process(ProcessName, Answer<Result<ProcessView, ApiError>>),
    /// Why a queue does or does not trigger.
    Explain(
        QueueName,
        VisibleQueues,
        Answer<Result<Explanation, ApiError>>,
    ),
    /// Plugins by name: those after a name, at most so many.
    Plugins(Option<PluginName>, usize, Answer<Vec<PluginView>>),
    PluginOne(PluginName, Answer<Result<PluginView, ApiError>>),
    /// Who would handle messages of these queues; of any queue, if none are named.
    Handlers(Option<BTreeSet<QueueName>>, Answer<Handlers>),
    Running(Answer<RunningTasks>),
    /// The host in numbers.
    Status(Answer<StatusView>),
    Ledger(Answer<LedgerView>),
    /// The machines that run tasks.
    Workers(Answer<WorkersView>),
    /// Take a machine out, or back in.
    Drain(String, bool, Answer<Result<WorkersView, ApiError>>),
    /// The version of a digest, if such a worker may fetch it.
    WorkerComponent(WorkerRights, String, Answer<Option<ComponentVersion>>),
    /// What a monitoring system wants to know of all together.
    Metrics(Answer<LoopView>),
    /// What it wants to know of some queues.
    QueueMetrics(QueuesWanted, Answer<QueuesView>),
    /// What handlers call.
    Targets(Answer<TargetsView>),
    /// Probe or close a circuit.
    Circuit(
        TargetName,
        CircuitAction,
        Answer<Result<TargetView, ApiError>>,
    ),
    /// Alarms that are raised.
    Alarms(Answer<AlarmsView>),
    /// Answered when no task runs.
    UntilIdle(Answer<()>),
}

impl Command {
    /// Whether it changes something, and so keeps its place among the others that do.
    pub(crate) fn is_order(&self) -> bool {
        matches!(
            self,
            Self::DefineQueue(..)
                | Self::AlterQueue(..)
                | Self::DeleteQueue(..)
                | Self::DefineProcess(..)
                | Self::AlterProcess(..)
                | Self::DeleteProcess(..)
                | Self::Apply(..)
                | Self::Home(..)
                | Self::Channel(..)
                | Self::Pause(..)
                | Self::Drain(..)
                | Self::Trigger(..)
                | Self::RunSchedule(..)
                | Self::Circuit(..)
                | Self::Plugin(..)
                | Self::PluginsRead(..)
                | Self::TokensFault(..)
        )
    }
}

/// What to pause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PauseTarget {
    Queue(QueueName),
    /// Every queue bound to a process definition.
    Process(ProcessName),
    /// The whole host.
    Host,
}
