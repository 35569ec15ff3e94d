//! Detects a client that has gone silent, or that leaves a large message unfinished.
//!
//! Time is counted in ticks of the connection's timer, so a host that stalls blames no client.

use std::time::Duration;

/// The longest time between two ticks.
const MAX_PERIOD: Duration = Duration::from_secs(30);

/// How long large messages may stay unfinished while they hold memory of the host's pool.
pub(super) const CONTENT_TIME: Duration = Duration::from_secs(60);

pub(super) struct Liveness {
    /// The negotiated heartbeat timeout, which is zero if heartbeats are off.
    heartbeat: Duration,
    silent: Duration,
    unfinished: Duration,
}

/// The result of a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Alive,
    /// The client has missed two heartbeats.
    Silent,
    /// The client has not finished a large message within [`CONTENT_TIME`].
    Unfinished,
}

impl Liveness {
    pub(super) fn new(heartbeat_seconds: u16) -> Self {
        Self {
            heartbeat: Duration::from_secs(heartbeat_seconds.into()),
            silent: Duration::ZERO,
            unfinished: Duration::ZERO,
        }
    }

    pub(super) fn has_heartbeats(&self) -> bool {
        !self.heartbeat.is_zero()
    }

    /// Returns the time between ticks, which is also the interval of the server's heartbeats.
    pub(super) fn period(&self) -> Duration {
        if self.has_heartbeats() {
            MAX_PERIOD.min(self.heartbeat / 2)
        } else {
            MAX_PERIOD
        }
    }

    /// Records a sign of life.
    pub(super) fn heard(&mut self) {
        self.silent = Duration::ZERO;
    }

    /// Records that a message was finished, or that the host is the reason why none was.
    pub(super) fn finished_message(&mut self) {
        self.unfinished = Duration::ZERO;
    }

    /// Counts one period. The first period after an event is only partly over, so it is not judged.
    pub(super) fn tick(&mut self) -> Verdict {
        if self.has_heartbeats() && self.silent >= self.heartbeat * 2 {
            return Verdict::Silent;
        }
        if self.unfinished >= CONTENT_TIME {
            return Verdict::Unfinished;
        }
        self.silent += self.period();
        self.unfinished += self.period();
        Verdict::Alive
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticks_until_verdict(liveness: &mut Liveness, each: fn(&mut Liveness)) -> (usize, Verdict) {
        let verdicts = std::iter::repeat_with(|| {
            each(liveness);
            liveness.tick()
        });
        let mut verdicts = verdicts.enumerate().take(1_000);
        let found = verdicts.find(|(_, verdict)| *verdict != Verdict::Alive);
        found.unwrap_or((1_000, Verdict::Alive))
    }

    #[test]
    fn a_client_is_silent_after_two_whole_heartbeat_timeouts() {
        let found = ticks_until_verdict(&mut Liveness::new(10), Liveness::finished_message);
        assert_eq!(found, (4, Verdict::Silent));
        let found = ticks_until_verdict(&mut Liveness::new(0), Liveness::finished_message);
        assert_eq!(found.1, Verdict::Alive);
    }

    #[test]
    fn heartbeats_do_not_keep_an_unfinished_message() {
        let found = ticks_until_verdict(&mut Liveness::new(10), Liveness::heard);
        assert_eq!(found, (12, Verdict::Unfinished));
    }
}
