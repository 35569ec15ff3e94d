//! What applications and operators ask for, and whether their answers are true.

use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::message::Sequence;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::{LeaseToken, PutAnswer};
use oncue_manager::ApiError;

use super::{Actor, Auditor};
use crate::oracle::{Cause, Entry, Fate, Place};
use crate::plan::{DEAD_LETTERS, Letter, Order, Queue};

/// A request that is under way. Leases go by their numbers.
#[derive(Clone, Debug)]
pub(crate) enum Wish {
    Put(Vec<Arc<Letter>>),
    Get {
        queue: Queue,
        max: u32,
        wait: Millis,
    },
    GetById(Entry),
    Ack(usize),
    Nack(usize),
    Extend(usize),
    Remove(Entry),
    Redrive,
}

#[derive(Clone)]
pub(super) struct Lease {
    token: LeaseToken,
    /// It holds its queue open for input.
    pub(super) is_unselective: bool,
    is_committed: bool,
    /// Its consumer has learned of it.
    pub(super) is_told: bool,
}

impl Auditor {
    pub(crate) fn client_asks(&mut self, client: usize, wish: Wish) {
        self.process.wishes.insert(client, (wish, self.now()));
    }

    pub(crate) fn client_leaves(&mut self, client: usize) {
        if let Some((Wish::Get { queue, .. }, _)) = self.process.wishes.remove(&client) {
            self.consumer_leaves(queue);
        }
    }

    fn consumer_leaves(&mut self, queue: Queue) {
        self.process.last_consumer.insert(queue, self.now());
        self.served(queue);
    }

    /// What the client whose code runs has asked for, and when.
    pub(super) fn wish(&self) -> Option<&(Wish, Millis)> {
        match self.actor {
            Actor::Client(client) => self.process.wishes.get(&client),
            _ => None,
        }
    }

    pub(super) fn cause_of_wish(&self, entry: &Entry, fate: Fate) -> Option<Cause> {
        let standing = entry.standing;
        let is_under =
            |lease: &usize| matches!(standing.place, Place::Leased(its, _) if its == *lease);
        let new_lease = match fate.map(|after| after.place) {
            Some(Place::Leased(lease, _)) => Some(Cause::Leased(lease)),
            _ => None,
        };
        match &self.wish()?.0 {
            Wish::Get { queue, .. } if *queue == standing.queue => new_lease,
            Wish::GetById(wanted) if wanted.id == entry.id => new_lease,
            Wish::Ack(lease) if is_under(lease) => Some(Cause::Done),
            Wish::Nack(lease) if is_under(lease) => Some(Cause::Failed),
            Wish::Extend(lease) if is_under(lease) => Some(Cause::Leased(*lease)),
            Wish::Remove(wanted) if wanted.id == entry.id => Some(Cause::Done),
            Wish::Redrive if standing.queue == DEAD_LETTERS && !entry.is_outlived => {
                Some(Cause::Redriven(entry.came_from))
            }
            _ => None,
        }
    }

    pub(super) fn number_lease(&mut self, token: LeaseToken) -> usize {
        let known = self.leases.iter().position(|lease| lease.token == token);
        known.unwrap_or_else(|| {
            let is_unselective = matches!(self.wish(), Some((Wish::Get { .. }, _)));
            self.leases.push(Lease {
                token,
                is_unselective,
                is_committed: false,
                is_told: false,
            });
            self.leases.len() - 1
        })
    }

    /// A settle is committed, which may end one lease and begin another.
    pub(super) fn note_lease(&mut self, sequence: Sequence, fate: Fate) {
        if let Some(entry) = self.oracle.messages.get(&sequence)
            && matches!(entry.standing.place, Place::Leased(..))
        {
            self.consumer_leaves(entry.standing.queue);
        }
        if let Some(Place::Leased(lease, _)) = fate.map(|after| after.place) {
            self.leases[lease].is_committed = true;
        }
    }

