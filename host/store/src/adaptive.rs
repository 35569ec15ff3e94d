//! A mutex for critical sections of a microsecond or two, which spins for a while before it parks
//! the thread.
//!
//! `parking_lot` yields after less than a microsecond. When more threads are runnable than there
//! are cores, a thread that yields runs again only milliseconds later, long after the lock was
//! released (`host/docs/design/wake-ups.md`).

use parking_lot::{Mutex, MutexGuard};

/// The number of times that a thread tries to take the lock before it blocks. These attempts take
/// about five microseconds in total.
const TRIES: u32 = 100;

/// A mutex that spins briefly before it blocks. It is aligned to two cache lines, so that spinning
/// does not slow down access to neighbouring data.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct AdaptiveMutex<T>(Mutex<T>);

impl<T> AdaptiveMutex<T> {
    /// Creates an unlocked mutex.
    pub(crate) fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    /// Acquires the lock, spinning briefly before blocking.
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        for _ in 0..TRIES {
            if let Some(guard) = self.0.try_lock() {
                return guard;
            }
            std::hint::spin_loop();
        }
        self.0.lock()
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "real threads")]
mod tests {
    use super::*;

    #[test]
    fn one_at_a_time_has_it_and_who_must_wait_long_gets_it_too() {
        let lock = AdaptiveMutex::new(0_u64);
        std::thread::scope(|scope| {
            let held = lock.lock();
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..1000 {
                        let mut count = lock.lock();
                        let before = *count;
                        std::hint::black_box(&mut count);
                        *count = before + 1;
                    }
                });
            }
            // Hold the lock for longer than any thread spins.
            std::thread::sleep(std::time::Duration::from_millis(20));
            drop(held);
        });
        assert_eq!(*lock.lock(), 4000);
    }
}
