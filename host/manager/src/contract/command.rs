//! The commands that operators, applications and the plugins directory send to the scheduler.

use std::collections::BTreeSet;

use oncue_core::definition::{Conditional, ProcessPatch, QueueDefinition, QueuePatch};
use oncue_core::exchange::Creator;
use oncue_core::message::MessageId;
use oncue_core::names::{
    DatabaseName, ManagerName, PluginName, ProcessName, QueueName, TargetName,
};
use tokio::sync::oneshot;

use super::channel::ChannelOrder;
use super::database_command::{DatabaseCommand, DatabaseView};
use super::definition_set::{DefinitionChange, DefinitionSet};
use super::error::ApiError;
use super::numbers::{LoopView, QueuesView, QueuesWanted};
use super::plugin::{Handlers, PluginRefusal, PluginUpdate, PluginView};
use super::routing::RoutingChange;
use super::status::{
    AlarmsView, Explanation, LedgerView, ProcessView, QueueFilter, QueuePage, QueueView,
    StatusView, VisibleQueues,
};
use super::target::{CircuitAction, TargetView, TargetsView};
use super::task::ComponentVersion;
use super::task_record::RunningTasks;
use super::worker::{WorkerRights, WorkersView};

/// The sender for a command's reply. It is dropped without a reply if the manager has stopped.
pub type Answer<T> = oneshot::Sender<T>;