    /// The last leases that consumers have learned of; some may have ended.
    pub(crate) fn latest_leases(&self) -> Vec<usize> {
        let numbers = (0..self.leases.len()).rev();
        numbers
            .filter(|lease| self.leases[*lease].is_told)
            .take(3)
            .collect()
    }

    pub(crate) fn token(&self, lease: usize) -> LeaseToken {
        self.leases[lease].token
    }

    pub(crate) fn put_answered(
        &self,
        letters: &[Arc<Letter>],
        answer: &Result<Vec<PutAnswer>, ApiError>,
    ) {
        for (index, letter) in letters.iter().enumerate() {
            let committed = self.oracle.committed.get(&letter.label);
            let is_true = match answer {
                Ok(answers) => committed == Some(&answers[index].id),
                Err(error) if error.code == Code::CommitUnknown => true,
                Err(error) => is_foreseen(error) && (letter.keyed || committed.is_none()),
            };
            ensure!(
                self,
                is_true,
                TrueAnswers,
                "{letter:?} is {committed:?}, told {answer:?}"
            );
        }
    }

    pub(crate) fn lease_told(&mut self, token: LeaseToken, sequence: Sequence, body: &[u8]) {
        let lease = self.number_lease(token);
        self.leases[lease].is_told = true;
        let (letter, _) = &self.letters[&sequence];
        ensure!(
            self,
            self.leases[lease].is_committed,
            TrueAnswers,
            "{letter:?} is not leased"
        );
        ensure!(
            self,
            body == letter.body(),
            NothingLost,
            "{letter:?} comes with another body"
        );
    }

    /// The answer to any other request.
    pub(crate) fn wish_answered(&self, answer: &Result<(), ApiError>) {
        let Some((wish, _)) = self.wish() else { return };
        let end_of = |lease: &usize| {
            let mut messages = self.oracle.messages.values();
            messages.find_map(|entry| match entry.standing.place {
                Place::Leased(its, until) if its == *lease => Some(until),
                _ => None,
            })
        };
        let is_true = match (wish, answer) {
            (Wish::Ack(lease) | Wish::Nack(lease), Ok(())) => end_of(lease).is_none(),
            (Wish::Ack(lease) | Wish::Nack(lease) | Wish::Extend(lease), Err(error))
                if error.code == Code::UnknownLease =>
            {
                self.has_doubts() || end_of(lease).is_none_or(|until| until <= self.now())
            }
            (Wish::Remove(entry), Ok(())) => !self.oracle.messages.contains_key(&entry.id.sequence),
            // The store has moved when part of the work was done.
            (Wish::Redrive, Err(error)) if error.code == Code::Draining => self.is_shared,
            (_, Ok(())) => true,
            (_, Err(error)) => is_foreseen(error),
        };
        ensure!(
            self,
            is_true,
            TrueAnswers,
            "{wish:?} is answered {answer:?}"
        );
    }

    /// False while another order for the queue is under way.
    pub(crate) fn order_begins(&mut self, queue: Queue, order: Order) -> bool {
        let is_free = !self.ordered.contains_key(queue);
        if is_free {
            self.ordered.insert(queue, self.rules[queue].after(order));
        }
        is_free
    }

    pub(crate) fn order_answered(&mut self, queue: Queue, answer: &Result<(), ApiError>) {
        match answer {
            Ok(()) => self.rules.extend(self.ordered.remove_entry(queue)),
            // The next start shows which rules hold.
            Err(error) if error.code == Code::CommitUnknown => {}
            Err(error) => {
                ensure!(
                    self,
                    is_foreseen(error),
                    TrueAnswers,
                    "an order is refused: {error}"
                );
                self.ordered.remove(queue);
            }
        }
    }
}

/// Whether some step of a plan can bring this refusal about.
fn is_foreseen(error: &ApiError) -> bool {
    matches!(
        error.code,
        Code::QueueFull
            | Code::UnitTooLarge
            | Code::GetDisabled
            | Code::MessageInUse
            | Code::UnknownMessage
            | Code::StoreFull
            | Code::StoreStopped
            | Code::StoreMoved
            | Code::CommitUnknown
    )
}
