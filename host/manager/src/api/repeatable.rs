//! Puts that another host forwards, and sends again when their answer is lost.

use oncue_core::code::Code;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::{Put, PutAnswer};
use sha2::{Digest as _, Sha256};

use super::Handle;
use crate::contract::error::ApiError;
use crate::contract::port::PutRequest;
use crate::contract::put::MAX_TEXT;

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
            let of_queue = self
                .queue_state(&put.queue)?
                .attributes
                .load()
                .idempotency_window;
            let own = &mut put.options.idempotency_key;
            let part = match own {
                None => Some(index.to_string()),
                // Equal keys within a unit stay equal, and a bad one is still refused.
                Some(key) if of_queue == 0 && (1..=MAX_TEXT).contains(&key.len()) => {
                    let digest = Sha256::digest(key.as_bytes());
                    Some(digest.iter().map(|byte| format!("{byte:02x}")).collect())
                }
                Some(_) => None,
            };
            let window = if part.is_some() {
                request.window
            } else {
                of_queue
            };
            if request
                .in_doubt_for
                .is_some_and(|age| age.saturating_add(MARGIN) >= window)
            {
                let message = "an earlier try may have made the put, and its key is forgotten";
                return Err(ApiError::new(Code::CommitUnknown, message));
            }
            added.push(part.is_some());
            if let Some(part) = part {
                *own = Some(format!("forwarded:{:x}#{part}", request.id));
            }
        }
        let mut is_added = added.iter();
        let remember = |put: &mut Put| {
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
}
