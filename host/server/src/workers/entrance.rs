//! Reads the secrets of one worker's tasks, and writes its join and those secrets to the audit log.

use std::collections::HashSet;
use std::hash::BuildHasher as _;
use std::net::IpAddr;
use std::sync::Arc;

use oncue_core::names::WorkerName;
use oncue_manager::contract::exchange::Entrance;
use parking_lot::Mutex;

use super::ReadSecret;
use crate::app::ServerOptions;
use crate::audit::{Audit, DONE, Entry};
use crate::auth::identity::Identity;

/// Values that are remembered as written down; with one more all are forgotten.
const MAX_AUDITED: usize = 4_096;

pub(crate) struct AuditedEntrance {
    audit: Option<Audit>,
    read: Option<Arc<ReadSecret>>,
    who: Arc<Identity>,
    address: Option<IpAddr>,
    /// Keyed hashes of names and values: a line for each task would flush the log.
    audited: Mutex<HashSet<u64>>,
}

impl AuditedEntrance {
    pub(crate) fn new(
        options: &ServerOptions,
        who: Arc<Identity>,
        address: Option<IpAddr>,
    ) -> Self {
        Self {
            audit: options.security.audit.clone(),
            read: options.supplies.as_ref().map(|it| Arc::clone(&it.secret)),
            who,
            address,
            audited: Mutex::default(),
        }
    }

    fn note(&self, action: &str, object: &str) {
        if let Some(audit) = &self.audit {
            audit.note(&Entry::new(action, object, DONE).by(Some(&self.who.name), self.address));
        }
    }
}

impl Entrance for AuditedEntrance {
    fn joined(&self, worker: &WorkerName) {
        self.note("worker-join", worker.as_str());
    }

    fn secret(&self, worker: &WorkerName, name: &str) -> Result<String, String> {
        let read = self.read.as_ref().ok_or("this host has no secrets")?;
        let value = read(name)?;
        let mut audited = self.audited.lock();
        if audited.len() >= MAX_AUDITED {
            audited.clear();
        }
        let hash = audited.hasher().hash_one((name, &value));
        if audited.insert(hash) {
            self.note("worker-secret", &format!("{name} to {worker}"));
        }
        Ok(value)
    }
}
