//! Commands that change definitions. Each command is validated, made durable, put into effect and
//! answered.
//!
//! One command is written at a time, so each is validated against all earlier ones. The scheduler
//! does not wait for the write. Meanwhile it starts tasks and answers queries using the definitions
//! that are still in effect.

use std::task::Poll;

use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::Unit;
use oncue_store::Commit;

use super::alarms::Subject;
use super::definitions::databases::database_command;
use super::definitions::processes::delete_process;
use super::definitions::{pause, set_trigger};
use super::exchanges::change_routing;
use super::machines::draining::drain_machine;
use super::main_loop::Manager;
use super::schedules::runs::run_schedule;
use super::staged::{Staged, answering, reply};
use crate::contract::command::Command;
use crate::contract::error::ApiError;

impl Manager {
    /// Accepts a command. A query is answered immediately, and a command that changes state is
    /// queued.
    pub(super) fn command(&mut self, command: Command, now: Timestamp) {
        if command.is_order() {
            self.commands.waiting.push_back(command);
        } else {
            self.advance_commands(now);
            self.recheck_saved_alarms(&command, now);
            self.answer(command, now);
        }
    }

    /// Executes queued commands in order until a command has to wait for a disk write.
    pub(super) fn advance_commands(&mut self, now: Timestamp) {
        if self.commands.is_idle() {
            return;
        }
        while self.finish_write(now)
            && let Some(order) = self.commands.waiting.pop_front()
        {
            self.begin_command(order, now);
        }
        self.shared.inbox.set_deferred(self.commands.waiting.len());
    }

    /// Finishes the command in progress once the store has completed its commit.
    ///
    /// Returns `false` if the commit is still pending. Its completion then wakes the scheduler.
    fn finish_write(&mut self, now: Timestamp) -> bool {
        let Some((mut commit, finish)) = self.commands.writing.take() else {
            return true;
        };
        let Poll::Ready(written) = self.shared.inbox.poll(&mut commit) else {
            self.commands.writing = Some((commit, finish));
            return false;
        };
        let thawed = std::mem::take(&mut self.cx.catalog.frozen);
        self.shared.inbox.note_command();
        // The result is ignored because the last step has already sent it to the caller.
        let _ = finish(self, written.map(drop).map_err(ApiError::from), now);
        for queue in &thawed {
            match self.commands.waiting.is_empty() {
                true => self.cx.ready.push(queue),
                // Evaluate now, because the next command may freeze the queue again.
                false => self.evaluate(queue, now),
            }
        }
        true
    }

    fn begin_command(&mut self, order: Command, now: Timestamp) {
        let cx = &mut self.cx;
        let staged = match order {
            Command::DefineQueue(name, patch, answer) => {
                self.define_queues(name, patch, answer, now)
            }
            Command::AlterQueue(name, patch, answer) => {
                answering(self.alter_queue(name, &patch, now), answer)
            }
            Command::DeleteQueue(name, answer) => answering(self.delete_queue(name, now), answer),
            Command::Declared(command) => self.declared_command(command),
            command @ Command::Routing(..) => change_routing(&self.cx, &mut self.commands, command),
            Command::DefineProcess(name, patch, answer) => {
                answering(self.define_process(name, &patch, now), answer)
            }
            Command::AlterProcess(name, patch, answer) => {
                answering(self.alter_process(name, &patch, now), answer)
            }
            Command::DeleteProcess(name, answer) => {
                answering(delete_process(&cx.catalog, name), answer)
            }
            Command::Apply(set, agreed, answer) => answering(self.apply(set, agreed, now), answer),
            Command::Channel(name, order) => self.channel_command(name, order, now),
            Command::Database(name, command) => database_command(&cx.catalog, name, command),
            Command::Home(order) => self.home_command(order, now),
            Command::Pause(target, paused, answer) => answering(pause(cx, target, paused), answer),
            Command::Drain(name, on, answer) => {
                answering(drain_machine(cx, &self.machines, name, on), answer)
            }
            Command::Trigger(name, on, answer) => {
                answering(set_trigger(&mut cx.catalog, name, on), answer)
            }
            Command::RunSchedule(name, answer) => answering(
                run_schedule(&cx.catalog, &self.schedules, name, now),
                answer,
            ),
            Command::Plugin(update, answer) => answering(self.plugin_changed(*update, now), answer),
            Command::PluginsRead(answer) => {
                self.plugins_read(now);
                return reply(answer, ());
            }
            Command::Barrier(answer) => return reply(answer, ()),
            Command::HostFault(alarm, fault, answer) => {
                cx.set_alarm(Subject::Host, alarm, fault, now);
                return reply(answer, ());
            }
            Command::Circuit(target, action, answer) => {
                let view = self.targets.operate_circuit(cx, &target, action, now);
                return reply(answer, view);
            }
            question => return self.answer(question, now),
        };
        if staged.unit.records.is_empty() && staged.unit.puts.is_empty() {
            let _ = (staged.finish)(self, Ok(()), now);
        } else {
            let commit = self.commit_command(staged.unit);
            self.commands.writing = Some((commit, staged.finish));
            self.cx.catalog.frozen = staged.frozen;
        }
    }

    fn commit_command(&self, mut unit: Unit) -> Commit {
        self.shared.add_amqp_mark(&mut unit);
        self.shared.store.commit(unit)
    }

    /// Commits and applies a change during startup, before the scheduler loop runs.
    pub(super) async fn carry_out_now(&mut self, staged: Staged<()>) -> Result<(), ApiError> {
        let written = self.commit_command(staged.unit).await;
        let now = self.shared.now();
        (staged.finish)(self, written.map(drop).map_err(ApiError::from), now)
    }
}
