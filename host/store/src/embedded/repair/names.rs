//! Chooses the name that each queue has after a repair.
//!
//! A queue gets a placeholder name if its own name was lost, or if a newer queue has the same name
//! because a deletion was lost. The placeholder is `recovered-N`, where `N` is the queue's number.
//! If that name is in use, it is the first free name of `recovered-N-2`, `recovered-N-3` and so on.
//! Different numbers never compete for a name, so a resumed repair chooses the same names.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::unit_of_work::RecordKind;

use super::scan;
use crate::StoreError;
use crate::embedded::engine::{Engine, View};
use crate::embedded::format::layout::{self, QueueNo, Space};

#[derive(Default)]
pub(super) struct QueueNames {
    /// The queues that keep their names.
    kept: BTreeMap<QueueNo, String>,
    /// The names of all stored queues and queue definitions.
    used: BTreeSet<String>,
}

impl QueueNames {
    pub(super) fn read(engine: &Engine, view: &View) -> Result<Self, StoreError> {
        let mut names = Self::default();
        // The newest of several queues with one name keeps the name.
        for (number, row) in scan::read_queues(engine, view)?.into_iter().rev() {
            if names.used.insert(row.name.clone()) {
                names.kept.insert(number, row.name);
            }
        }
        for key in engine.keys(view, Space::Meta) {
            let key = match key {
                Err(StoreError::Corrupt(_)) => continue,
                key => key?,
            };
            if let Some((RecordKind::Queue, name)) = layout::split_record(&key) {
                names.used.insert(name.to_owned());
            }
        }
        Ok(names)
    }

    /// Returns the name that queue `number` has after the repair.
    pub(super) fn of(&self, number: QueueNo) -> String {
        if let Some(name) = self.kept.get(&number) {
            return name.clone();
        }
        let (mut name, mut suffix) = (format!("recovered-{number}"), 1_u64);
        while self.used.contains(&name) {
            suffix += 1;
            name = format!("recovered-{number}-{suffix}");
        }
        name
    }
}
