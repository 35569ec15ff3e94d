//! Compares a handler that updates one row per message, exactly once, with pgbench. PostgreSQL runs
//! on the same cores and the same disk.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oncue_postgres::Session;
use serde_json::{Value, json};

use super::Scenario;
use crate::child::{Client, Host};
use crate::host;
use crate::peers::{Postgres, find};
use crate::run::{Bound, Run};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "sql",
    what: "a handler that writes to PostgreSQL exactly once, against pgbench",
    run,
};

const CONNECTIONS: [usize; 2] = [1, 8];
const ACCOUNTS: usize = 100_000;
const PUTS_PER_UNIT: usize = 500;

/// The interval at which the queue's depth is polled. Polling takes processor time from the host.
const POLL: Duration = Duration::from_millis(20);

const TABLES: [&str; 4] = [
    "CREATE TABLE public.accounts AS SELECT generate_series(0, 99999) AS id, 0::bigint AS balance",
    "ALTER TABLE public.accounts ADD PRIMARY KEY (id)",
    "CREATE TABLE public.inbox (queue text, message text, put_time bigint, value bytea,
        keep_until timestamptz NOT NULL, PRIMARY KEY (queue, message, put_time))",
    "CREATE INDEX ON public.inbox (keep_until)",
];

const UPDATE: &str = "UPDATE accounts SET balance = balance + 1 WHERE id = $1";

/// The script for pgbench that runs only the handler's statement.
const PLAIN: &str = "\\set id random(0, 99999)
UPDATE accounts SET balance = balance + 1 WHERE id = :id;
";

/// The script for pgbench that also claims and completes an inbox row.
const INBOX: &str = "\\set id random(0, 99999)
\\set message random(1, 1000000000000000)
BEGIN;
INSERT INTO inbox VALUES ('runs-sql', :message, 0, NULL, now() + interval '7 days');
UPDATE accounts SET balance = balance + 1 WHERE id = :id;
UPDATE inbox SET value = repeat('x', 200)::bytea
    WHERE queue = 'runs-sql' AND message = :message AND put_time = 0;
COMMIT;
";

fn run(run: &mut Run) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let directory = host::directory()?;
    let home = directory.path().canonicalize()?;
    let server = runtime.block_on(Postgres::start(&home.join("postgres")))?;
    let (Some((_, server)), Some(pgbench)) = (server, find("pgbench")) else {
        let text = "PostgreSQL is not installed: run tests/bench/install-peers";
        run.note("left-out", text);
        return Ok(());
    };
    let database = oncue_postgres::Postgres::new(&server.url, Duration::from_secs(100))?;
    let mut session = database.session();
    for statement in TABLES {
        session.query(statement, &[])?;
    }
    for round in 0..=run.rounds() {
        run.begin_round(round);
        for connections in CONNECTIONS {
            for (name, script) in [("plain", PLAIN), ("inbox", INBOX)] {
                let file = home.join("script.sql");
                std::fs::write(&file, script)?;
                let load = (connections, run.size(5, 2));
                let rate = measure_pgbench(&pgbench, &server.url, &file, load)?;
                run.sample(&format!("{name}-{connections}"), rate, "transactions/s");
            }
            let load = (connections, run.size(5000, 2000) * connections.min(4));
            let rate = measure_handler(host::directory()?.path(), &server.url, &mut session, load)?;
            run.sample(&format!("oncue-{connections}"), rate, "messages/s");
        }
    }
    for connections in CONNECTIONS {
        let (oncue, inbox) = (
            format!("oncue-{connections}"),
            format!("inbox-{connections}"),
        );
        run.ratio(&oncue, &inbox);
        run.ratio(&oncue, &format!("plain-{connections}"));
        run.verdict(&oncue, &format!("{oncue}/{inbox}"), Bound::AtLeast(0.5));
    }
    Ok(())
}

/// Runs a script with the protocol that the host uses, and returns the transactions per second.
fn measure_pgbench(
    pgbench: &Path,
    url: &str,
    script: &Path,
    (connections, seconds): (usize, u32),
) -> anyhow::Result<f64> {
    let output = Command::new(pgbench)
        .args(["--no-vacuum", "--protocol=extended"])
        .args([
            format!("--client={connections}"),
            format!("--time={seconds}"),
        ])
        .arg("--file")
        .arg(script)
        .arg(url)
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let rate = text.lines().find_map(|line| line.strip_prefix("tps = "));
    let rate = rate.and_then(|rest| rest.split_whitespace().next());
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "pgbench failed: {errors}");
    Ok(rate.context("pgbench printed no rate")?.parse()?)
}

/// Drains a durable backlog with the default of one message per transaction, and returns the
/// messages per second. Each message also puts one.
fn measure_handler(
    home: &Path,
    url: &str,
    session: &mut Session,
    (connections, messages): (usize, usize),
) -> anyhow::Result<f64> {
    let plugins = home.join("plugins");
    std::fs::create_dir_all(&plugins)?;
    let manifest = format!(
        "[process.grants]\ndatabase = 'bench'\nput = ['runs-sql.out']\n\
         [queue.runs-sql]\nmax-tasks = {connections}\nmax-depth = {messages}\n"
    );
    std::fs::write(plugins.join("runs-sql.toml"), manifest)?;
    std::fs::copy(oncue_artifacts::RUNS_SQL, plugins.join("runs-sql.wasm"))?;
    let host = Host::start(home)?;
    let mut client = host.client()?;
    let reports = json!({ "trigger": "none", "max-depth": messages });
    client.json("PUT", "/v1/queues/runs-sql.out", &reports)?;
    let database = json!({ "url": url, "pool-size": connections, "processes": ["*"] });
    client.json("PUT", "/v1/databases/bench", &database)?;
    client.serves("runs-sql")?;
    let trigger = "/v1/queues/runs-sql/trigger";
    client.json("POST", trigger, &json!({ "on": false }))?;
    fill(&mut client, messages)?;
    let before = total(session)?;
    let begun = Instant::now();
    client.json("POST", trigger, &json!({ "on": true }))?;
    client.until(|client| {
        std::thread::sleep(POLL);
        Ok(client.number("/v1/queues/runs-sql.out", "depth")? == messages as u64)
    })?;
    let rate = messages as f64 / begun.elapsed().as_secs_f64();
    let booked = total(session)? - before;
    anyhow::ensure!(booked == messages as i64, "{booked} of {messages} booked");
    host.stop()?;
    Ok(rate)
}

fn fill(client: &mut Client, messages: usize) -> anyhow::Result<()> {
    let put = |_| {
        let account = format!("integer:{}", fastrand::usize(..ACCOUNTS));
        let steps = json!([{ "sql": UPDATE, "parameters": [account] }]);
        json!({ "queue": "runs-sql", "body": steps.to_string() })
    };
    for _ in 0..messages / PUTS_PER_UNIT {
        let puts: Vec<Value> = (0..PUTS_PER_UNIT).map(put).collect();
        client.json("POST", "/v1/units", &json!({ "puts": puts }))?;
    }
    Ok(())
}

fn total(session: &mut Session) -> anyhow::Result<i64> {
    let rows = session.query("SELECT sum(balance)::bigint FROM public.accounts", &[])?;
    Ok(rows.first().context("no sum")?.get(0))
}
