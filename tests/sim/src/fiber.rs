//! What would be a thread that blocks: it has a stack of its own, and runs only when it is resumed.
//! So a host can stand still inside any statement, for any time, while the others go on.

use std::cell::Cell;

use generator::{Generator, Gn};

const STACK_WORDS: usize = 128 * 1024;

type Condition = Box<dyn Fn() -> bool>;

thread_local! {
    /// On its way to a new fiber, whose closure must be `Send`.
    static WORK: Cell<Option<Box<dyn FnOnce()>>> = const { Cell::new(None) };
}

pub(crate) struct Fiber {
    stack: Generator<'static, (), Option<Condition>>,
    /// `None` once it has ended.
    waits_for: Option<Condition>,
}

impl Fiber {
    pub(crate) fn spawn(work: impl FnOnce() + 'static) -> Self {
        WORK.set(Some(Box::new(work)));
        let mut stack = Gn::new_opt(STACK_WORDS, || {
            let work = WORK.take()?;
            wait_until(|| true);
            work();
            None
        });
        let waits_for = stack.resume().flatten();
        Self { stack, waits_for }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.waits_for.as_ref().is_some_and(|is_so| is_so())
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.waits_for.is_none()
    }

    /// Runs it up to its next wait.
    pub(crate) fn resume(&mut self) {
        if self.waits_for.take().is_some() {
            self.waits_for = self.stack.resume().flatten();
        }
    }
}

/// Suspends the fiber that calls it, also if the condition holds already.
#[expect(deprecated, reason = "no scope can be passed through the product")]
pub(crate) fn wait_until(is_so: impl Fn() -> bool + 'static) {
    generator::yield_with::<Option<Condition>>(Some(Box::new(is_so)));
}
