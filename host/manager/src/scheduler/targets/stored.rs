//! Stores open circuits, so that a restart, restore or failover does not release a backlog onto a
//! target that is still down. Each open circuit has one row; closing the circuit deletes the row.

use oncue_core::names::TargetName;
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_store::Recovered;

use crate::scheduler::main_loop::Manager;
use crate::scheduler::rows::row;

const ROW_PREFIX: &str = "circuit/";

impl Manager {
    /// Reopens the circuits that were open when the previous run ended.
    pub(crate) fn recover_circuits(&mut self, recovered: &Recovered) {
        let now = self.shared.now();
        for (kind, name, bytes) in &recovered.records {
            let name = name.strip_prefix(ROW_PREFIX);
            let name = name.filter(|_| *kind == RecordKind::Host);
            let Some(name) = name.and_then(|name| TargetName::new(name).ok()) else {
                continue;
            };
            if let Some(target) = self.targets.by_name.get(&name)
                && let Ok(outage) = serde_json::from_slice(bytes)
            {
                target.lock().restore_outage(outage, now);
            }
            // The next call rewrites the row, or deletes it if the circuit was not reopened.
            self.targets.stored.insert(name.clone(), false);
            self.target_changed(&name, now);
        }
    }

    /// Writes or deletes the target's row if it is out of date. While the store cannot write, the
    /// sweep tries again.
    pub(super) fn store_circuit(&mut self, name: &TargetName) {
        let target = self.targets.by_name.get(name);
        let outage = target.and_then(|target| target.lock().circuit.outage().copied());
        let stored = self.targets.stored.get(name).copied();
        if outage.map(|outage| outage.is_confirmed) == stored || self.host.store_stopped {
            return;
        }
        let row_name = format!("{ROW_PREFIX}{name}");
        let change = if let Some(outage) = outage {
            self.targets
                .stored
                .insert(name.clone(), outage.is_confirmed);
            row(RecordKind::Host, &row_name, &outage)
        } else {
            self.targets.stored.remove(name);
            RecordChange {
                kind: RecordKind::Host,
                name: row_name,
                value: None,
            }
        };
        let unit = Unit {
            records: vec![change],
            ..Unit::default()
        };
        self.submit(unit, None);
    }
}
