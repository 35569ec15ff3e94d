//! Inputs that the sandbox gets for a guest by itself: clocks, random numbers, HTTP responses.

use bytes::Bytes;
use oncue_core::time::Millis;

use super::recorder::{OVERHEAD, Slot, header_bytes};
use crate::contract::port::PortError;
use crate::contract::recording::{Answer, Blob, BodyEnd, Call, GuestClock};
use crate::observe::masking::Secrets;
use crate::tasks::TaskSession;

impl TaskSession {
    /// What the guest reads on a clock that shows `real`.
    pub fn read_clock(&self, clock: GuestClock, real: u64) -> u64 {
        if let Some(mut player) = self.player() {
            return player.read(clock, real);
        }
        self.recorder.lock().read(clock, real);
        real
    }

    /// Notes random bytes on their way to the guest; a replay overwrites them.
    pub fn pass_random(&self, bytes: &mut [u8]) {
        match self.player() {
            Some(mut player) => player.draw(bytes),
            None => self.recorder.lock().drew(bytes),
        }
    }

    /// Notes a call whose answer comes later; `None` if it is not recorded.
    pub fn record_call(&self, call: Call) -> Option<Slot> {
        self.recorder.lock().add(call, Answer::Pending)
    }

    /// Notes that answer.
    pub fn record_answer(&self, slot: Slot, answer: Answer) {
        self.recorder.lock().answer(slot, answer);
    }

    /// Notes more of a response's body. After false nothing more of it may be noted.
    pub fn record_body(&self, slot: Slot, piece: Option<(Millis, &[u8])>, end: BodyEnd) -> bool {
        let mut recorder = self.recorder.lock();
        let fits = recorder.reserve(match &end {
            BodyEnd::Trailers(trailers) => header_bytes(trailers),
            _ => piece.map_or(0, |(_, bytes)| OVERHEAD + bytes.len()),
        });
        let Some(Answer::Response(response)) = recorder.answer_mut(slot) else {
            return false;
        };
        response.end = if fits { end } else { BodyEnd::Unknown };
        if let Some((after, bytes)) = piece.filter(|_| fits) {
            // A copy, because a piece keeps the connection's whole buffer alive.
            response
                .body
                .push((after, Blob(Bytes::copy_from_slice(bytes))));
        }
        fits
    }

    /// In a replay: the next recorded answer to such a call.
    pub fn recorded_answer(&self, call: &Call) -> Option<Answer> {
        let mut call = call.clone();
        if let Call::Http { url, .. } = &mut call {
            // Spelled as in the recording; the replay's own secrets are their placeholders.
            Secrets::with_placeholders(self.secrets()).mask_url(url);
        }
        self.player()?.take(&call)
    }

    /// Ends a replay at a call to which it has no answer.
    pub fn unanswered(&self, call: &Call) -> PortError {
        let cure = if matches!(call, Call::State { .. }) {
            "; give one with --state KEY=VALUE"
        } else {
            ""
        };
        self.diverge(&format!("an answer to this {call}{cure}"))
    }
}
