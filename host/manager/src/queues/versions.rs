//! Keeps exchanges, declared queues, encoded names and AMQP properties away from older versions of
//! oncue, which would silently ignore them.
//!
//! Their first use is refused while an older host or worker is connected. It then marks the store,
//! so that older hosts refuse to open it and older workers get no tasks.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use oncue_core::code::Code;
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_store::Commit;
use parking_lot::Mutex;

use super::ManagerState;
use crate::contract::error::ApiError;

/// The name of a process row that older versions cannot parse, so that they refuse the store.
pub(crate) const AMQP_ROW: &str = "oncue/amqp";

/// The first revision of the process attributes whose workers understand AMQP properties.
pub(crate) const AMQP_REVISION: u32 = 2;

/// Tracks whether the store has been marked with [`AMQP_ROW`].
#[derive(Default)]
pub(crate) struct AmqpGate {
    /// Whether the row is known to be durable.
    is_marked: AtomicBool,
    pending: Mutex<Pending>,
}

#[derive(Default)]
struct Pending {
    /// The commit that writes the row.
    commit: Option<Commit>,
    /// The name and version of a connected worker that is too old.
    old_worker: Option<(String, String)>,
}

impl AmqpGate {
    /// Records that the store has the row.
    pub(crate) fn set_marked(&self) {
        self.is_marked.store(true, Ordering::Release);
    }

    /// Returns whether the store may contain data that older versions do not understand.
    pub(crate) fn is_used(&self) -> bool {
        // In this order, because the commit is removed only after the flag has been set.
        self.pending.lock().commit.is_some() || self.is_marked.load(Ordering::Acquire)
    }

    /// Records the name and version of a connected worker that is too old, or that there is none.
    pub(crate) fn set_old_worker(&self, worker: Option<(String, String)>) {
        self.pending.lock().old_worker = worker;
    }
}

impl ManagerState {
    /// Checks that exchanges, declared queues, encoded names and AMQP properties may be stored.
    /// Call it before submitting the unit of work that stores any of them.
    ///
    /// # Errors
    /// `not-supported`, naming a host or worker that must be upgraded first, or a failed write.
    #[inline]
    pub(crate) fn require_amqp(&self) -> Result<(), ApiError> {
        match self.amqp_gate.is_marked.load(Ordering::Acquire) {
            true => Ok(()),
            false => self.mark_for_amqp(),
        }
    }

    #[cold]
    fn mark_for_amqp(&self) -> Result<(), ApiError> {
        let gate = &self.amqp_gate;
        let mut pending = gate.pending.lock();
        if gate.is_marked.load(Ordering::Acquire) {
            return Ok(());
        }
        match pending.commit.as_mut().map(Commit::try_answer) {
            Some(None) => return Ok(()),
            Some(Some(Ok(_))) => {
                gate.set_marked();
                pending.commit = None;
                return Ok(());
            }
            // A failed write is repeated.
            Some(Some(Err(_))) | None => {}
        }
        if let Some(host) = self.member().and_then(|member| member.host_without_amqp()) {
            return Err(too_old("host", &host.name, &host.version));
        }
        if let Some((name, version)) = &pending.old_worker {
            return Err(too_old("worker", name, version));
        }
        // The store applies units in order, so the row is durable before the caller's data.
        pending.commit = Some(self.store.commit(Unit {
            records: vec![RecordChange {
                kind: RecordKind::Process,
                name: AMQP_ROW.to_owned(),
                value: Some(Bytes::from_static(b"\"the store uses exchanges or AMQP\"")),
            }],
            ..Unit::default()
        }));
        Ok(())
    }
}

fn too_old(kind: &str, name: &str, version: &str) -> ApiError {
    let text = format!(
        "exchanges and AMQP cannot be used yet, because {kind} \"{name}\" runs oncue {version}, \
         which does not understand them; upgrade or stop that {kind}"
    );
    ApiError::new(Code::NotSupported, text)
}
