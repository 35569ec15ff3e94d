//! Finds dead letters that a caller without the browse right has already imported.
//!
//! A match only produces a warning and never skips a dead letter. The earlier caller may have
//! changed the properties or the failure record, which the idempotency key does not cover.

use std::collections::BTreeSet;

use oncue_core::names::QueueName;

use super::handle::DeadLetters;
use crate::contract::error::ApiError;
use crate::contract::status::VisibleQueues;

/// The number of idempotency keys read at a time. Each read visits all non-persistent keys, so one
/// read serves as many dead letters as possible.
const PAGE: usize = 1024;

/// A search for the idempotency keys of earlier imports.
#[derive(Default)]
pub(super) struct EarlierImports {
    prefixes: Vec<String>,
    places: BTreeSet<QueueName>,
}

impl EarlierImports {
    /// Adds a dead letter whose earlier import left a key with `prefix` on one of `places`.
    pub(super) fn add(&mut self, prefix: String, places: Vec<QueueName>) {
        self.prefixes.push(prefix);
        self.places.extend(places);
    }

    /// Sets the flag of each dead letter that may have been imported before. `is_unchecked` has one
    /// flag for each call of [`Self::add`], in the same order.
    pub(super) async fn mark(
        self,
        api: DeadLetters<'_>,
        browsable: &VisibleQueues,
        is_unchecked: &mut [bool],
    ) -> Result<(), ApiError> {
        // The count must not reveal whether a hidden queue has dead letters or imports.
        if !browsable.is_unrestricted() {
            is_unchecked.fill(true);
            return Ok(());
        }
        for place in &self.places {
            let mut pending = Vec::from_iter(self.prefixes.iter().enumerate());
            while let Some(first) = pending.iter().map(|it| it.1).min() {
                let page = api.shared.store.keys(place, first, PAGE)?;
                pending.retain(|&(index, prefix)| {
                    let position = page.partition_point(|used| used.key.key <= *prefix);
                    let Some(next) = page.get(position) else {
                        return page.len() >= PAGE;
                    };
                    if let Some(flag) = is_unchecked.get_mut(index) {
                        *flag |= next.key.key.starts_with(prefix.as_str());
                    }
                    false
                });
                api.handle.give_way().await?;
            }
        }
        Ok(())
    }
}
