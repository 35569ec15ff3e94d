//! Answers queries, including `explain`, with views of the scheduler's state.

mod explain;
mod processes;
mod queue_alarms;
mod queues;
mod status;

use std::collections::BTreeMap;

use oncue_core::definition::{Layered, Origin, Patch};
use oncue_core::time::Timestamp;

use self::processes::plugin_view;
pub(super) use self::processes::process_view;
use self::status::queues_view;
use super::definitions::databases::{database_view, database_views};
use super::failure_views::with_failures;
use super::main_loop::Manager;
use super::plugins::handlers;
use super::staged::reply;
use crate::contract::command::Command;

impl Manager {
    /// Replies to a read-only command, such as a request to list queues or show metrics. Ignores
    /// all other commands.
    pub(super) fn answer(&mut self, question: Command, now: Timestamp) {
        let (cx, machines) = (&self.cx, &self.machines);
        let catalog = &cx.catalog;
        match question {
            Command::Queues(filter, answer) => reply(answer, self.queue_page(&filter, now)),
            Command::Queue(name, answer) => reply(answer, self.queue_view(&name, now)),
            Command::QueueDefinition(name, answer) => {
                let entry = catalog.queues.get(&name);
                reply(answer, entry.map(|it| it.definition.clone()));
            }
            Command::ManifestExchange(name, answer) => {
                reply(answer, super::exchanges::manifest_definitions(cx, &name));
            }
            Command::Processes(after, max, answer) => {
                let names = catalog.processes.iter().map(|(name, _)| name);
                let names = names.filter(|name| after.as_ref().is_none_or(|it| *name > it));
                let views = names.filter_map(|name| process_view(cx, name).ok());
                reply(answer, views.take(max).collect());
            }
            Command::Process(name, answer) => reply(answer, process_view(cx, &name)),
            Command::Explain(name, seen, answer) => reply(answer, self.explain(&name, &seen, now)),
            Command::Plugins(after, max, answer) => {
                let plugins = catalog.plugins.iter();
                let plugins =
                    plugins.filter(|(name, _)| after.as_ref().is_none_or(|it| *name > it));
                let views = plugins.map(|(_, plugin)| catalog.rollouts.plugin_view(plugin));
                let views = views.map(with_failures(catalog));
                reply(answer, views.take(max).collect());
            }
            Command::PluginOne(name, answer) => reply(answer, plugin_view(catalog, &name)),
            Command::Handlers(queues, answer) => reply(answer, handlers(cx, queues.as_ref())),
            Command::Running(answer) => reply(answer, cx.tasks.view()),
            Command::Status(answer) => reply(answer, self.status_view(now)),
            Command::Ledger(answer) => reply(answer, machines.ledger_view(&cx.tasks)),
            Command::Metrics(answer) => reply(answer, self.loop_view(self.status_view(now))),
            Command::QueueMetrics(wanted, answer) => reply(answer, queues_view(catalog, &wanted)),
            Command::Alarms(answer) => reply(answer, cx.alarms.view(&self.shared)),
            Command::Targets(answer) => reply(answer, self.targets.view(&self.shared, now)),
            Command::Databases(answer) => reply(answer, database_views(catalog)),
            Command::DatabaseOne(name, answer) => reply(answer, database_view(catalog, &name)),
            Command::Workers(answer) => reply(answer, machines.workers_view(&cx.tasks, now)),
            Command::WorkerComponent(rights, digest, answer) => {
                reply(answer, machines.worker_component(catalog, &rights, &digest))
            }
            Command::UntilIdle(answer) => self.cx.tasks.idle_waiters.push(answer),
            // The other commands go through the command queue.
            _ => {}
        }
    }
}

pub(super) fn origins<P: Patch>(
    definition: &Layered<P>,
    names: impl Iterator<Item = &'static str>,
) -> BTreeMap<String, Origin> {
    names
        .map(|name| (name.to_owned(), definition.origin(name)))
        .filter(|(_, origin)| *origin != Origin::Default)
        .collect()
}
