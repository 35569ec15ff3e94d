//! A browse that reads bodies, to show a part of each or to find a text. One call does a bounded
//! amount of work, and its cursor says where the next goes on.

use oncue_core::message::{Body, Message};
use oncue_core::message_limits::{MAX_LIST_METADATA, metadata_bytes};
use oncue_core::names::QueueName;
use oncue_core::search::{self, MAX_SEARCH, PREVIEW_BYTES, SearchText};
use oncue_store::{Browsed, StoreError};

use super::Handle;
use super::messages::MAX_PAGE;
use crate::contract::error::ApiError;

/// Messages that one call looks at.
const MAX_SCANNED: usize = 10_000;

/// Bytes of bodies and properties that one call reads, unless its only message has more.
const MAX_BYTES: u64 = 32 << 20;

/// Messages that are fetched at a time, under the store's lock.
const STEP: usize = 64;

/// Bytes of a body that are searched at a time.
const PART: u64 = 1 << 20;

/// Bytes by which parts overlap, so that no match falls between two.
const OVERLAP: u64 = 4 * MAX_SEARCH as u64;

/// What to look for.
#[derive(Clone, Debug)]
pub struct Search {
    /// Every message matches when there is none.
    pub text: Option<SearchText>,
    pub cursor: Option<String>,
    /// At most so many matches.
    pub max: usize,
    pub ready_only: bool,
}

/// What one call found.
#[derive(Debug, Default)]
pub struct SearchPage {
    /// The matches, each with a preview unless its body is binary.
    pub messages: Vec<(Browsed, Option<String>)>,
    /// Messages looked at.
    pub scanned: usize,
    /// Where to go on, even if nothing was found; `None` at the end of the queue.
    pub next: Option<String>,
}

impl SearchPage {
    fn is_large(&self) -> bool {
        let sizes = self
            .messages
            .iter()
            .map(|(it, _)| metadata_bytes(&it.message));
        sizes.sum::<u64>() >= MAX_LIST_METADATA
    }
}

impl Search {
    /// The bytes that a look at a message reads.
    fn cost(&self, Browsed { message, .. }: &Browsed) -> u64 {
        let most = if self.text.is_some() { u64::MAX } else { PART };
        message.body.len().min(most) + metadata_bytes(message)
    }
}

impl Handle {
    /// The next messages that have a text in their body or fields. Blocks while it reads.
    ///
    /// # Errors
    /// As [`Handle::browse`].
    pub fn search(&self, queue: &QueueName, search: &Search) -> Result<SearchPage, ApiError> {
        let mut found = SearchPage {
            next: search.cursor.clone(),
            ..SearchPage::default()
        };
        let max = search.max.clamp(1, MAX_PAGE);
        let (mut step, mut bytes) = (STEP, 0);
        while found.messages.len() < max && found.scanned < MAX_SCANNED && !found.is_large() {
            // A cursor can only stand at the end of a page, so all of a page must fit.
            let wanted = step
                .min(max - found.messages.len())
                .min(MAX_SCANNED - found.scanned);
            let page = self.browse(queue, found.next.clone(), wanted, search.ready_only)?;
            let count = page.messages.len();
            let cost: u64 = page
                .messages
                .iter()
                .map(|browsed| search.cost(browsed))
                .sum();
            if bytes + cost > MAX_BYTES {
                if found.scanned > 0 {
                    break;
                }
                if count > 1 {
                    step = count / 2;
                    continue;
                }
            }
            bytes += cost;
            found.scanned += count;
            for browsed in page.messages {
                match self.add_match(browsed, search, &mut found) {
                    Ok(()) | Err(StoreError::Gone) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            found.next = page.next;
            // A short page has used up the store's own bound on work.
            if found.next.is_none() || count < wanted {
                break;
            }
        }
        Ok(found)
    }

    fn add_match(
        &self,
        browsed: Browsed,
        search: &Search,
        found: &mut SearchPage,
    ) -> Result<(), StoreError> {
        let message = &browsed.message;
        let preview = match &search.text {
            None => self.preview(message),
            Some(text) => match self.find_in_body(&message.body, text)? {
                None if text.is_in_fields(message) => self.preview(message),
                None => return Ok(()),
                around => around,
            },
        };
        found.messages.push((browsed, preview));
        Ok(())
    }

    /// The start of a message's body in one line; `None` when it is binary or cannot be read.
    #[must_use]
    pub fn preview(&self, message: &Message) -> Option<String> {
        let start = self
            .read_body(&message.body, 0, PREVIEW_BYTES as u64)
            .ok()?;
        search::preview(&start, message.body.len())
    }

    fn find_in_body(&self, body: &Body, text: &SearchText) -> Result<Option<String>, StoreError> {
        for offset in (0..body.len()).step_by(PART as usize) {
            let part = self.shared.store.read_body(body, offset, PART + OVERLAP)?;
            if let Some(around) = text.find(&part, offset) {
                return Ok(Some(around));
            }
        }
        Ok(None)
    }
}
