//! Routes a put to the queue that it names or to a transmission queue.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::Guard;
use oncue_core::amqp::{BCC, CC, Publication};
use oncue_core::channel::envelope;
use oncue_core::code::Code;
use oncue_core::definition::{QueueAttributes, Usage, nearest};
use oncue_core::message::Message;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::unit_of_work::{IdempotencyKey, Put};

use super::lost_marks;
use super::redriven::mark_redriven;
use super::{ManagerState, QueueState};
use crate::contract::amqp::own_expiry;
use crate::contract::error::{Advice, ApiError, Suggestion};
use crate::contract::port::PutOptions;

/// The resolved destination of a put.
pub(crate) struct Route {
    /// The local queue that stores the message.
    pub(crate) queue: Arc<QueueState>,
    /// The defaults and limits that apply to the put.
    ///
    /// These are normally the attributes of `queue`. If the addressed queue's `home` is another
    /// queue manager, most come from the addressed queue's local definition instead.
    pub(crate) attributes: Guard<Arc<QueueAttributes>>,
    /// The queue that the sender addressed, if it differs from `queue`. For example, a message for
    /// a remote queue is stored on a local transmission queue.
    ///
    /// It is boxed because most puts do not need it.
    to: Option<Box<Addressed>>,
}

/// The queue that a sender addressed.
struct Addressed {
    name: QueueName,
    /// Whether the queue is remote, and the local definitions that apply to the put may be
    /// outdated.
    may_be_outdated: bool,
}

impl Route {
    #[inline]
    pub(crate) fn onto(queue: Arc<QueueState>) -> Self {
        Self {
            attributes: queue.attributes.load(),
            queue,
            to: None,
        }
    }

    /// Returns the message's final destination queue.
    pub(crate) fn target(&self) -> &QueueName {
        self.to.as_ref().map_or(&self.queue.name, |to| &to.name)
    }

    /// Returns the name of the queue whose `max-message-length` applies to the put.
    pub(crate) fn limited_by(&self) -> QueueName {
        // A queue with a `home` attribute has a local definition, whose limit applies even if the
        // message waits on a transmission queue.
        match self.attributes.home {
            Some(_) => self.target().local(),
            None => self.queue.name.clone(),
        }
    }

    /// Returns the final destination if it is on another queue manager.
    pub(crate) fn remote(&self) -> Option<&QueueName> {
        let name = self.to.as_ref().map(|to| &to.name);
        name.filter(|name| name.is_remote())
    }

