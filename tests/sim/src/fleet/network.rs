//! Carries requests and answers as bytes, and mistreats them.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;
use oncue_core::time::Millis;
use oncue_manager::ApiError;
use oncue_manager::contract::link::{LinkError, Reply};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::plan::{Address, Weather};

/// By how much a slow packet, or the copy of a request, is late.
const DELAYS: [Millis; 8] = [0, 0, 0, 5, 30, 150, 700, 3_000];

pub(crate) type SharedNetwork = Arc<Mutex<Network>>;
type Outcome = Result<Bytes, LinkError>;

pub(super) struct Request {
    pub(super) from: Address,
    pub(super) to: Address,
    pub(super) bytes: Bytes,
    caller: oneshot::Sender<Outcome>,
    /// The server drops its work when the caller has gone.
    ends_with_caller: bool,
}

enum Packet {
    Request(Request),
    Answer(oneshot::Sender<Outcome>, Outcome),
}

/// What one machine has sent.
#[derive(Clone, Copy, Default)]
pub(crate) struct Traffic {
    pub(crate) requests: u64,
    /// Of requests and answers.
    pub(crate) bytes: u64,
}

pub(crate) struct Network {
    pub(crate) chance: Rng,
    pub(crate) weather: Weather,
    /// Until when nothing gets from one machine to another.
    pub(crate) cuts: BTreeMap<(Address, Address), Millis>,
    pub(crate) traffic: BTreeMap<Address, Traffic>,
    /// What went wrong on which way, since this was last emptied.
    pub(crate) mishaps: Vec<(Address, Address, &'static str)>,
    pub(super) now: Millis,
    /// By time of arrival, and in no order within it.
    packets: BTreeMap<(Millis, u64), Packet>,
}

impl Network {
    pub(super) fn new(chance: Rng, now: Millis) -> Self {
        Self {
            chance,
            weather: Weather::FAIR,
            cuts: BTreeMap::new(),
            traffic: BTreeMap::new(),
            mishaps: Vec::new(),
            now,
            packets: BTreeMap::new(),
        }
    }

    pub(crate) fn cut(&mut self, from: Address, to: Address, millis: Millis) {
        self.cuts.insert((from, to), self.now + millis);
    }

    pub(super) fn call(&mut self, from: Address, to: Address, bytes: Bytes) -> Reply<'static> {
        self.traffic.entry(from).or_default().requests += 1;
        if self.happens(self.weather.repeats, (from, to, "request repeated")) {
            let (caller, bytes, delay) = (oneshot::channel().0, bytes.clone(), self.delay());
            let copy = Request {
                from,
                to,
                bytes,
                caller,
                ends_with_caller: false,
            };
            self.post(delay, Packet::Request(copy));
        }
        let (caller, answer) = oneshot::channel();
        let (ends_with_caller, notices_loss) = (self.chance.bool(), self.chance.bool());
        let bytes = self.transmit(from, to, bytes);
        let request = Request {
            from,
            to,
            bytes,
            caller,
            ends_with_caller,
        };
        self.carry(from, to, Packet::Request(request));
        Box::pin(async move {
            match answer.await {
                Ok(outcome) => outcome,
                Err(_) if notices_loss => Err(LinkError::Unanswered("connection reset".into())),
                Err(_) => pending().await,
            }
        })
    }

    pub(super) fn answer(&mut self, request: Request, outcome: Outcome) {
        let (from, to) = (request.to, request.from);
        let outcome = outcome.map(|bytes| self.transmit(from, to, bytes));
        self.carry(from, to, Packet::Answer(request.caller, outcome));
    }

    /// Counts a body, and may cut it off at any byte.
    fn transmit(&mut self, from: Address, to: Address, mut bytes: Bytes) -> Bytes {
        self.traffic.entry(from).or_default().bytes += bytes.len() as u64;
        if self.happens(self.weather.losses / 4, (from, to, "body cut short")) {
            bytes.truncate(self.chance.usize(..bytes.len()));
        }
        bytes
    }

    fn carry(&mut self, from: Address, to: Address, packet: Packet) {
        let loss = match packet {
            Packet::Request(_) => "request lost",
            Packet::Answer(..) => "answer lost",
        };
        let is_cut = self
            .cuts
            .get(&(from, to))
            .is_some_and(|end| self.now < *end);
        if !self.happens(
            if is_cut { 100 } else { self.weather.losses },
            (from, to, loss),
        ) {
            let is_slow = self.happens(self.weather.delays, (from, to, "packet delayed"));
            let delay = if is_slow { self.delay() } else { 0 };
            self.post(delay, packet);
        }
    }

    fn happens(&mut self, percent: u8, mishap: (Address, Address, &'static str)) -> bool {
        let happens = self.chance.u8(..100) < percent;
        self.mishaps.extend(happens.then_some(mishap));
        happens
    }

    fn delay(&mut self) -> Millis {
        DELAYS[self.chance.usize(..DELAYS.len())]
    }

    fn post(&mut self, delay: Millis, packet: Packet) {
        let arrival = self.now + self.weather.latency + delay;
        self.packets.insert((arrival, self.chance.u64(..)), packet);
    }

    /// Delivers the answers that are due, up to the next request that is.
    pub(super) fn next_request(&mut self) -> Option<Request> {
        loop {
            match self
                .packets
                .first_entry()
                .filter(|first| first.key().0 <= self.now)?
                .remove()
            {
                Packet::Request(request) => return Some(request),
                Packet::Answer(caller, outcome) => drop(caller.send(outcome)),
            }
        }
    }

    /// How long each packet has yet to travel, the shortest first.
    pub(crate) fn arrivals(&self) -> impl DoubleEndedIterator<Item = Millis> {
        self.packets
            .keys()
            .map(|(arrival, _)| arrival.saturating_sub(self.now))
    }
}

impl Request {
    /// Does what the HTTP server does around a route.
    pub(super) async fn serve(
        mut self,
        network: SharedNetwork,
        route: impl Future<Output = Result<Bytes, ApiError>>,
    ) {
        let outcome = tokio::select! {
            biased;
            outcome = route => outcome,
            () = self.caller.closed(), if self.ends_with_caller => return,
        };
        let outcome = outcome.map_err(|error| LinkError::Refused {
            code: error.code.as_str().to_owned(),
            message: error.message,
        });
        network.lock().answer(self, outcome);
    }
}
