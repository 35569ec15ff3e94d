//! Steps of the runs that combine moves with restores, pauses, breakers, rollouts, redrives and
//! failovers.

use super::{Draw, Kind, ROUTES};
use crate::plan::End;
use crate::plan::spread::{Event, HANDLED, HOMED};

pub(super) const STEPS: usize = 100;

pub(super) const KINDS: [Kind; 6] = [
    (Draw::restore, [1, 2, 3]),
    (Draw::pause, [1, 2, 3]),
    (Draw::outage, [1, 2, 3]),
    (Draw::roll_out, [1, 2, 3]),
    (Draw::overflow, [1, 2, 3]),
    (Draw::move_past_outputs, [1, 2, 3]),
];

/// Only for runs in which some manager has a shared store.
pub(super) const FAILOVERS: Kind = (Draw::fail_over, [4, 6, 8]);

impl Draw {
    /// Returns a route that leads through the queue with a home.
    fn homed_route(&mut self) -> usize {
        self.rng.usize(1..ROUTES)
    }

    /// Puts members of the route's group.
    fn put_group(&mut self, route: usize, count: usize) -> Event {
        let grouped = std::mem::replace(&mut self.grouped, 100);
        let parcels = (0..count).map(|_| self.parcel(route)).collect();
        self.grouped = grouped;
        Event::Put(parcels)
    }

    /// Pauses a queue at some managers, and tries to move the queue with a home meanwhile.
    fn pause(&mut self) -> Vec<Event> {
        let route = self.homed_route();
        let other = self.pick(&HANDLED);
        let queue = self.pick(&[HOMED, HOMED, other]);
        let managers = self.layout.managers().filter(|_| self.percent(60));
        let mut events = vec![Event::Pause(queue, managers.collect()), self.pass()];
        events.extend([self.put_along(route), Event::Move(self.manager())]);
        events.push(Event::Pass(300));
        events.extend(self.percent(80).then_some(Event::Unpause));
        events
    }

    /// A failover between members of a group, often while the group's queue moves.
    fn fail_over(&mut self) -> Vec<Event> {
        let (route, at) = (self.route(), self.rng.usize(..self.layout.shared_stores));
        let mut events = vec![self.put_group(route, 3)];
        events.extend(self.rng.bool().then(|| Event::Move(self.manager())));
        let end = self.pick(&[End::Stop, End::Kill, End::PowerCut]);
        events.extend([self.moment(), Event::Failover(at, end, self.a_while())]);
        events.extend([self.pass(), self.put_group(route, 2)]);
        events
    }

    fn outage(&mut self) -> Vec<Event> {
        let route = self.homed_route();
        let outage = Event::Outage(self.manager(), self.pick(&[100, 400, 900]));
        let puts = [self.put_along(route), self.put()];
        [outage].into_iter().chain(puts).collect()
    }

    fn roll_out(&mut self) -> Vec<Event> {
        let (at, is_bad) = (self.manager(), self.rng.bool());
        vec![Event::Rollout { at, is_bad }, self.put(), self.pass()]
    }

    /// A group overflows its target, which has room again when more of the group comes.
    fn overflow(&mut self) -> Vec<Event> {
        let route = self.route();
        let at = self.routes[route].1.last().map_or(0, |(_, at)| *at);
        let mut events = vec![Event::Room(at, Some(1)), self.put_group(route, 3)];
        events.extend([Event::Pass(300), Event::Room(at, None)]);
        events.extend([self.put_group(route, 1), self.pass()]);
        events.extend(self.rng.bool().then_some(Event::Redrive(at)));
        events
    }

    /// A move while the outputs of the queue's handler wait on a paused transmission queue.
    fn move_past_outputs(&mut self) -> Vec<Event> {
        let route = self.homed_route();
        let to = self.routes[route].1.last().map_or(0, |(_, at)| *at);
        let senders = self.layout.peers(to);
        let mut events = Vec::from_iter(senders.map(|from| Event::Stall(from, to)));
        events.extend([self.put_group(route, 2), Event::Pass(100)]);
        events.extend([Event::Move(to), Event::Pass(300), self.put_group(route, 1)]);
        events.extend([Event::Pass(100), Event::Unpause]);
        events
    }
}
