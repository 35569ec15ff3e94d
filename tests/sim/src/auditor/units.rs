//! Units of work. Whatever a unit does needs a cause, and must be what the oracle predicts from it.

use std::sync::Arc;

use oncue_core::time::Millis;
use oncue_core::unit_of_work::{Disposition, Put, Receipt, Settle, Unit};
use oncue_store::CommitError;

use super::{Actor, Auditor, Promise, Wish};
use crate::oracle::{Cause, Effects, Entry, Fate, Place, Standing, predict};
use crate::plan::{DEAD_LETTERS, HOP_LIMIT, Letter, OUT, label_of, queue_of};

/// A put that has a cause: the message, its hop count, its time. The time of a handler's put with a
/// delay or an expiry is the end of its call.
type OwedPut = (Arc<Letter>, u8, Millis);

/// A unit on its way to the store.
#[derive(Default)]
pub(crate) struct Submitted {
    pub(crate) effects: Effects,
    /// The bound of depth that each put carries.
    max_depths: Vec<Option<u64>>,
}

impl Auditor {
    pub(crate) fn submitted(&mut self, unit: &Unit) -> Submitted {
        let mut effects = Effects::default();
        let mut owed: Vec<OwedPut> = Vec::new();
        if let Some((Wish::Put(letters), since)) = self.wish() {
            owed.extend(letters.iter().map(|letter| (Arc::clone(letter), 0, *since)));
        }
        for settle in &unit.settles {
            let fate = self.fate_of(settle);
            let ground = match self.actor {
                Actor::Task(id) => self.ground_of_task(id, settle, &mut owed, &mut effects),
                _ => self.ground_of_others(unit, settle, fate),
            };
            if ground
                .as_ref()
                .is_some_and(|it| it.cause == Cause::Outlived)
            {
                effects.outlived.push(settle.sequence);
            }
            self.check_fate(settle, fate, ground);
            effects.settles.push((settle.sequence, fate));
        }
        let labels: Vec<_> = unit.puts.iter().map(|put| label_of(&put.body)).collect();
        let expected: Vec<_> = owed.iter().map(|(letter, ..)| &*letter.label).collect();
        ensure!(
            self,
            labels == expected,
            WholeUnits,
            "a unit puts {labels:?}, not {expected:?}"
        );
        for (put, (letter, hop, time)) in unit.puts.iter().zip(owed) {
            let is_a_loop = hop > HOP_LIMIT && letter.queue != OUT;
            let queue = if is_a_loop {
                DEAD_LETTERS
            } else {
                letter.queue
            };
            let is_right = put.queue.as_str() == queue && put.header.hop_count == hop;
            ensure!(
                self,
                is_right,
                Limits,
                "{letter:?} is not hop {hop} to {queue}"
            );
            let time = match self.actor {
                Actor::Task(_) if letter.has_timer() => self.check_timers(put, &letter, time),
                _ => time,
            };
            let id = put.header.id;
            self.letters.insert(id.sequence, (Arc::clone(&letter), 0));
            effects.puts.push(Entry::new(id, letter, queue, time));
        }
        let max_depths = unit.puts.iter().map(|put| put.max_depth).collect();
        Submitted {
            effects,
            max_depths,
        }
    }

    /// Checks that the delay and expiry of a handler's put count from the commit, which begins
    /// between the end of the call and now. Returns the time from which they count.
    fn check_timers(&mut self, put: &Put, letter: &Letter, call_end: Millis) -> Millis {
        let start = put.header.put_time;
        let after = |length: Option<Millis>| length.map(|length| start.after(length));
        let (due, expires) = (put.due, put.header.expires);
        let is_right = (call_end..=self.now()).contains(&start.0)
            && (due, expires) == (after(letter.delay), after(letter.expiry));
        ensure!(
            self,
            is_right,
            Attempts,
            "{letter:?} of a call that ended at {call_end} is put at {start:?}, due at {due:?} and \
             expires at {expires:?}"
        );
        self.reach("timers count from the commit");
        start.0
    }

    /// A settle in the oracle's words.
    fn fate_of(&mut self, settle: &Settle) -> Fate {
        let mut queue = &settle.queue;
        let (place, attempts) = match &settle.disposition {
            Disposition::Remove => return None,
            Disposition::Requeue(attempts) => (Place::Free, attempts),
            Disposition::Park(attempts) => (Place::Parked, attempts),
            Disposition::Later {
                until,
                wait,
                attempts,
            } => (Place::Waiting(*wait, until.0), attempts),
            Disposition::Lease {
                until,
                token,
                attempts,
                ..
            } => (Place::Leased(self.number_lease(*token), until.0), attempts),
            Disposition::Move { to, attempts, .. } => {
                queue = to;
                (Place::Free, attempts)
            }
        };
        Some(Standing::new(queue_of(queue), place, *attempts))
    }

    /// Why a task settles a message; adds what else its call has done.
    fn ground_of_task(
        &mut self,
        id: u64,
        settle: &Settle,
        owed: &mut Vec<OwedPut>,
        effects: &mut Effects,
    ) -> Option<Ground> {
        let task = self.process.tasks.get_mut(&id)?;
        let (call, cause, since) = task.ended.remove(&settle.sequence)?;
        if cause == Cause::Done {
            owed.extend(call.puts.into_iter().map(|(letter, hop, time)| {
                let time = if letter.has_timer() { since } else { time };
                (letter, hop, time)
            }));
            effects.counts.extend(call.counted.then_some(task.queue));
        }
        Some(Ground {
            before: call.before,
            cause,
            since,
        })
    }

