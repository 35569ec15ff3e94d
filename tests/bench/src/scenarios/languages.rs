//! Compares the greeters of the Python and JavaScript templates with a Celery worker that does the
//! same work. Each message is put durably, handled in a fresh instance, and puts one greeting.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::{Value, json};

use super::Scenario;
use crate::child::Host;
use crate::peers::Celery;
use crate::run::{Bound, Run};
use crate::{host, templates};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "languages",
    what: "Python and JavaScript handlers, against Celery on RabbitMQ",
    run,
};

/// The variable that lists prebuilt greeters, as `NAME=COMPONENT[:ONCUE]` separated by commas.
const COMPONENTS: &str = "ONCUE_BENCH_COMPONENTS";

/// Each template's language, its build command, and its target relative to `LANGUAGE-baseline`.
const TEMPLATES: [(&str, &str, f64); 2] =
    [("python", "sh build.sh", 2.0), ("js", "npm run build", 1.3)];

const CELERY: &str = "celery";

/// The number of concurrent tasks, and of Celery's processes.
const TASKS: usize = 4;

/// The number of messages that the producer puts at once.
const BATCH: u64 = 128;

/// The maximum number of messages between their put and their greeting.
const IN_FLIGHT: u64 = 512;

/// The interval at which greetings are counted. Polling takes processor time from the contender.
const POLL: Duration = Duration::from_millis(10);

/// The timeout for the last messages of a load to be handled.
const STUCK: Duration = Duration::from_secs(60);

const BODY: &str = "Ada";
const OUT: &str = "/v1/queues/greeter.out";

/// A greeter component, and the `oncue` binary that serves it if that is not this build.
struct Greeter {
    name: String,
    component: PathBuf,
    program: Option<PathBuf>,
}

enum Side {
    Oncue(Host),
    Celery(Box<Celery>),
}

fn run(run: &mut Run) -> anyhow::Result<()> {
    // Block on this thread, because the servers are killed when the thread that started them exits.
    tokio::runtime::Runtime::new()?.block_on(compare(run))
}

async fn compare(run: &mut Run) -> anyhow::Result<()> {
    let directory = host::directory()?;
    let home = directory.path().canonicalize()?;
    let mut sides = Vec::new();
    for greeter in greeters(run)? {
        let started = serve(&home.join(&greeter.name), &greeter);
        let host = started.with_context(|| format!("start {}", greeter.name))?;
        let (component, ready) = (greeter.component.display(), host.begun.elapsed());
        let note = format!("{component}; max-tasks {TASKS}; ready after {ready:.1?}");
        run.note(&greeter.name, &note);
        sides.push((greeter.name, Side::Oncue(host)));
    }
    if run.wants(CELERY) {
        match Celery::start(&home.join(CELERY), TASKS).await? {
            Some((note, celery)) => {
                run.note(CELERY, &note);
                sides.push((CELERY.to_owned(), Side::Celery(Box::new(celery))));
            }
            None => run.note(CELERY, "is not installed and left out; see install-peers"),
        }
    }
    let time = Duration::from_secs(run.size(5, 1));
    for round in 0..=run.rounds() {
        run.begin_round(round);
        for turn in run.order(round, sides.len()) {
            let (name, side) = &sides[turn];
            let measured = measure(side, time).await;
            let (rate, cpu) = measured.with_context(|| failure(&home, name))?;
            run.sample(name, rate, "messages/s");
            run.sample(&format!("{name}.cpu"), cpu, "us/message");
        }
    }
    for (language, _, target) in TEMPLATES {
        for (name, _) in &sides {
            if name == CELERY || name.starts_with(&format!("{language}-")) {
                run.ratio(language, name);
                run.ratio(&format!("{language}.cpu"), &format!("{name}.cpu"));
            }
        }
        let figure = format!("{language}/{language}-baseline");
        run.verdict(language, &figure, Bound::AtLeast(target));
    }
    run.verdict(CELERY, "python/celery", Bound::AtLeast(1.0));
    Ok(())
}

