//! Persists open circuit breakers, so that a restart, restore or failover does not release a
//! backlog onto an external service that is still down. Each open breaker has one row, which is
//! deleted when the breaker closes.

use oncue_core::names::TargetName;
use oncue_core::unit_of_work::RecordKind;
use oncue_store::Recovered;

use super::Targets;
use crate::scheduler::context::Context;
use crate::scheduler::rows::{delete_row, host_rows, row};

const ROW_PREFIX: &str = "circuit/";

impl Targets {
    /// Restores the circuit breakers that were open when the previous run ended.
    pub(crate) fn recover(&mut self, cx: &mut Context, recovered: &Recovered) {
        let now = cx.shared.now();
        for (name, _, bytes) in host_rows::<TargetName>(recovered, ROW_PREFIX) {
            if let Some(target) = self.by_name.get(&name)
                && let Ok(outage) = serde_json::from_slice(bytes)
            {
                target.lock().restore_outage(outage, now);
            }
            // The next call rewrites the row, or deletes it if the circuit was not reopened.
            self.stored.insert(name.clone(), false);
            self.refresh(cx, &name, now);
        }
    }

    /// Saves or deletes the stored state of a circuit breaker if it is out of date. If the store
    /// cannot write, the next periodic check tries again.
    pub(super) fn store_circuit(&mut self, cx: &mut Context, name: &TargetName) {
        let target = self.by_name.get(name);
        let outage = target.and_then(|target| target.lock().circuit.outage().copied());
        let stored = self.stored.get(name).copied();
        if outage.map(|outage| outage.is_confirmed) == stored || cx.catalog.host.store_stopped {
            return;
        }
        let row_name = format!("{ROW_PREFIX}{name}");
        let change = if let Some(outage) = outage {
            self.stored.insert(name.clone(), outage.is_confirmed);
            row(RecordKind::Host, &row_name, &outage)
        } else {
            self.stored.remove(name);
            delete_row(RecordKind::Host, row_name)
        };
        cx.commits.write(vec![change]);
    }
}