    fn ground_of_others(&mut self, unit: &Unit, settle: &Settle, fate: Fate) -> Option<Ground> {
        self.interrupted.remove(&settle.sequence);
        let messages = &self.oracle.messages;
        let entry = messages.get(&settle.sequence)?;
        let before = entry.standing;
        let cause = match (self.actor, before.place) {
            (Actor::MainLoop, _) => entry.due(self.now())?,
            (Actor::Client(_), _) => self.cause_of_wish(entry, fate)?,
            (Actor::Background, Place::Leased(lease, _)) if !self.leases[lease].is_told => {
                Cause::Freed
            }
            (Actor::Recovery, Place::Free) if self.letters[&settle.sequence].1 > 0 => {
                let all = unit
                    .settles
                    .iter()
                    .filter_map(|one| messages.get(&one.sequence));
                let suspects = all.filter(|one| one.standing.interruptions > 0).count();
                Cause::Interrupted {
                    only_suspect: suspects == 1 && before.interruptions > 0,
                }
            }
            _ => return None,
        };
        let since = self.wish().map_or(self.now(), |(_, since)| *since);
        Some(Ground {
            before,
            cause,
            since,
        })
    }

    fn check_fate(&mut self, settle: &Settle, fate: Fate, ground: Option<Ground>) {
        let (label, actor) = (self.label(settle.sequence), self.actor);
        let Some(Ground {
            before,
            cause,
            since,
        }) = ground
        else {
            let before = self
                .oracle
                .messages
                .get(&settle.sequence)
                .map(|entry| entry.standing);
            let detail = format!("{actor:?} turns {label} from {before:?} to {fate:?} unasked");
            self.fail(Promise::Attempts, detail);
            return;
        };
        let expected = |time| predict(before, cause, self.setup.backout_threshold, time);
        ensure!(
            self,
            (since..=self.now()).any(|time| expected(time) == fate),
            Attempts,
            "{label} was {cause:?} and becomes {fate:?}, not {:?}",
            expected(since)
        );
        self.reach(match cause {
            Cause::Expired => "expired",
            Cause::Outlived => "dead letter expired",
            Cause::LeaseOver => "lease over",
            Cause::Redriven(_) => "redriven",
            Cause::Interrupted { only_suspect: true } => "suspect charged",
            _ => "settled",
        });
    }

    /// What the store has answered since it was last asked: at most one batch.
    pub(crate) fn answered(&mut self, mut answers: Vec<(Submitted, Result<Receipt, CommitError>)>) {
        answers.sort_by_key(|(_, answer)| answer.as_ref().ok().map(|receipt| receipt.commit));
        let mut in_doubt = Vec::new();
        for (unit, answer) in answers {
            self.note_answer(&unit.effects, answer.as_ref().err());
            self.process.refusals += u64::from(answer.is_err());
            match answer {
                Ok(receipt) => self.committed(&unit, &receipt),
                Err(CommitError::Unknown(_)) => in_doubt.push(unit.effects),
                Err(CommitError::Conflict(_)) => self.reach("state conflict"),
                Err(CommitError::QueueFull { .. }) => self.reach("queue full"),
                Err(CommitError::Full) => self.reach("disk full"),
                Err(CommitError::Undone) => self.reach("chain cut"),
                Err(CommitError::Moved) => self.reach("refused as moved"),
                Err(_) => {}
            }
        }
        if !in_doubt.is_empty() {
            self.in_doubt.push(in_doubt);
        }
    }

    fn committed(&mut self, unit: &Submitted, receipt: &Receipt) {
        let puts = unit.effects.puts.iter().zip(&unit.max_depths);
        for ((entry, max_depth), answer) in puts.zip(&receipt.puts) {
            let (label, queue) = (&entry.letter.label, entry.standing.queue);
            let first = self.oracle.committed.get(label).copied();
            let is_right =
                (answer.id, answer.repeated) == (first.unwrap_or(entry.id), first.is_some());
            ensure!(
                self,
                is_right,
                NothingTwice,
                "{label} is {answer:?}, and was {first:?}"
            );
            let fits = |max| queue == OUT || (self.oracle.on(queue).count() as u64) < max;
            ensure!(
                self,
                answer.repeated || max_depth.is_none_or(fits),
                Limits,
                "{queue} overflows"
            );
            self.reach(if answer.repeated {
                "put repeated"
            } else {
                "put"
            });
        }
        for (sequence, fate) in &unit.effects.settles {
            self.note_lease(*sequence, *fate);
        }
        self.note_progress(&unit.effects);
        if let Err(detail) = self.oracle.apply(&unit.effects) {
            self.fail(Promise::NothingTwice, detail);
        }
    }

    fn note_answer(&mut self, effects: &Effects, error: Option<&CommitError>) {
        if self.trace.is_none() {
            return;
        }
        let settles = effects.settles.iter().map(|(sequence, fate)| match fate {
            None => format!("-{}", self.label(*sequence)),
            Some(to) => format!("{} {:?} on {}", self.label(*sequence), to.place, to.queue),
        });
        let puts = effects
            .puts
            .iter()
            .map(|entry| format!("+{}", entry.letter.label));
        let what = settles.chain(puts).collect::<Vec<_>>().join(", ");
        match error {
            None if what.is_empty() => {}
            None => self.note(format_args!("  committed: {what}")),
            Some(error) => self.note(format_args!("  {error:?}: {what}")),
        }
    }
}

/// Why a message is settled. A wait counts from some moment between `since` and the unit.
struct Ground {
    before: Standing,
    cause: Cause,
    since: Millis,
}