    /// Returns the idempotency key to use in the store. For a remote destination, the key is
    /// prefixed with the destination's name.
    pub(crate) fn key<'a>(&self, key: &'a str) -> Cow<'a, str> {
        // Several remote queues share one transmission queue, where their keys could otherwise
        // collide.
        self.remote()
            .map_or(key.into(), |to| scoped_key(to, key).into())
    }

    /// Prefixes an idempotency key with the destination's name if the destination is remote, so
    /// that keys for different remote queues cannot collide.
    pub(crate) fn scoped(&self, key: IdempotencyKey) -> IdempotencyKey {
        IdempotencyKey {
            key: self.key(&key.key).into_owned(),
            ..key
        }
    }

    /// Extends a client-declared queue's default time to live by the message's delay, so that the
    /// message cannot expire before it is due.
    ///
    /// Does nothing if the sender set an expiry.
    #[inline]
    pub(crate) fn extend_expiry_by_delay(&self, options: &mut PutOptions) {
        // A put that would expire before its delay ends is rejected. One subscriber's short time to
        // live would therefore fail every delayed publish to the exchange.
        if let Some(delay) = options.delay
            && options.expiry.is_none()
            && self.queue.declared.is_some()
        {
            let lifetime = self.attributes.default_expiry;
            options.expiry = lifetime.map(|it| it.max(1).saturating_add(delay));
        }
    }

    /// Sets the routing key of a forwarded or resent message to the name of its new queue, if the
    /// message was published to the default exchange.
    #[cold]
    pub(crate) fn readdress_copy(&self, publication: &mut Publication) {
        // On the default exchange, the key is a queue name. Dead-lettering and client retries reuse
        // it, so an outdated key would send the message to its old queue. On other exchanges, the
        // key describes the message and stays valid.
        if publication.exchange().is_empty()
            && !returns_to_sender(&self.queue)
            && let Ok(copy) = publication.with_route("", &self.target().local().to_amqp())
            && copy.routing_key() != publication.routing_key()
        {
            *publication = match copy.has_properties() {
                true => copy.with_headers(&[(CC, None), (BCC, None)]),
                false => copy,
            };
        }
    }

    /// Addresses a put for a remote queue to the local transmission queue, and records its final
    /// destination in the message.
    ///
    /// If the put is already addressed to the queue that will store it, this does nothing.
    #[inline]
    pub(crate) fn address(&self, put: &mut Put) {
        if self.to.is_some() {
            self.redirect(put);
        }
    }

    #[cold]
    fn redirect(&self, put: &mut Put) {
        put.queue = self.queue.name.clone();
        if let Some(to) = self.remote() {
            // The other manager cannot tell that the expiry time may come from an outdated default.
            let may_be_outdated = self.to.as_ref().is_some_and(|to| to.may_be_outdated);
            if may_be_outdated && self.attributes.default_expiry.is_some() {
                mark_redriven(&mut put.header);
            }
            envelope::seal(put, to);
            // An AMQP message must expire on its queue, which may have a dead-letter exchange.
            let expiration = put.header.amqp.as_ref().and_then(own_expiry);
            if expiration.is_some() && put.dead_letter.is_none() {
                envelope::defer_expiry(put);
            }
            if self.attributes.home.is_some() {
                envelope::enclose_key(put);
            }
            let record = put.dead_letter.as_deref();
            if let Some(record) = record.and_then(|it| serde_json::to_string(it).ok()) {
                envelope::enclose_record(put, record);
            }
            put.key = put.key.take().map(|key| self.scoped(key));
        }
    }
}

/// Returns whether a queue dead-letters each message to the queue named by the message's own
/// routing key.
///
/// This is the case if it uses the default exchange and sets no `x-dead-letter-routing-key`.
fn returns_to_sender(queue: &QueueState) -> bool {
    // If the key names this same queue, the dead letter is dropped as a cycle.
    queue.declaration().is_some_and(|it| {
        it.arguments.dead_letter_exchange.as_deref() == Some("")
            && it.arguments.dead_letter_routing_key.is_none()
    })
}

impl ManagerState {
    /// Returns the exchange and routing key to set on a message so that the retry queue `target`
    /// later dead-letters it back to `source`.
    ///
    /// Use this when copying a message that was put directly on `source`. Returns `None` unless
    /// `target` uses the default exchange for dead letters and keeps their routing keys.
    pub(crate) fn return_route(
        &self,
        source: &QueueName,
        target: &QueueName,
    ) -> Option<Publication> {
        if !self.look_up(target, |state| returns_to_sender(state))? {
            return None;
        }
        Publication::routed("", &source.local().to_amqp()).ok()
    }

    /// Determines which local queue stores a put to `name`, and which limits apply.
    ///
    /// # Errors
    /// `unknown-queue`, or `put-disabled` if `name` is a transmission queue, which does not accept
    /// direct puts.
    #[inline]
    pub(crate) fn route(&self, name: &QueueName) -> Result<Route, Box<ApiError>> {
        match self.look_up(name, Arc::clone).map(Route::onto) {
            Some(route) if route.attributes.home.is_some() => self.route_home(route),
            Some(route) if route.attributes.usage == Usage::Normal => Ok(route),
            Some(_) => Err(no_target(name)),
            None => self.route_by_manager(name),
        }
    }

