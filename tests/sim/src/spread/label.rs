//! What a body says: which parcel it is, and which calls have passed it on.

use std::fmt;

use oncue_core::names::QueueName;
use oncue_core::time::Millis;
use oncue_manager::contract::port::{PutOptions, PutRequest};

use crate::plan::{Address, HOMED, Layout, Parcel, label_of};

/// Longer than a run, and shorter than most clocks are apart.
const EXPIRY: Millis = 600_000;

/// Written `m7/12/40`.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Label {
    pub(super) parcel: usize,
    /// One for each stop that lies behind it.
    pub(super) calls: Vec<usize>,
}

impl Label {
    pub(super) fn of(parcel: &Parcel) -> Self {
        Self {
            parcel: parcel.number,
            calls: Vec::new(),
        }
    }

    pub(super) fn read(body: &[u8]) -> Option<Self> {
        let text = label_of(body);
        let mut numbers = text
            .strip_prefix('m')?
            .split('/')
            .map(|part| part.parse().ok());
        Some(Self {
            parcel: numbers.next()??,
            calls: numbers.collect::<Option<_>>()?,
        })
    }

    pub(super) fn body(&self, parcel: &Parcel) -> Vec<u8> {
        // Seven bytes, so that a piece in the wrong place shows.
        format!("{self} {}", "padding".repeat(parcel.padding / 7)).into()
    }

    /// The put, at a manager, that sends a parcel to its next stop.
    pub(super) fn put(&self, parcel: &Parcel, layout: Layout, at: Address) -> PutRequest {
        let (queue, manager) = parcel.stops[self.calls.len()];
        let queue = match queue == HOMED || manager == at {
            true => queue.to_owned(),
            false => format!("{queue}@{}", layout.name(manager)),
        };
        PutRequest {
            queue: QueueName::new(&queue).expect("a queue's name"),
            body: self.body(parcel).into(),
            options: PutOptions {
                priority: Some(parcel.priority),
                group: parcel.group.map(|group| group.to_string()),
                delay: parcel.delay,
                expiry: parcel.expires.then_some(EXPIRY),
                idempotency_key: (parcel.keyed && self.calls.is_empty()).then(|| self.to_string()),
                ..PutOptions::default()
            },
        }
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}", self.parcel)?;
        self.calls.iter().try_for_each(|call| write!(f, "/{call}"))
    }
}