/// A query or a change request for the scheduler. A change is durable before its reply is sent.
#[derive(Debug)]
pub enum Command {
    /// Creates a queue, or applies the patch if the queue exists.
    DefineQueue(
        QueueName,
        Conditional<QueuePatch>,
        Answer<Result<(QueueView, bool), ApiError>>,
    ),
    /// Applies the patch to an existing queue's definition.
    AlterQueue(
        QueueName,
        Conditional<QueuePatch>,
        Answer<Result<QueueView, ApiError>>,
    ),
    /// Deletes an empty queue.
    DeleteQueue(QueueName, Answer<Result<(), ApiError>>),
    /// Creates or deletes queues that clients declare.
    Declared(super::declared::DeclaredCommand),
    /// Changes an exchange or a binding. The reply is whether anything changed.
    Routing(Box<RoutingChange>, Creator, Answer<Result<bool, ApiError>>),
    /// Creates a process definition, or applies the patch if the definition exists.
    DefineProcess(
        ProcessName,
        Conditional<ProcessPatch>,
        Answer<Result<(ProcessView, bool), ApiError>>,
    ),
    /// Applies the patch to an existing process definition.
    AlterProcess(
        ProcessName,
        Conditional<ProcessPatch>,
        Answer<Result<ProcessView, ApiError>>,
    ),
    /// Deletes a process definition, which specifies a handler to run. Queues that use the
    /// definition then stop starting tasks, with the reason `no-process`.
    DeleteProcess(ProcessName, Answer<Result<(), ApiError>>),
    /// Previews or applies a set of definitions, and replies with the list of changes.
    ///
    /// The second field is the list of changes that the caller approved in a preview. The
    /// definitions are applied only if that list is given and is still accurate.
    Apply(
        DefinitionSet,
        Option<Vec<DefinitionChange>>,
        Answer<Result<Vec<DefinitionChange>, ApiError>>,
    ),
    /// Defines, deletes, stops, starts or resets a channel.
    Channel(ManagerName, ChannelOrder),
    /// Defines, alters or deletes a database.
    Database(DatabaseName, DatabaseCommand),
    /// Lists the databases.
    Databases(Answer<Vec<DatabaseView>>),
    /// Returns one database.
    DatabaseOne(DatabaseName, Answer<Result<DatabaseView, ApiError>>),
    /// Performs one step of moving a queue to another queue manager, or checks which manager stores
    /// a queue.
    Home(super::home::HomeOrder),
    /// Pauses (`true`) or resumes (`false`) a queue, a process or the host.
    Pause(PauseTarget, bool, Answer<Result<(), ApiError>>),
    /// Turns a queue's trigger on or off.
    Trigger(QueueName, bool, Answer<Result<QueueView, ApiError>>),
    /// Puts a queue's scheduled message immediately.
    RunSchedule(QueueName, Answer<Result<MessageId, ApiError>>),
    /// Reports a change to a plugin.
    Plugin(Box<PluginUpdate>, Answer<Result<(), PluginRefusal>>),
    /// Reports that the first scan of the plugins directory has finished.
    PluginsRead(Answer<()>),
    /// Replies once all earlier changes have taken effect or failed.
    Barrier(Answer<()>),
    /// Raises or clears an alarm for a fault that is detected outside the queue manager, such as an
    /// unreadable tokens file. The string describes the problem, and `None` clears the alarm.
    HostFault(oncue_core::alarm::Alarm, Option<String>, Answer<()>),
    /// Lists the queues that match a filter.
    Queues(QueueFilter, Answer<QueuePage>),
    Queue(QueueName, Answer<Result<QueueView, ApiError>>),
    /// Returns a queue's stored definition, if the queue exists.
    QueueDefinition(QueueName, Answer<Option<QueueDefinition>>),
    /// Returns each definition that a plugin's manifest has for an exchange.
    ManifestExchange(
        oncue_core::exchange::ExchangeName,
        Answer<Vec<super::routing::ExchangeAttributes>>,
    ),
    /// Lists process definitions in name order, starting after the given name, up to the given
    /// count.
    Processes(Option<ProcessName>, usize, Answer<Vec<ProcessView>>),
    /// Returns one process definition.
    Process(ProcessName, Answer<Result<ProcessView, ApiError>>),
    /// Explains why a queue does or does not start a task.
    Explain(
        QueueName,
        VisibleQueues,
        Answer<Result<Explanation, ApiError>>,
    ),
    /// Lists plugins in name order, starting after the given name, up to the given count.
    Plugins(Option<PluginName>, usize, Answer<Vec<PluginView>>),
    PluginOne(PluginName, Answer<Result<PluginView, ApiError>>),
    /// Returns the plugins that handle the given queues, or those of all queues for `None`.
    Handlers(Option<BTreeSet<QueueName>>, Answer<Handlers>),
    Running(Answer<RunningTasks>),
    /// Returns the host's status summary.
    Status(Answer<StatusView>),
    Ledger(Answer<LedgerView>),
    /// Lists the machines that run tasks.
    Workers(Answer<WorkersView>),
    /// Starts (`true`) or stops (`false`) draining a machine. A drained machine gets no new tasks.
    Drain(String, bool, Answer<Result<WorkersView, ApiError>>),
    /// Returns the component version with the given digest, if the worker's rights allow it to
    /// fetch that component.
    WorkerComponent(WorkerRights, String, Answer<Option<ComponentVersion>>),
    /// Returns the metrics that are totals over all queues.
    Metrics(Answer<LoopView>),
    /// Returns per-queue metrics for the selected queues.
    QueueMetrics(QueuesWanted, Answer<QueuesView>),
    /// Lists the targets, which are the external services that handlers call.
    Targets(Answer<TargetsView>),
    /// Operates the circuit breaker of an external service that handlers call: either tests the
    /// service now, or closes the breaker without a test.
    Circuit(
        TargetName,
        CircuitAction,
        Answer<Result<TargetView, ApiError>>,
    ),
    /// Lists the active alarms.
    Alarms(Answer<AlarmsView>),
    /// Replies once no task is running.
    UntilIdle(Answer<()>),
}

impl Command {
    /// Returns whether this command modifies state, as opposed to only querying it. Modifying
    /// commands are executed in order of arrival.
    pub(crate) fn is_order(&self) -> bool {
        matches!(
            self,
            Self::DefineQueue(..)
                | Self::AlterQueue(..)
                | Self::DeleteQueue(..)
                | Self::Declared(..)
                | Self::Routing(..)
                | Self::DefineProcess(..)
                | Self::AlterProcess(..)
                | Self::DeleteProcess(..)
                | Self::Apply(..)
                | Self::Home(..)
                | Self::Channel(..)
                | Self::Database(..)
                | Self::Pause(..)
                | Self::Drain(..)
                | Self::Trigger(..)
                | Self::RunSchedule(..)
                | Self::Circuit(..)
                | Self::Plugin(..)
                | Self::PluginsRead(..)
                | Self::Barrier(..)
                | Self::HostFault(..)
        )
    }
}

/// The object that a pause or resume command applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PauseTarget {
    Queue(QueueName),
    /// Every queue bound to a process definition.
    Process(ProcessName),
    /// The whole host.
    Host,
}