    /// Redirects the local route `own` to the queue manager named in the queue's `home` attribute,
    /// if that is another manager.
    ///
    /// The queue's local definition still supplies the defaults, and can disable puts.
    #[cold]
    fn route_home(&self, own: Route) -> Result<Route, Box<ApiError>> {
        let home = own.attributes.home_elsewhere(&self.name);
        let Some(home) = home.filter(|_| own.attributes.put) else {
            return Ok(own);
        };
        let mut route = self.route_by_manager(&own.queue.name.at(home))?;
        route.attributes = Guard::from_inner(Arc::new(QueueAttributes {
            put: route.attributes.put,
            max_depth: route.attributes.max_depth,
            ..QueueAttributes::clone(&own.attributes)
        }));
        Ok(route)
    }

    #[cold]
    fn route_by_manager(&self, name: &QueueName) -> Result<Route, Box<ApiError>> {
        let manager = name
            .manager()
            .ok_or_else(|| ApiError::unknown_queue(name))?;
        if manager.as_str() == self.name {
            let mut route = self.route(&name.local())?;
            route.to.get_or_insert_with(|| {
                Box::new(Addressed {
                    name: name.local(),
                    may_be_outdated: false,
                })
            });
            return Ok(route);
        }
        let channel = self.channels.get(&manager);
        let queue = channel.and_then(|channel| self.queue_state(&channel.queue));
        let queue = queue.ok_or_else(|| {
            let mut advice = self.missing_channel(&manager);
            advice.problem = format!("queue \"{name}\" cannot be reached: {}", advice.problem);
            ApiError::with_advice(Code::UnknownQueue, advice)
        })?;
        Ok(Route {
            to: Some(Box::new(Addressed {
                name: name.clone(),
                may_be_outdated: self.declared.may_be_outdated.load(Ordering::Relaxed),
            })),
            ..Route::onto(queue)
        })
    }

    /// Returns the error text, with a fix, for a remote manager to which no channel is defined.
    pub(crate) fn no_channel(&self, to: &ManagerName) -> String {
        self.missing_channel(to).render(|_| true)
    }

    pub(super) fn missing_channel(&self, to: &ManagerName) -> Advice {
        let channels = self.channels.by_name.read();
        let names = channels.keys().map(ManagerName::as_str);
        let meant = nearest(to.as_str(), names.chain([self.name.as_str()]));
        let meant = meant.and_then(|it| ManagerName::new(it).ok());
        Advice {
            problem: format!("no channel leads to \"{to}\""),
            suggestion: meant.map(Suggestion::Manager),
            fix: format!("define a channel with \"oncue channel define {to} --to URL\""),
        }
    }

    /// Removes the `@MANAGER` suffix from a queue name if it names this manager.
    pub(crate) fn localized(&self, name: &QueueName) -> QueueName {
        match name.manager() {
            Some(manager) if manager.as_str() == self.name => name.local(),
            _ => name.clone(),
        }
    }

    /// Builds a put that copies `message` to `queue` under a new id.
    ///
    /// A move cannot change a message's header, so such a change requires a copy.
    pub(crate) fn replacement(&self, message: &Message, queue: QueueName) -> Result<Put, ApiError> {
        let mut header = message.header.clone();
        envelope::keep_correlation(&mut header);
        lost_marks::carry_over(&*self.store, &mut header);
        header.id = self.store.next_id();
        Ok(Put {
            queue,
            body: self.store.read_body(&message.body, 0, header.size)?,
            header,
            due: None,
            dead_letter: None,
            key: None,
            max_depth: None,
        })
    }
}

pub(super) fn scoped_key(to: &QueueName, key: &str) -> String {
    format!("{to}/{key}")
}

#[cold]
fn no_target(queue: &QueueName) -> Box<ApiError> {
    let text = format!(
        "queue \"{queue}\" is a transmission queue, which accepts no direct puts; \
        put to QUEUE@MANAGER instead"
    );
    Box::new(ApiError::new(Code::PutDisabled, text))
}
