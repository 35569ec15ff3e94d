//! Measures the embedded store without tasks or networking. Each message takes three units of work:
//! it is put, moved to another queue, and removed. The CPU time of the one submitting thread is
//! counted as the store's.

use std::collections::VecDeque;
use std::time::Instant;

use anyhow::Context as _;
use bytes::Bytes;
use oncue_core::message::Header;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Disposition, OwnerId, Put, RecordChange, RecordKind, Settle, Unit};
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::{Select, Store, Take};

use super::Scenario;
use crate::bodies::Bodies;
use crate::callers::{micros, quantile};
use crate::cpu::Cpu;
use crate::host;
use crate::run::Run;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "store",
    what: "the embedded store alone: short-lived messages, and a backlog filled and drained",
    run,
};

const NOW: Timestamp = Timestamp(1);
const OWNER: OwnerId = OwnerId(1);

/// The action of one unit of work: the queue that it gets from, and the queue that it puts to.
type Step<'a> = (Option<&'a QueueName>, Option<&'a QueueName>);

fn run(run: &mut Run) -> anyhow::Result<()> {
    let units = run.size(2_000_000, 500_000);
    let bodies = Bodies::constant();
    for _ in 0..run.rounds() {
        for (name, in_flight) in [("life-256", 256), ("life-2048", 2048), ("backlog", 256)] {
            if !run.wants(name) {
                continue;
            }
            let directory = host::directory()?;
            let store = EmbeddedStore::open(directory.path(), EmbeddedOptions::default())?;
            let queues = define_queues(&store)?;
            let [first, second] = queues.each_ref().map(Some);
            let life = [(None, first), (first, second), (second, None)];
            if name == "backlog" {
                measure(
                    run,
                    "fill",
                    &store,
                    &bodies,
                    &[(None, first)],
                    (in_flight, units),
                )?;
                measure(
                    run,
                    "drain",
                    &store,
                    &bodies,
                    &[(first, None)],
                    (in_flight, units),
                )?;
            } else {
                measure(run, name, &store, &bodies, &life, (in_flight, units))?;
            }
            store.close();
        }
    }
    Ok(())
}

pub(super) fn define_queues(store: &dyn Store) -> anyhow::Result<[QueueName; 2]> {
    let queues = [QueueName::new("in")?, QueueName::new("out")?];
    let records = queues.iter().map(|queue| RecordChange {
        kind: RecordKind::Queue,
        name: queue.to_string(),
        value: Some(Bytes::new()),
    });
    store
        .commit(Unit {
            records: records.collect(),
            ..Unit::default()
        })
        .wait()?;
    Ok(queues)
}

/// Measures a closed loop of commits, in which each completed unit is followed by the next step.
pub(super) fn measure(
    run: &mut Run,
    name: &str,
    store: &dyn Store,
    bodies: &Bodies,
    steps: &[Step],
    (in_flight, units): (usize, u32),
) -> anyhow::Result<()> {
    let (mut waiting, mut latencies) = (VecDeque::new(), Vec::with_capacity(units as usize));
    let (cpu, begun) = (Cpu::now(), Instant::now());
    let submit = |step: usize| {
        anyhow::Ok((
            store.commit(unit(store, bodies, steps[step])?),
            Instant::now(),
            step,
        ))
    };
    for _ in 0..in_flight {
        waiting.push_back(submit(0)?);
    }
    while let Some((commit, submitted, step)) = waiting.pop_front() {
        commit.wait()?;
        latencies.push(micros(submitted.elapsed()));
        if latencies.len() + waiting.len() < units as usize {
            waiting.push_back(submit((step + 1) % steps.len())?);
        }
    }
    let (spent, units) = (Cpu::now().since(&cpu), f64::from(units));
    run.sample(name, units / begun.elapsed().as_secs_f64(), "units/s");
    run.sample(&format!("{name}.cpu"), spent.system_us() / units, "us/unit");
    latencies.sort_unstable();
    run.sample(&format!("{name}.p99"), quantile(&latencies, 0.99), "ms");
    run.note(name, &spent.by_thread(units));
    Ok(())
}

fn unit(store: &dyn Store, bodies: &Bodies, (from, to): Step) -> anyhow::Result<Unit> {
    let mut unit = Unit::default();
    if let Some(queue) = from {
        let take = Take {
            queue: queue.clone(),
            owner: OWNER,
            select: Select::Next,
            max: 1,
            fifo: false,
            skip_suspects: false,
            now: NOW,
        };
        let message = store.take(&take)?.pop().context("a message is missing")?;
        unit.owner = Some(OWNER);
        unit.settles = vec![Settle {
            queue: take.queue,
            sequence: message.header.id.sequence,
            disposition: Disposition::Remove,
        }];
    }
    if let Some(queue) = to {
        let header = Header {
            id: store.next_id(),
            correlation_id: None,
            reply_to: None,
            group: None,
            group_sequence: None,
            priority: 4,
            persistent: true,
            content_type: None,
            properties: Vec::new(),
            put_time: NOW,
            expires: None,
            hop_count: 0,
            put_by: None,
            amqp: None,
            size: 0,
        };
        unit.puts = vec![Put {
            queue: queue.clone(),
            body: bodies.get(header.id.sequence.0 as usize),
            header,
            due: None,
            dead_letter: None,
            key: None,
            max_depth: None,
        }];
    }
    Ok(unit)
}
