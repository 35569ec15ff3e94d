//! Measures message latency while a plugin is replaced under load, and checks that no message is
//! lost. A full run also loads a thousand versions and measures the memory growth.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::Scenario;
use crate::child::{Client, Host, drop_echo};
use crate::host;
use crate::run::{Bound, Run};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "reload",
    what: "a new version under load: the spike of put-to-handled, nothing lost, memory",
    run,
};

/// The number of messages that are measured before the plugin is replaced.
const STEADY: usize = 500;
/// How long the load continues after the plugin is replaced.
const AFTER: Duration = Duration::from_millis(300);

/// The number of plugin versions that a full run loads.
const VERSIONS: u32 = 1_000;
/// The number of versions after which the baseline memory usage is measured.
const WARM: u32 = 100;

fn run(run: &mut Run) -> anyhow::Result<()> {
    run.note(
        "load",
        "one message at a time over HTTP, its effect waited for; durable",
    );
    for _ in 0..run.rounds() {
        let directory = host::directory()?;
        swap(run, directory.path())?;
    }
    run.ratio("swap.p99", "steady.p99");
    if !run.quick {
        let directory = host::directory()?;
        many(run, directory.path())?;
        run.verdict("memory", "growth", Bound::AtMost(1.1));
    }
    Ok(())
}

/// A sequential load, which waits for each message to be handled before it puts the next.
struct Load {
    client: Client,
    handled: u64,
}

impl Load {
    fn start(host: &Host) -> anyhow::Result<Self> {
        let mut client = host.client()?;
        client.serves("echo")?;
        client.json("PUT", "/v1/queues/echo.out", &json!({"trigger": "none"}))?;
        Ok(Self { client, handled: 0 })
    }

    /// Puts one message, and returns the milliseconds until its output appears.
    fn one(&mut self) -> anyhow::Result<f64> {
        let begun = Instant::now();
        self.client
            .send("POST", "/v1/queues/echo/messages", "text/plain", b"message")?;
        self.handled += 1;
        while self.client.number("/v1/queues/echo.out", "depth")? < self.handled {
            anyhow::ensure!(begun.elapsed() < host::END, "a message has no effect");
        }
        Ok(begun.elapsed().as_secs_f64() * 1e3)
    }

    fn digest(&mut self) -> anyhow::Result<Value> {
        let mut plugin = self.client.json("GET", "/v1/plugins/echo", &Value::Null)?;
        Ok(plugin["digest"].take())
    }
}

fn swap(run: &mut Run, home: &Path) -> anyhow::Result<()> {
    drop_echo(home, 0)?;
    let host = Host::start(home)?;
    let mut load = Load::start(&host)?;
    let steady = (0..STEADY)
        .map(|_| load.one())
        .collect::<anyhow::Result<Vec<_>>>()?;
    let before = load.digest()?;
    drop_echo(home, 1)?;
    let (begun, mut swapped, mut around) = (Instant::now(), None, Vec::new());
    loop {
        around.push(load.one()?);
        match swapped {
            None if load.digest()? != before => swapped = Some(Instant::now()),
            Some(at) if at.elapsed() > AFTER => break,
            _ => {}
        }
    }
    let took = swapped.map_or(f64::NAN, |at| (at - begun).as_secs_f64() * 1e3);
    run.sample("swap.took", took, "ms");
    for (name, mut values) in [("steady", steady), ("swap", around)] {
        values.sort_by(f64::total_cmp);
        let p99 = values.get(values.len() * 99 / 100).copied();
        run.sample(&format!("{name}.p99"), p99.unwrap_or(f64::NAN), "ms");
        run.sample(
            &format!("{name}.max"),
            values.last().copied().unwrap_or(f64::NAN),
            "ms",
        );
    }
    let left = load.client.number("/v1/status", "depth")?;
    #[expect(clippy::cast_precision_loss, reason = "a count of messages")]
    let lost = (load.handled as f64) - (left as f64);
    run.sample("lost", lost, "messages");
    host.stop()
}

/// Loads many plugin versions, handles a message with each, and records the memory growth.
fn many(run: &mut Run, home: &Path) -> anyhow::Result<()> {
    drop_echo(home, 0)?;
    let host = Host::start(home)?;
    let mut load = Load::start(&host)?;
    let mut warm = f64::NAN;
    for version in 1..=VERSIONS {
        let before = load.digest()?;
        drop_echo(home, version)?;
        let begun = Instant::now();
        while load.digest()? == before {
            anyhow::ensure!(
                begun.elapsed() < 4 * host::END,
                "version {version} is not taken"
            );
            std::thread::sleep(Duration::from_millis(5));
        }
        load.one()?;
        if version == WARM {
            warm = host.resident()?;
        }
    }
    run.sample("growth", host.resident()? / warm, "ratio");
    host.stop()
}
