//! From a seed to a plan for several managers and their workers.

mod mixed;

use fastrand::Rng;
use oncue_core::time::Millis;
use oncue_manager::contract::channel::ResetChoice;

use super::spread::{
    Address, Conduct, Event, HANDLED, HOMED, Layout, MISSING, Medium, ONLINE, Parcel, Trouble,
    WORKER_TIMEOUT, Weather,
};
use super::{Action, End, OUT, Plan, Queue};

const STEPS: usize = 60;
const ROUTES: usize = 4;

/// Just above what one exchange carries.
const HUGE: usize = 1_100_000;

/// Draws some steps that belong together, with the weights that a seed may give it.
type Kind = (fn(&mut Draw) -> Vec<Event>, [usize; 3]);

const ALWAYS: [Kind; 8] = [
    (|draw| vec![draw.put()], [4, 6, 9]),
    (|draw| vec![draw.repeat()], [0, 1, 3]),
    (|draw| vec![draw.pass()], [8, 12, 18]),
    (|draw| vec![draw.weather()], [0, 2, 4]),
    (|draw| vec![draw.partition(None)], [0, 1, 2]),
    (Draw::trouble_manager, [0, 3, 5]),
    (Draw::fill_target, [1, 1, 2]),
    (|draw| vec![Event::Reload(draw.manager())], [0, 0, 1]),
];
const WITH_WORKERS: [Kind; 3] = [
    (Draw::trouble_worker, [0, 3, 6]),
    (Draw::drain, [0, 1, 2]),
    (Draw::call_online, [1, 2, 2]),
];
const WITH_CHANNELS: [Kind; 2] = [
    (Draw::stop_channel, [0, 1, 2]),
    (|draw| vec![draw.resume()], [2, 3, 5]),
];
const RESTORES: Kind = (Draw::restore, [2, 3, 5]);
const MOVES: Kind = (Draw::move_queue, [3, 5, 8]);

impl Plan {
    /// Other steps, for so many managers with channels between them, and so many workers in all.
    #[must_use]
    pub fn spread(mut self, managers: usize, workers: usize) -> Self {
        let mut draw = Draw::new(Rng::with_seed(!self.seed).fork(), managers, workers);
        let mut possible = ALWAYS.to_vec();
        possible.extend(WITH_WORKERS.iter().filter(|_| workers > 0));
        possible.extend(WITH_CHANNELS.iter().filter(|_| managers > 1));
        // Half of the runs combine all features. The others put more weight on a few.
        let mut kind_of_run = Rng::with_seed(self.seed).fork();
        let is_mixed = managers > 1 && kind_of_run.bool();
        if is_mixed {
            possible.extend(mixed::KINDS);
        }
        if is_mixed && kind_of_run.bool() {
            draw.layout.shared_stores = kind_of_run.usize(1..=managers);
            possible.push(mixed::FAILOVERS);
        }
        if managers > 1 && (draw.rng.bool() || is_mixed) {
            possible.push(MOVES);
            draw.route_through_home();
            // The sweep sends on what a cancelled move has left.
            self.setup.sweep_period = 1_000;
        } else if managers > 1 || draw.percent(25) {
            possible.push(RESTORES);
        }
        let mut kinds = Vec::new();
        for (kind, weights) in possible {
            kinds.extend(std::iter::repeat_n(kind, draw.pick(&weights)));
        }
        let mut events = vec![Event::Pass(20), draw.weather()];
        events.extend(is_mixed.then_some(Event::Configure));
        self.steps
            .truncate(if is_mixed { mixed::STEPS } else { STEPS });
        while events.len() < self.steps.len() {
            events.extend(draw.pick(&kinds)(&mut draw));
        }
        for (step, event) in self.steps.iter_mut().zip(events) {
            step.action = Action::Spread(event);
        }
        self.setup.layer_bytes = draw.pick(&[16_384, 1 << 20]);
        self.layout = Some(draw.layout);
        self
    }
}

struct Draw {
    rng: Rng,
    layout: Layout,
    routes: Vec<(Address, Vec<(Queue, Address)>)>,
    /// Percent of parcels in a group.
    grouped: u8,
    /// Percent of calls that fail.
    failures: u8,
    cancels_moves: bool,
    parcels: Vec<Parcel>,
}

impl Draw {
    fn new(mut rng: Rng, managers: usize, workers: usize) -> Self {
        let mut draw = Self {
            layout: Layout {
                managers,
                workers,
                shared_stores: 0,
                worker_timeout: WORKER_TIMEOUT,
                spares_hosts: rng.u8(..4) > 0,
                prefetch: [1, 4, 256, 256][rng.usize(..4)],
                channel_batch: [1, 3, 256, 256][rng.usize(..4)],
            },
            routes: Vec::new(),
            grouped: rng.u8(1..=3) * 25,
            failures: rng.u8(0..3) * 8 + 2,
            cancels_moves: rng.u8(..3) == 0,
            parcels: Vec::new(),
            rng,
        };
        draw.routes = (0..ROUTES)
            .map(|_| (draw.manager(), draw.stops()))
            .collect();
        if managers > 1 {
            // The first crosses one channel and meets no handler.
            let (from, to) = draw.channel();
            draw.routes[0] = (from, vec![(OUT, to)]);
        }
        draw
    }

