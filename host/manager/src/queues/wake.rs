//! Whom a change of a queue wakes: the loop, a waiting task, or nobody.

use std::sync::atomic::Ordering;

use oncue_core::queue::Counts;

use super::{QueueCell, Shared};

/// Leaves messages that became ready to the tasks at hand. False when there is none, when a task
/// waits for one message and more came, and while other tasks may keep workers and processors from
/// those at hand: the loop must be woken.
pub(crate) fn is_left(shared: &Shared, cell: &QueueCell) -> bool {
    let are_all = || {
        let at_hand = shared.at_hand.load(Ordering::SeqCst);
        at_hand >= shared.running.load(Ordering::SeqCst)
    };
    !cell.lingers.load(Ordering::SeqCst)
        && cell.at_hand.load(Ordering::SeqCst) > 0
        && are_all()
        && leave(cell, |at_hand| at_hand > 0)
}

/// Notes that something is left, and looks again whether it may be: a task that was at hand either
/// sees the note, or has been seen to go.
pub(crate) fn leave(cell: &QueueCell, may_be: impl Fn(u32) -> bool) -> bool {
    cell.left.store(true, Ordering::SeqCst);
    may_be(cell.at_hand.load(Ordering::SeqCst)) || !cell.left.swap(false, Ordering::SeqCst)
}

/// Messages were put that are not yet durable: tasks that wait and may begin on them are told.
pub(crate) fn tell_of_put(cell: &QueueCell) {
    if cell.early_waits.load(Ordering::SeqCst) > 0 {
        cell.arrivals.notify_waiters();
    }
}

/// True when a change is one message that a waiting task takes: it need not wake the loop. The
/// caller then wakes the task. More than one are for more than one task.
pub(crate) fn is_met(cell: &QueueCell, delta: &Counts) -> bool {
    let more: i64 = delta.ready.iter().sum();
    more == 1 && cell.lingers.swap(false, Ordering::SeqCst)
}
