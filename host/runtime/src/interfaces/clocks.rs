//! `wasi:clocks`: the machine's clocks, read through the session, which records or replays them.

use std::sync::Arc;
use std::time::Duration;

use oncue_manager::contract::recording::GuestClock;
use oncue_manager::tasks::TaskSession;
use wasmtime_wasi::clocks::{MonotonicClock, WallClock};
use wasmtime_wasi::{HostMonotonicClock, HostWallClock, WasiCtxBuilder};

pub(super) fn add_to_context(wasi: &mut WasiCtxBuilder, session: &Arc<TaskSession>) {
    wasi.wall_clock(Recorded(WallClock::new(), Arc::clone(session)));
    wasi.monotonic_clock(Recorded(MonotonicClock::new(), Arc::clone(session)));
}

struct Recorded<C>(C, Arc<TaskSession>);

impl HostWallClock for Recorded<WallClock> {
    fn resolution(&self) -> Duration {
        self.0.resolution()
    }

    fn now(&self) -> Duration {
        let real = u64::try_from(self.0.now().as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(self.1.read_clock(GuestClock::Wall, real))
    }
}

impl HostMonotonicClock for Recorded<MonotonicClock> {
    fn resolution(&self) -> u64 {
        self.0.resolution()
    }

    fn now(&self) -> u64 {
        self.1.read_clock(GuestClock::Monotonic, self.0.now())
    }
}
