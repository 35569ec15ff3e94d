//! Seats: where whoever speaks with a worker meets the loop. Neither waits for the other.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use oncue_core::code::Code;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::host::TaskHost;
pub(crate) use super::worker_session::{Seat, SeatId, Terms};
use crate::contract::error::ApiError;
use crate::contract::worker::{MAX_WORKERS, Offer, Orders, WorkerRights};
use crate::queues::ManagerState;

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