/// Returns the selected greeters: the prebuilt ones, and the templates that those do not replace.
fn greeters(run: &Run) -> anyhow::Result<Vec<Greeter>> {
    let mut greeters = Vec::new();
    let listed = std::env::var(COMPONENTS).unwrap_or_default();
    for entry in listed.split(',').filter(|entry| !entry.is_empty()) {
        let Some((name, paths)) = entry.split_once('=') else {
            anyhow::bail!("{COMPONENTS} contains \"{entry}\"; write NAME=COMPONENT[:ONCUE]");
        };
        let (component, program) = match paths.split_once(':') {
            Some((component, program)) => (component, Some(std::path::absolute(program)?)),
            None => (paths, None),
        };
        greeters.push(Greeter {
            name: name.to_owned(),
            component: component.into(),
            program,
        });
    }
    for (language, script, _) in TEMPLATES {
        if run.wants(language) && greeters.iter().all(|greeter| greeter.name != language) {
            greeters.push(Greeter {
                name: language.to_owned(),
                component: templates::component(language, script)?,
                program: None,
            });
        }
    }
    greeters.retain(|greeter| run.wants(&greeter.name));
    Ok(greeters)
}

/// Starts a host, and waits until it has compiled the greeter.
fn serve(home: &Path, greeter: &Greeter) -> anyhow::Result<Host> {
    let plugins = home.join("plugins");
    std::fs::create_dir_all(&plugins)?;
    let manifest =
        format!("[process.grants]\nput = ['greeter.out']\n[queue.greeter]\nmax-tasks = {TASKS}\n");
    std::fs::write(plugins.join("greeter.toml"), manifest)?;
    std::fs::copy(&greeter.component, plugins.join("greeter.wasm"))
        .with_context(|| format!("copy {}", greeter.component.display()))?;
    let host = match &greeter.program {
        Some(program) => Host::start_program(Command::new(program), home, &[])?,
        None => Host::start(home)?,
    };
    let mut client = host.client()?;
    let attributes = json!({ "trigger": "none", "max-depth": 100_000_000 });
    client.json("PUT", OUT, &attributes)?;
    client.until(|client| {
        // Frequent polling would take processor time from the compiler.
        std::thread::sleep(POLL * 20);
        let plugins = client.json("GET", "/v1/plugins", &Value::Null)?;
        Ok(plugins["plugins"][0]["state"] == "ready")
    })?;
    Ok(host)
}

/// Puts messages for `time`, and waits for the last greeting. Returns the messages per second, and
/// the CPU time per message in microseconds.
async fn measure(side: &Side, time: Duration) -> anyhow::Result<(f64, f64)> {
    let before = side.greeted().await?;
    let (spent, begun) = (side.spent()?, Instant::now());
    let (mut put, mut greeted) = (0_u64, 0_u64);
    while begun.elapsed() < time || greeted < put {
        if begun.elapsed() < time && put + BATCH <= greeted + IN_FLIGHT {
            side.put().await?;
            put += BATCH;
            continue;
        }
        tokio::time::sleep(POLL).await;
        greeted = side.greeted().await? - before;
        anyhow::ensure!(
            greeted <= put && begun.elapsed() < time + STUCK,
            "{put} messages were put, {greeted} handled"
        );
    }
    let (seconds, count) = (begun.elapsed().as_secs_f64(), put as f64);
    Ok((count / seconds, (side.spent()? - spent) * 1e6 / count))
}

/// Describes a failed contender by its name and the end of its log.
fn failure(home: &Path, name: &str) -> String {
    let read = |file| std::fs::read_to_string(home.join(name).join(file));
    let log = read("host.log").or_else(|_| read("server.log"));
    let log = log.unwrap_or_default();
    let lines: Vec<&str> = log.lines().collect();
    let end = lines[lines.len().saturating_sub(30)..].join("\n");
    format!("{name}, whose log ends with:\n{end}\n")
}

// Each request to a host opens a connection, because a host closes those that stay idle while the
// other contenders are measured.
impl Side {
    /// Puts one batch, and waits until it is durable.
    async fn put(&self) -> anyhow::Result<()> {
        match self {
            Self::Oncue(host) => {
                let puts = vec![json!({ "queue": "greeter", "body": BODY }); BATCH as usize];
                let unit = json!({ "puts": puts });
                host.client()?.json("POST", "/v1/units", &unit).map(drop)
            }
            Self::Celery(celery) => celery.put(BODY, BATCH).await,
        }
    }

    async fn greeted(&self) -> anyhow::Result<u64> {
        match self {
            Self::Oncue(host) => host.client()?.number(OUT, "depth"),
            Self::Celery(celery) => celery.greeted().await,
        }
    }

    fn spent(&self) -> anyhow::Result<f64> {
        match self {
            Self::Oncue(host) => host.spent(),
            Self::Celery(celery) => celery.spent(),
        }
    }
}
