//! Seats: where whoever speaks with a worker meets the loop. Neither waits for the other.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use oncue_core::code::Code;
use oncue_core::names::WorkerName;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{TaskHost, TaskSession};
use crate::contract::error::ApiError;
use crate::contract::worker::{MAX_WORKERS, Offer, Orders, WorkerRights};
use crate::queues::ManagerState;

/// Identity of a seat. A worker that joins again has another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SeatId(u64);

/// What a worker and its token said last.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Terms {
    pub(crate) offer: Offer,
    pub(crate) rights: WorkerRights,
}

/// One worker, as its seat, its tasks and the loop share it.
#[derive(Debug)]
pub(crate) struct Seat {
    pub(crate) id: SeatId,
    pub(crate) name: WorkerName,
    pub(crate) terms: ArcSwap<Terms>,
    /// Why it is gone.
    pub(crate) closed: OnceLock<String>,
    /// A queue waits for room on it: ends its tasks' quanta.
    pub(crate) starved: AtomicBool,
    pub(crate) exchanges: AtomicU64,
    pub(crate) messages: AtomicU64,
    /// When it was heard last, in steady time.
    pub(crate) heard: AtomicU64,
    /// When another last asked for its name, in steady time; 0 if none has.
    pub(crate) contested: AtomicU64,
    pub(crate) orders: ArcSwap<Orders>,
    has_unread_orders: AtomicBool,
    new_orders: Notify,
}

impl Seat {
    pub(crate) fn is_open(&self) -> bool {
        self.closed.get().is_none()
    }

    pub(crate) fn order(&self, orders: Orders) {
        if **self.orders.load() != orders {
            self.orders.store(Arc::new(orders));
            self.has_unread_orders.store(true, Ordering::SeqCst);
            self.new_orders.notify_waiters();
        }
    }
}

/// A seat that the loop has not seen yet, and who runs its tasks.
type Arrival = (Arc<Seat>, Arc<dyn TaskHost>);

/// The seats of one manager.
#[derive(Default)]
pub(crate) struct Seats {
    list: Mutex<SeatList>,
    /// The loop's list of drained machines, for others to follow.
    pub(crate) drained: watch::Sender<BTreeSet<String>>,
    /// A worker came, went or changed its terms since the loop looked.
    has_news: Arc<AtomicBool>,
}

#[derive(Default)]
struct SeatList {
    open: Vec<Arc<Seat>>,
    arrivals: Vec<Arrival>,
    last_id: u64,
}

impl Seats {
    /// See [`crate::Handle::seat_worker`].
    pub(crate) fn seat(
        &self,
        shared: &Arc<ManagerState>,
        offer: Offer,
        rights: WorkerRights,
        task_host: Arc<dyn TaskHost>,
    ) -> Result<WorkerSeat, ApiError> {
        let offer = checked(offer)?;
        let name = offer.name.clone();
        let mut list = self.list.lock();
        list.open.retain(|seat| seat.is_open());
        if let Some(holder) = list.open.iter().find(|seat| seat.name == name) {
            holder.contested.store(shared.now().0, Ordering::Relaxed);
            let fact =
                format!("worker \"{name}\" is connected already; give this one another name");
            return Err(ApiError::new(Code::WorkerNameTaken, fact));
        }
        if list.open.len().max(list.arrivals.len()) >= MAX_WORKERS {
            let fact = format!(
                "worker \"{name}\" cannot join: the manager has {MAX_WORKERS} workers; stop one, \
                 or use larger machines"
            );
            return Err(ApiError::new(Code::TooManyWorkers, fact));
        }
        list.last_id += 1;
        let seat = Arc::new(Seat {
            id: SeatId(list.last_id),
            name,
            terms: ArcSwap::from_pointee(Terms { offer, rights }),
            closed: OnceLock::new(),
            starved: AtomicBool::new(false),
            exchanges: AtomicU64::new(0),
            messages: AtomicU64::new(0),
            heard: AtomicU64::new(shared.now().0),
            contested: AtomicU64::new(0),
            orders: ArcSwap::default(),
            has_unread_orders: AtomicBool::new(false),
            new_orders: Notify::new(),
        });
        list.open.push(Arc::clone(&seat));
        list.arrivals.push((Arc::clone(&seat), task_host));
        drop(list);
        let seat = WorkerSeat {
            seat,
            shared: Arc::clone(shared),
            has_news: Arc::clone(&self.has_news),
        };
        seat.tell_loop();
        Ok(seat)
    }

