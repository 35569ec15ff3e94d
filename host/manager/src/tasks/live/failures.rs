//! Saves a size-limited copy of a failed unit of work for [`crate::observe::failed_units`]. Nothing
//! is saved from a unit that commits.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::names::QueueName;
use oncue_core::outcome::{CallEnd, Outcome};
use oncue_core::unit_of_work::Put;

use super::recording::record_failure;
use crate::contract::task::{CallReport, ComponentVersion, Delivered};
use crate::observe::failed_units::{FailedUnit, KeptBody, KeptMessage, KeptPut, KeptState};
use crate::observe::masking::Secrets;
use crate::tasks::open_unit::Savepoint;
use crate::tasks::progress::{detail, outcome};
use crate::tasks::reads::{CallReads, KeyRead};
use crate::tasks::state::split_key;
use crate::tasks::task::Task;

/// The maximum total size of the bodies and state values that are saved from one failed unit of
/// work, in bytes.
const MAX_UNIT_BYTES: usize = 1 << 20;

/// The maximum number of bytes of one message body that are kept in memory for debugging a handler
/// failure. A longer body is read from its queue on demand.
pub const MAX_BODY_BYTES: usize = 256 << 10;

/// The maximum number of items of each kind (messages, replies, puts and state keys) that are saved
/// from one failed unit of work.
const MAX_PARTS: usize = 256;

/// The estimated fixed memory cost of keeping a failed unit of work for debugging, in bytes.
///
/// Each item in the unit, such as a message, adds `PART_OVERHEAD`. Bodies and values are counted
/// separately.
const UNIT_OVERHEAD: usize = 1024;
const PART_OVERHEAD: usize = 256;

/// Copies the message bodies and key-value data of a failed unit of work for debugging, up to a
/// total size limit.
///
/// The bytes are copied because a shared slice would keep its entire buffer in memory.
struct Copier {
    left: usize,
    not_kept: usize,
}

impl Copier {
    fn body(&mut self, bytes: &[u8], size: u64) -> KeptBody {
        let taken = bytes.len().min(self.left).min(MAX_BODY_BYTES);
        self.left -= taken;
        KeptBody {
            bytes: Bytes::copy_from_slice(&bytes[..taken]),
            size,
        }
    }

    /// Returns the first [`MAX_PARTS`] items of `all`, and adds the number of omitted items to
    /// `self.not_kept`.
    fn first<'a, T>(&mut self, all: &'a [T]) -> std::slice::Iter<'a, T> {
        let taken = all.len().min(MAX_PARTS);
        self.not_kept += all.len() - taken;
        all[..taken].iter()
    }

    fn message(&mut self, task: &Task, queue: &QueueName, delivered: &Delivered) -> KeptMessage {
        let wanted = self.left.min(MAX_BODY_BYTES) as u64;
        // A message whose body can no longer be read is kept without it.
        let read = task
            .read_stored_body(delivered, 0, wanted)
            .unwrap_or_default();
        KeptMessage {
            queue: queue.clone(),
            header: delivered.message.header.clone().into_text_form(),
            attempts: delivered.message.attempts,
            body: self.body(&read, delivered.message.body.len()),
        }
    }

    fn state(&mut self, seen: &CallReads) -> Vec<KeptState> {
        let reads: Vec<_> = seen.state.iter().collect();
        let mut state = Vec::new();
        for (key, read) in self.first(&reads) {
            let value = match read {
                KeyRead::Own => continue,
                KeyRead::Value(None) => None,
                KeyRead::Value(Some(value)) => Some(self.body(value, value.len() as u64)),
                KeyRead::Long(size) => Some(self.body(&[], *size as u64)),
            };
            let (bucket, key) = split_key(key);
            state.push(KeptState { bucket, key, value });
        }
        state
    }
}

/// Saves a copy of a failed handler's work for debugging, or checks a deferral for requests. Call
/// this before the work is rolled back.
///
/// `call` limits the copy to one handler call, given by its message and its savepoint. Pass `None`
/// to copy the whole unit of work, for a handler that runs its own `get` loop.
pub(super) fn keep_failure(
    task: &Task,
    version: &ComponentVersion,
    report: &CallReport,
    call: Option<(&Arc<Delivered>, &Savepoint)>,
) {
    let outcome = outcome(&report.end);
    if outcome == Outcome::Deferred {
        task.report_deferred_request(call.map(|(it, _)| it.message.header.id));
    }
    if !outcome.is_failure() {
        return;
    }
    let (messages, puts, seen) = {
        let mut unit = task.unit.lock();
        let (taken, puts) = match call {
            Some((_, savepoint)) => unit.since(savepoint),
            None => (&unit.taken[..], &unit.puts[..]),
        };
        let got = taken.iter().filter(|taken| !taken.is_reply);
        let got = got.map(|taken| &taken.delivered);
        let messages: Vec<Arc<Delivered>> = call
            .map(|(delivered, _)| delivered)
            .into_iter()
            .chain(got)
            .cloned()
            .collect();
        let puts: Vec<Put> = puts.to_vec();
        (messages, puts, std::mem::take(&mut unit.call_reads))
    };
    let mut kept = copied(
        task,
        version,
        outcome,
        &report.end,
        (&messages, &puts, &seen),
    );
    kept.recording = record_failure(task, &kept, call.map(|(delivered, _)| delivered));
    kept.bytes += kept.recording.as_ref().map_or(0, Bytes::len);
    task.shared.failures.add(kept);
}

fn copied(
    task: &Task,
    version: &ComponentVersion,
    outcome: Outcome,
    end: &CallEnd,
    (messages, puts, seen): (&[Arc<Delivered>], &[Put], &CallReads),
) -> FailedUnit {
    let mut copier = Copier {
        left: MAX_UNIT_BYTES,
        not_kept: 0,
    };
    // Messages are copied first, because the call cannot be repeated without them.
    let messages: Vec<_> = copier
        .first(messages)
        .map(|delivered| copier.message(task, &delivered.queue, delivered))
        .collect();
    let state = copier.state(seen);
    let replies: Vec<_> = copier
        .first(&seen.replies)
        .map(|(asked, delivered)| copier.message(task, asked, delivered))
        .collect();
    let puts: Vec<_> = copier
        .first(puts)
        .map(|put| KeptPut {
            queue: put.queue.clone(),
            header: put.header.clone().into_text_form(),
            body: copier.body(&put.body, put.body.len() as u64),
        })
        .collect();
    let parts = messages.len() + state.len() + replies.len() + puts.len();
    let detail = detail(end);
    let secrets = Secrets::new(task.notes.secrets());
    FailedUnit {
        task: task.spec.id,
        queue: task.spec.queue.clone(),
        process: task.spec.process.clone(),
        component: version.clone(),
        attributes: Arc::clone(&task.spec.attributes),
        trigger: task.spec.trigger.clone(),
        outcome,
        time: task.shared.wall(),
        bytes: UNIT_OVERHEAD
            + detail.len()
            + secrets.bytes()
            + parts * PART_OVERHEAD
            + (MAX_UNIT_BYTES - copier.left),
        detail,
        messages,
        state,
        replies,
        puts,
        listed_keys: seen.listed_keys,
        browsed: seen.browsed,
        not_kept: copier.not_kept,
        masked: false,
        secrets,
        recording: None,
    }
}
