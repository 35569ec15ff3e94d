//! Changes exchanges and bindings. Each change is planned, written, and then applied to the table
//! that publishers read. A change that affects only transient objects needs no write.

mod manifests;
mod rows;

use oncue_core::exchange::{Destination, Plan};
use oncue_core::names::QueueName;

pub(super) use self::rows::recover_exchanges;
use super::main_loop::Manager;
use super::staged::Staged;
use crate::contract::command::Command;

/// The maximum number of commands that share one write.
const MAX_COMBINED: usize = 1000;

impl Manager {
    /// Runs a routing command. The routing commands that wait directly behind it share its write.
    pub(super) fn change_routing(&mut self, first: Command) -> Staged<()> {
        let table = self.shared.exchanges.read();
        let (mut plan, mut answers) = (Plan::new(&table), Vec::new());
        let mut next = Some(first);
        while let Some(Command::Routing(change, creator, answer)) = next {
            answers.push((
                answer,
                self.shared.plan_change(&mut plan, &change, &creator),
            ));
            let joins = |it: &mut Command| {
                matches!(it, Command::Routing(..)) && answers.len() < MAX_COMBINED
            };
            next = self.commands.waiting.pop_front_if(joins);
        }
        let staged = self.with_plan(Staged::nothing(), plan);
        staged.finally(|_, written, _| {
            for (answer, result) in answers {
                let _ = answer.send(written.clone().and(result));
            }
            Ok(())
        })
    }

    /// Adds the removal of all bindings to `queues` to the write that deletes those queues.
    pub(crate) fn with_unbound(&self, staged: Staged<()>, queues: &[QueueName]) -> Staged<()> {
        let table = self.shared.exchanges.read();
        let mut plan = Plan::new(&table);
        for queue in queues {
            plan.unbind_all(&Destination::Queue(queue.clone()));
        }
        self.with_plan(staged, plan)
    }

    /// Adds a plan's rows to a write, and applies the plan once the write is durable. Plugins that
    /// wait for an exchange of the plan are bound to it in the same write.
    pub(super) fn with_plan(&self, staged: Staged<()>, mut plan: Plan<'_>) -> Staged<()> {
        self.subscribe_waiting(&mut plan, None);
        self.stage_edits(staged, plan)
    }

    fn stage_edits(&self, mut staged: Staged<()>, plan: Plan<'_>) -> Staged<()> {
        let table = plan.table();
        let edits = plan.finish();
        if edits.is_empty() {
            return staged;
        }
        if edits.is_durable(table) {
            self.shared.mark_for_amqp();
        }
        staged.unit.records.extend(rows::of_edits(table, &edits));
        staged.after(move |manager, now| {
            manager.shared.exchanges.write().apply(edits);
            manager.check_all_subscriptions(now);
        })
    }
}