    #[inline]
    pub(crate) fn has_news(&self) -> bool {
        self.has_news.load(Ordering::SeqCst)
    }

    /// The new seats. The loop looks at all others afterwards.
    pub(crate) fn take_news(&self) -> Vec<Arrival> {
        self.has_news.store(false, Ordering::SeqCst);
        std::mem::take(&mut self.list.lock().arrivals)
    }
}

fn checked(offer: Offer) -> Result<Offer, ApiError> {
    offer
        .checked()
        .map_err(|fault| ApiError::new(Code::InvalidWorker, fault))
}

/// A worker's place at a manager. Tasks are placed on it until it is closed or dropped.
pub struct WorkerSeat {
    seat: Arc<Seat>,
    shared: Arc<ManagerState>,
    has_news: Arc<AtomicBool>,
}

impl WorkerSeat {
    /// Takes what the worker and its token say now. Tasks that the rights do not cover any more
    /// are [cut off](TaskHost::cut_off). The loop is woken only by a difference.
    ///
    /// # Errors
    /// `invalid-worker`. The rights are taken all the same.
    pub fn update(&self, offer: Offer, rights: WorkerRights) -> Result<(), ApiError> {
        let name = self.seat.name.clone();
        let offer = checked(Offer { name, ..offer }).inspect_err(|_| self.set_rights(&rights))?;
        self.set_terms(Terms { offer, rights });
        Ok(())
    }

    /// [`Self::update`] with the offer as it was.
    pub fn set_rights(&self, rights: &WorkerRights) {
        let terms = self.seat.terms.load();
        if terms.rights != *rights {
            let (offer, rights) = (terms.offer.clone(), rights.clone());
            self.set_terms(Terms { offer, rights });
        }
    }

    fn set_terms(&self, terms: Terms) {
        if **self.seat.terms.load() != terms {
            self.seat.terms.store(Arc::new(terms));
            self.tell_loop();
        }
    }

    /// What the manager wants of the worker now.
    #[must_use]
    pub fn orders(&self) -> Orders {
        self.seat.has_unread_orders.store(false, Ordering::SeqCst);
        Orders::clone(&self.seat.orders.load())
    }

    /// Whether there are orders that [`Self::orders`] has not answered yet.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        self.seat.has_unread_orders.load(Ordering::SeqCst)
    }

    /// Resolves as soon as there are such orders. Any number may wait, and give up.
    pub async fn changed(&self) {
        let woken = self.seat.new_orders.notified();
        if !self.has_changed() {
            woken.await;
        }
    }

    /// Counts an exchange: the worker was heard now.
    pub fn count_exchange(&self) {
        self.seat.exchanges.fetch_add(1, Ordering::Relaxed);
        let now = self.shared.now();
        self.seat.heard.store(now.0, Ordering::Relaxed);
    }

    /// Counts calls that the worker has reported.
    pub fn count_messages(&self, messages: u64) {
        self.seat.messages.fetch_add(messages, Ordering::Relaxed);
    }

    /// The worker is gone, and `why` says so to people: "it was silent for 10s". Its name is free
    /// at once. The caller ends its tasks afterwards; their queues are then not backed off.
    pub fn close(&self, why: &str) {
        if self.seat.closed.set(why.to_owned()).is_ok() {
            self.tell_loop();
        }
    }

    fn tell_loop(&self) {
        self.has_news.store(true, Ordering::SeqCst);
        self.shared.inbox.wake_loop();
    }
}

impl Drop for WorkerSeat {
    fn drop(&mut self) {
        self.close("its connection ended");
    }
}

impl std::fmt::Debug for WorkerSeat {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("WorkerSeat").field(&self.seat.name).finish()
    }
}

impl TaskSession {
    /// The task is about to start on that worker.
    pub(crate) fn place_on(&self, seat: &Arc<Seat>) {
        self.seat.get_or_init(|| Arc::clone(seat));
        self.progress.lock().worker = Some(seat.name.clone());
    }

    /// Whether a queue waits for room on the task's machine.
    #[inline]
    pub(super) fn is_room_wanted(&self) -> bool {
        let seat = self.seat.get();
        let starved = seat.map_or(&self.shared.starved, |seat| &seat.starved);
        starved.load(Ordering::Relaxed)
    }
}