    fn pick<T: Clone>(&mut self, among: &[T]) -> T {
        among[self.rng.usize(..among.len())].clone()
    }

    fn percent(&mut self, chance: u8) -> bool {
        self.rng.u8(..100) < chance
    }

    fn manager(&mut self) -> Address {
        self.rng.usize(self.layout.managers())
    }

    fn channel(&mut self) -> (Address, Address) {
        self.pick(&Vec::from_iter(self.layout.channels()))
    }

    /// The first more often than others.
    fn route(&mut self) -> usize {
        self.rng.usize(..ROUTES + 2).saturating_sub(2)
    }

    /// A route's source and the manager of its first stop, in any order.
    fn ends(&mut self, route: usize) -> [Address; 2] {
        let (source, stops) = &self.routes[route];
        let mut ends = [*source, stops[0].1];
        self.rng.shuffle(&mut ends);
        ends
    }

    fn a_while(&mut self) -> Millis {
        self.pick(&[
            0,
            10,
            100,
            400,
            WORKER_TIMEOUT * 9 / 10,
            WORKER_TIMEOUT * 3 / 2,
        ])
    }

    fn stops(&mut self) -> Vec<(Queue, Address)> {
        let handlers = self
            .pick(&[0, 0, 1, 2])
            .max(usize::from(self.layout.managers == 1));
        let mut stops = Vec::new();
        for _ in 0..handlers {
            let queue = self.pick(&HANDLED);
            stops.push((queue, if queue == HOMED { 0 } else { self.manager() }));
        }
        stops.push((if self.percent(4) { MISSING } else { OUT }, self.manager()));
        stops
    }

    fn route_through_home(&mut self) {
        for (index, (source, stops)) in self.routes.iter_mut().skip(1).enumerate() {
            *source = index % self.layout.managers;
            stops.drain(..stops.len().saturating_sub(2));
            stops.insert(stops.len() - 1, (HOMED, 0));
        }
    }

    fn conduct(&mut self) -> Conduct {
        use Conduct::{
            Count, Dawdle, DeferOnce, Misaddress, Poison, Reject, RetryOnce, Succeed, Trap,
        };
        match self.percent(self.failures) {
            true => self.pick(&[
                RetryOnce, RetryOnce, RetryOnce, DeferOnce, Trap, Reject, Poison,
            ]),
            false if self.percent(8) => Misaddress,
            false => self.pick(&[Succeed, Succeed, Succeed, Dawdle, Count, Count]),
        }
    }

    fn parcel(&mut self, route: usize) -> Parcel {
        let (source, stops) = self.routes[route].clone();
        let group = self.percent(self.grouped).then_some(route);
        let parcel = Parcel {
            number: self.parcels.len(),
            source,
            script: (1..stops.len()).map(|_| self.conduct()).collect(),
            stops,
            group,
            priority: self.pick(&[0, 0, 4, 9]),
            delay: (group.is_none() && self.percent(10)).then_some(200),
            expires: self.percent(10),
            keyed: self.percent(30),
            padding: match self.rng.u16(..1_000) {
                0 => HUGE,
                1..5 => HUGE / 10,
                _ => 8,
            },
        };
        self.parcels.push(parcel.clone());
        parcel
    }

    fn put(&mut self) -> Event {
        let route = self.rng.usize(..ROUTES);
        self.put_along(route)
    }

    fn put_along(&mut self, route: usize) -> Event {
        Event::Put(
            (0..self.pick(&[1, 1, 2, 3, 5]))
                .map(|_| self.parcel(route))
                .collect(),
        )
    }

    fn repeat(&mut self) -> Event {
        let keyed: Vec<_> = self.parcels.iter().filter(|parcel| parcel.keyed).collect();
        Event::Put(Vec::from_iter(self.rng.choice(keyed).cloned()))
    }

    fn pass(&mut self) -> Event {
        Event::Pass(self.pick(&[1, 3, 10, 30, 100, 300, 600]))
    }

    /// So short that what has just begun is still under way.
    fn moment(&mut self) -> Event {
        Event::Pass(self.rng.u64(1..12))
    }

    fn weather(&mut self) -> Event {
        Event::Weather(Weather {
            latency: self.pick(&[0, 1, 1, 4]),
            losses: self.pick(&[0, 0, 4, 16]),
            delays: self.pick(&[0, 0, 5, 20]),
            repeats: self.pick(&[0, 10, 40]),
        })
    }

