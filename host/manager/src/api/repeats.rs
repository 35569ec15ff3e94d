//! Recognizes a put that repeats an earlier one, before the put is committed.

use oncue_core::code::Code;
use oncue_core::definition::QueueAttributes;
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_store::KnownKey;

use super::handle::{Handle, Messages};
use crate::contract::error::ApiError;
use crate::contract::idempotency::key_for;
use crate::contract::port::PutRequest;
use crate::contract::put;
use crate::queues::route::Route;

impl Handle {
    /// Returns substitute queue attributes that let a retried put get its original result, even if
    /// the queue's limits were tightened since. Returns `None` if the queue's own attributes apply.
    ///
    /// # Errors
    /// - `put-disabled` if `request.options.is_repeat_only` is set but the put is not a retry.
    /// - A failed read.
    #[inline]
    pub(super) fn attributes_of_repeat(
        &self,
        request: &PutRequest,
        route: &mut Route,
    ) -> Result<Option<Box<QueueAttributes>>, ApiError> {
        // The substitutes let the put pass validation and reach the store, which matches its
        // idempotency key. Their `max_depth` of 0 ensures that no new message is created.
        let is_repeat_only = request.options.is_repeat_only;
        if let Some(key) = put::valid_key(&request.options)
            && (is_repeat_only || put::is_refused_by(request, &route.attributes))
            && self.earlier_put(key, route, self.shared.now())?.is_some()
        {
            return Ok(Some(Box::new(QueueAttributes {
                max_message_length: u64::MAX,
                max_depth: 0,
                default_persistent: route.attributes.default_persistent,
                ..QueueAttributes::default()
            })));
        }
        match is_repeat_only {
            true => Err(no_repeat(&request.queue)),
            false => Ok(None),
        }
    }

    /// Looks up an earlier put whose idempotency key `key` is still valid at `time`. May change
    /// `route` to the route that the earlier put took.
    fn earlier_put(
        &self,
        key: &str,
        route: &mut Route,
        time: Timestamp,
    ) -> Result<Option<KnownKey>, ApiError> {
        // A put that was forwarded to another queue manager has its key on the transmission queue.
        // The retry must go there too, to match the key.
        let store = &self.shared.store;
        let look_up = |route: &Route| store.key(&route.queue.name, &route.key(key), time);
        // A disabled put is not routed to the queue's home, but the first attempt may have been.
        if !route.attributes.put
            && let Some(home) = self.shared.home_elsewhere(&route.queue.name)
            && let Ok(abroad) = self.shared.route(&route.queue.name.at(&home))
            && let Some(known) = look_up(&abroad)?
        {
            *route = abroad;
            return Ok(Some(known));
        }
        Ok(look_up(route)?)
    }
}

impl Messages<'_> {
    /// Returns whether a put has the same content as the earlier put with its idempotency key, or
    /// `None` if there is no such put.
    ///
    /// # Errors
    /// A failed read.
    pub fn matches_earlier_put(self, request: &PutRequest) -> Result<Option<bool>, ApiError> {
        let earlier = self.key_at(request, self.shared.now())?;
        let digest = earlier.and_then(|known| known.body_digest);
        let own = key_for(request, 0, self.shared.now()).filter(|_| digest.is_some());
        Ok(own.map(|own| !own.conflicts_with(digest, false)))
    }

    /// Returns whether the idempotency key of `request` is stored and will still be valid at
    /// `time`. A key keeps the window that applied when it was stored.
    ///
    /// # Errors
    /// A failed read.
    pub fn key_outlives(self, request: &PutRequest, time: Timestamp) -> Result<bool, ApiError> {
        Ok(self.key_at(request, time)?.is_some())
    }

    fn key_at(self, request: &PutRequest, time: Timestamp) -> Result<Option<KnownKey>, ApiError> {
        let (key, route) = (
            put::valid_key(&request.options),
            self.shared.route(&request.queue),
        );
        match (key, route) {
            (Some(key), Ok(mut route)) => self.handle.earlier_put(key, &mut route, time),
            _ => Ok(None),
        }
    }

    /// Returns how long this manager remembers the idempotency keys of puts to a queue, or `None`
    /// if the queue is unknown.
    #[must_use]
    pub fn idempotency_window(self, queue: &QueueName) -> Option<Millis> {
        let route = self.shared.route(queue).ok()?;
        Some(route.attributes.idempotency_window)
    }
}

#[cold]
fn no_repeat(queue: &QueueName) -> ApiError {
    let text = format!(
        "put is disabled for queue \"{queue}\" on the queue manager that you connected to, which \
         forwards puts to the queue's home; set the queue's attribute put=enabled on the \
         forwarding queue manager"
    );
    ApiError::new(Code::PutDisabled, text)
}
