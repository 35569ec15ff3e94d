//! Compares a topic exchange that has 10,000 wildcard bindings with one that has ten. Each message
//! matches exactly one binding.

use std::hint::black_box;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oncue_core::exchange::{
    Binding, BindingEntry, Creator, Destination, ExchangeName, ExchangeTable, MessageHeaders,
};

use super::Scenario;
use crate::host;
use crate::peers::{Broker, IN_FLIGHT, Light, puts};
use crate::run::{Bound, Run};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "routing",
    what: "matching and confirmed publishes among 10 and 10,000 wildcard bindings",
    run,
};

const FEW: usize = 10;
const MANY: usize = 10_000;
const EXCHANGE: &str = "amq.topic";

/// The number of times that a measurement of matching alone goes through [`MANY`] keys.
const PASSES: u32 = 20;

/// Returns the binding pattern for an account. The wildcards vary in kind and in position.
fn pattern(account: usize) -> String {
    match account % 4 {
        0 => format!("order.{account}.*"),
        1 => format!("order.{account}.#"),
        2 => format!("*.{account}.paid"),
        _ => format!("#.{account}.paid"),
    }
}

fn key(account: usize) -> String {
    format!("order.{account}.paid")
}

fn run(run: &mut Run) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    runtime.block_on(rounds(run))?;
    for (what, has_target) in [
        ("match", true),
        ("match-all-keys", false),
        ("publish.cpu", true),
    ] {
        let (many, few) = (format!("{MANY}.{what}"), format!("{FEW}.{what}"));
        run.ratio(&many, &few);
        if has_target {
            run.verdict(what, &format!("{many}/{few}"), Bound::AtMost(2.0));
        }
    }
    Ok(())
}

async fn rounds(run: &mut Run) -> anyhow::Result<()> {
    let directory = host::directory()?;
    let time = run.size(Duration::from_millis(1500), Duration::from_millis(250));
    let mut sides = Vec::new();
    for bindings in [FEW, MANY] {
        let broker = Broker::start_oncue(&directory.path().join(bindings.to_string()))?;
        let (_, mut light) = Light::start(&broker).await?;
        for account in 0..bindings {
            light.setup.bind(EXCHANGE, &pattern(account)).await?;
        }
        light.route = (EXCHANGE.to_owned(), key(FEW / 2));
        sides.push((bindings, table(bindings)?, light));
    }
    for round in 0..=run.rounds() {
        run.begin_round(round);
        for (bindings, table, light) in &mut sides {
            for (what, keys) in [("match", FEW), ("match-all-keys", *bindings)] {
                run.sample(
                    &format!("{bindings}.{what}"),
                    matching(table, keys)?,
                    "ns/message",
                );
            }
            let load = puts(light, IN_FLIGHT, time).await?;
            run.sample(&format!("{bindings}.publish"), load.rate, "puts/s");
            let cpu = load.cpu.context("the host's CPU time is unknown")?;
            run.sample(&format!("{bindings}.publish.cpu"), cpu, "us/message");
        }
        sides.rotate_left(1);
    }
    Ok(())
}

fn table(bindings: usize) -> anyhow::Result<ExchangeTable> {
    let mut table = ExchangeTable::default();
    for account in 0..bindings {
        let queue = Destination::Queue(host::name(&format!("account.{account}")));
        let binding = Binding::new(ExchangeName::new(EXCHANGE)?, queue, &pattern(account));
        let entry = BindingEntry {
            row: None,
            creator: Creator::Host,
        };
        table.insert_binding(binding, entry);
    }
    Ok(table)
}

/// Returns the nanoseconds that matching takes, for keys drawn from the first `accounts` accounts.
fn matching(table: &ExchangeTable, accounts: usize) -> anyhow::Result<f64> {
    let mut random = fastrand::Rng::with_seed(1);
    let keys: Vec<_> = (0..MANY).map(|_| key(random.usize(..accounts))).collect();
    let (exchange, headers) = (ExchangeName::new(EXCHANGE)?, MessageHeaders::new(&[], None));
    let begun = Instant::now();
    for _ in 0..PASSES {
        for key in &keys {
            let reached =
                table.resolve(&exchange, &[black_box(key.as_str())], &headers, &mut |_| {});
            anyhow::ensure!(reached.queues.len() == 1, "{key} reached {reached:?}");
        }
    }
    let each = begun.elapsed() / PASSES / u32::try_from(MANY)?;
    Ok(each.as_secs_f64() * 1e9)
}