    fn partition(&mut self, around: Option<Address>) -> Event {
        let (inward, outward) = self.pick(&[(true, true), (true, false), (false, true)]);
        let around = around.unwrap_or_else(|| self.rng.usize(self.layout.machines()));
        Event::Partition {
            around,
            inward,
            outward,
            lasts: self.a_while(),
        }
    }

    fn trouble_manager(&mut self) -> Vec<Event> {
        let after_calls = self.rng.u32(..12);
        let trouble = self.pick(&[
            Trouble::Down(End::Stop),
            Trouble::Down(End::Kill),
            Trouble::Down(End::PowerCut),
            Trouble::Frozen,
            Trouble::DiskStalls,
            Trouble::DiskIsFull,
            Trouble::DiskFails { after_calls },
            Trouble::PowerFails { after_calls },
        ]);
        let route = self.route();
        let [manager, _] = self.ends(route);
        // So that a batch is in doubt.
        let mut events = Vec::from_iter(self.rng.bool().then(|| self.partition(Some(manager))));
        events.extend([self.put_along(route), self.moment()]);
        events.push(Event::Trouble(manager, trouble, self.a_while()));
        events
    }

    fn trouble_worker(&mut self) -> Vec<Event> {
        let worker = self.layout.managers + self.rng.usize(..self.layout.workers);
        let trouble = self.pick(&[
            Trouble::Down(End::Stop),
            Trouble::Down(End::Kill),
            Trouble::Frozen,
        ]);
        vec![
            self.put(),
            self.moment(),
            Event::Trouble(worker, trouble, self.a_while()),
        ]
    }

    /// What is hard for a call that cannot be taken back.
    fn call_online(&mut self) -> Vec<Event> {
        let source = self.layout.owner(self.rng.usize(..self.layout.workers));
        let parcel = Parcel {
            number: self.parcels.len(),
            source,
            stops: vec![(ONLINE, source), (OUT, source)],
            script: vec![self.pick(&[Conduct::LoseLink, Conduct::Misaddress])],
            ..Parcel::default()
        };
        self.parcels.push(parcel.clone());
        vec![Event::Put(vec![parcel])]
    }

    fn drain(&mut self) -> Vec<Event> {
        let machines: Vec<_> = (0..2)
            .map(|_| self.rng.usize(self.layout.machines()))
            .collect();
        let orders = |on| {
            machines
                .iter()
                .map(move |machine| Event::Drain(*machine, on))
        };
        orders(true)
            .chain([self.pass(), self.put(), self.pass()])
            .chain(orders(false))
            .collect()
    }

    fn fill_target(&mut self) -> Vec<Event> {
        let route = self.route();
        let manager = self.routes[route].1.last().map_or(0, |(_, at)| *at);
        let put = Event::Put((0..4).map(|_| self.parcel(route)).collect());
        let room = Some(self.rng.u64(1..3));
        vec![
            Event::Room(manager, room),
            put,
            Event::Pass(self.pick(&[30, 300])),
            Event::Room(manager, None),
        ]
    }

    fn stop_channel(&mut self) -> Vec<Event> {
        let (from, to) = self.channel();
        vec![Event::StopChannel(from, to), self.put(), self.pass()]
    }

    fn resume(&mut self) -> Event {
        Event::Resume(self.pick(&[None, Some(ResetChoice::Resend), Some(ResetChoice::SetAside)]))
    }

    /// Of one end of a route, or of both from different times.
    fn restore(&mut self) -> Vec<Event> {
        let (route, mut events) = (self.route(), Vec::new());
        let managers = &self.ends(route)[..self.pick(&[1, 1, 2])];
        for manager in managers {
            // Else it goes back to an earlier save, perhaps once more.
            if self.percent(90) {
                let medium = self.pick(&[Medium::Backup, Medium::Copy]);
                events.extend([self.put_along(route), Event::Save(*manager, medium)]);
            }
            if self.percent(80) {
                events.extend([self.put_along(route), self.pass()]);
            }
        }
        events.extend(managers.iter().copied().map(Event::Restore));
        events
    }

    /// To a manager that puts to the queue meanwhile.
    fn move_queue(&mut self) -> Vec<Event> {
        let (route, mut events) = (self.rng.usize(1..ROUTES), Vec::new());
        let (source, stops) = &self.routes[route];
        let to = if stops[0].0 == HOMED {
            *source
        } else {
            stops[0].1
        };
        if self.rng.bool() {
            // The move must wait for what a stopped channel holds.
            events.extend(
                self.layout
                    .peers(to)
                    .map(|peer| Event::StopChannel(to, peer)),
            );
        }
        events.extend([self.put_along(route), Event::Move(to), self.moment()]);
        events.extend((self.cancels_moves && self.rng.bool()).then_some(Event::CancelMove));
        events.extend([self.put(), self.pass(), self.put_along(route)]);
        events.extend([self.repeat(), self.resume()]);
        events
    }
}
