//! Puts that another host forwards, and sends again when their answer is lost.

use oncue_core::code::Code;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::{Put, PutAnswer, Unit};
use sha2::{Digest as _, Sha256};

use super::handle::Handle;
use crate::contract::error::ApiError;
use crate::contract::port::PutRequest;
use crate::contract::put::is_valid_key;

/// A key is not relied on so shortly before it is forgotten: two hosts' times differ a little.
const MARGIN: Millis = 2000;

/// Names all tries of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Repeatable {
    pub id: u128,
    /// How long the request is remembered.
    pub window: Millis,
    /// The time since a try that may have made the puts.
    pub in_doubt_for: Option<Millis>,
}

impl Handle {
    /// As [`Handle::put`], but once for all tries. A put without a key of its own, or for a queue
    /// that remembers none, gets one that the client never notices.
    ///
    /// # Errors
    /// As [`Handle::put`]; `commit-unknown` when the key of an earlier try may be forgotten.
    pub async fn put_repeatable(
        &self,
        mut puts: Vec<PutRequest>,
        putter: Option<String>,
        request: Repeatable,
    ) -> Result<Vec<PutAnswer>, ApiError> {
        let mut added = Vec::with_capacity(puts.len());
        for (index, put) in puts.iter_mut().enumerate() {
            let of_queue = self.route(&put.queue)?.attributes.idempotency_window;
            let hidden = self.hidden_key(put, index, of_queue, request)?;
            let window = hidden.as_ref().map_or(of_queue, |_| request.window);
            let age = request.in_doubt_for;
            if age.is_some_and(|age| age.saturating_add(MARGIN) >= window) {
                let message = "an earlier try may have made the put, and its key is forgotten";
                return Err(ApiError::new(Code::CommitUnknown, message));
            }
            added.push(hidden.is_some());
            if hidden.is_some() {
                put.options.idempotency_key = hidden;
            }
        }
        let mut is_added = added.iter();
        let remember = |put: &mut Put, _: &mut Unit| {
            if let (Some(true), Some(key)) = (is_added.next(), &mut put.key) {
                key.until = put.header.put_time.after(request.window);
            }
        };
        let mut answers = self.put_amended(puts, putter, remember).await?;
        if request.in_doubt_for.is_some() {
            for (answer, is_added) in answers.iter_mut().zip(added) {
                answer.repeated &= !is_added;
            }
        }
        Ok(answers)
    }

    /// `None` when the put goes under its own key. `of_queue` is the queue's window.
    fn hidden_key(
        &self,
        put: &PutRequest,
        index: usize,
        of_queue: Millis,
        request: Repeatable,
    ) -> Result<Option<String>, ApiError> {
        let named = |part: String| format!("forwarded:{:x}#{part}", request.id);
        let Some(own) = put.options.idempotency_key.as_deref() else {
            return Ok(Some(named(index.to_string())));
        };
        let is_repeat = request.in_doubt_for.is_some();
        // A bad key is still refused, and equal keys within a unit stay equal.
        if !is_valid_key(own) || (of_queue > 0 && !is_repeat) {
            return Ok(None);
        }
        let digest = Sha256::digest(own.as_bytes());
        let hidden = named(digest.iter().map(|byte| format!("{byte:02x}")).collect());
        let route = self.route(&put.queue)?;
        let is_known = |key: &str| {
            let (store, now) = (&self.shared.store, self.shared.now());
            let found = store.key(&route.queue.name, &route.key(key), now);
            found.map(|known| known.is_some())
        };
        // The window may have been turned on or off since the earlier try.
        let is_used = !is_repeat || is_known(&hidden)? || (of_queue == 0 && !is_known(own)?);
        Ok(is_used.then_some(hidden))
    }
}
