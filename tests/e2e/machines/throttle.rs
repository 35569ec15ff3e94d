//! Limits the CPU time of child processes by suspending them when they have used their share. This
//! works like a cgroup quota, but needs no privileges.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// The length of a clock tick in `/proc`, in seconds.
const TICK: f64 = 0.01;

/// The maximum CPU time that an idle process may save up, in seconds.
const MAX_CREDIT: f64 = 0.02;

/// A CPU limit on one process. It must be dropped before the process is waited for.
pub struct Throttle {
    process: Pid,
    cores: f64,
    /// The CPU time that the process may still use, in seconds.
    credit: f64,
    at_first: Duration,
    last: (Instant, Duration),
}

impl Throttle {
    pub fn new(process: u32, cores: f64) -> Self {
        let process = Pid::from_raw(process.try_into().unwrap()).unwrap();
        let at_first = processor_time(process);
        Self {
            process,
            cores,
            credit: 0.0,
            at_first,
            last: (Instant::now(), at_first),
        }
    }

    /// Suspends or resumes the process according to its credit. Call this many times per second.
    pub fn adjust(&mut self) {
        let (now, used) = (Instant::now(), processor_time(self.process));
        let (then, used_then) = std::mem::replace(&mut self.last, (now, used));
        let gained = (now - then).as_secs_f64() * self.cores - (used - used_then).as_secs_f64();
        self.credit = MAX_CREDIT.min(self.credit + gained);
        let signal = if self.credit < 0.0 {
            Signal::STOP
        } else {
            Signal::CONT
        };
        kill_process(self.process, signal).unwrap();
    }

    pub fn used(&self) -> Duration {
        self.last.1 - self.at_first
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        let _ = kill_process(self.process, Signal::CONT);
    }
}

/// Returns the user and system CPU time of all threads of a process.
fn processor_time(process: Pid) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.as_raw_nonzero())).unwrap();
    let behind_name = stat.rsplit_once(") ").unwrap().1.split(' ');
    let ticks = behind_name
        .skip(11)
        .take(2)
        .map(|it| it.parse::<f64>().unwrap());
    Duration::from_secs_f64(ticks.sum::<f64>() * TICK)
}
