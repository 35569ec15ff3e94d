//! `cargo sim`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use oncue_sim::{Mode, Plan, report, run, run_traced, scale};

/// Runs manager, core and store under seeded faults, and audits what they promise.
#[derive(Parser)]
#[command(bin_name = "cargo sim")]
struct Args {
    /// One host with a store of its own, or three that share one [default: 1, or what the canary
    /// needs]
    #[arg(long, value_parser = ["1", "3"], conflicts_with_all = ["managers", "workers"])]
    hosts: Option<String>,
    /// So many queue managers, with channels between them
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=32))]
    managers: Option<u8>,
    /// So many workers, dealt out to the managers
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(..=64))]
    workers: Option<u8>,
    /// One manager whose handlers book payments in a database; the seed decides on workers
    #[arg(long, conflicts_with_all = ["hosts", "managers", "workers"])]
    database: bool,
    /// One manager whose queues are read by subscribed clients
    #[arg(long, conflicts_with_all = ["hosts", "managers", "workers", "database"])]
    consumers: bool,
    /// Cause no faults: count what each manager holds, sends and asks with so many queues in all
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    #[arg(requires = "managers")]
    #[arg(conflicts_with_all = ["hosts", "seed", "seeds", "seconds", "canary", "steps", "trace"])]
    queues: Option<u32>,
    /// The first seed [default: a fresh one]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// How many seeds in a row [default: 100, or 1 with --seed]
    #[arg(long, value_name = "K", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Begin no further seed after so many seconds (with `--canary all`: for each canary)
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    /// Plant this fault, so that seeds fail; `all` tries each, and passes those that are caught
    #[arg(long, value_name = "NAME|all", value_parser = canary)]
    canary: Option<&'static str>,
    /// Run only these steps of the seed's plan
    #[arg(long, requires = "seed", value_delimiter = ',', num_args = 0..)]
    steps: Option<Vec<usize>>,
    /// Print all that happens, and shrink nothing
    #[arg(long)]
    trace: bool,
}

fn canary(name: &str) -> Result<&'static str, String> {
    let names = Mode::BASIC.map(Mode::canaries).concat();
    let known = names.iter().chain(&["all"]).find(|known| **known == name);
    known
        .copied()
        .ok_or_else(|| format!("use `all` or one of: {}", names.join(", ")))
}

impl Args {
    fn mode(&self) -> Mode {
        match (self.hosts.as_deref(), self.managers, self.workers) {
            _ if self.database => Mode::Database,
            _ if self.consumers => Mode::Consumers,
            (Some("3"), ..) => Mode::ThreeHosts,
            (Some(_), ..) => Mode::OneHost,
            (None, None, None) => {
                let catches =
                    |mode: &Mode| self.canary.is_some_and(|it| mode.canaries().contains(&it));
                Mode::BASIC
                    .into_iter()
                    .find(catches)
                    .unwrap_or(Mode::OneHost)
            }
            (None, managers, workers) => Mode::Spread {
                managers: managers.unwrap_or(1).into(),
                workers: workers.unwrap_or(0).into(),
            },
        }
    }

    fn plans(&self, first: u64, canary: Option<&'static str>) -> impl Iterator<Item = Plan> {
        let count = self
            .seeds
            .unwrap_or(if self.seed.is_some() { 1 } else { 100 });
        let began = Instant::now();
        (0..count)
            .take_while(move |_| {
                self.seconds
                    .is_none_or(|most| began.elapsed().as_secs() < most)
            })
            .map(move |offset| self.mode().plan(first.wrapping_add(offset), canary))
            .map(|plan| match &self.steps {
                Some(steps) => plan.only(steps),
                None => plan,
            })
    }
}

#[derive(Default)]
struct Tally {
    passed: u64,
    failed: u64,
}

fn try_seeds(args: &Args, first: u64, out: &mut impl Write) -> io::Result<Tally> {
    let mut tally = Tally::default();
    let mut reached = BTreeMap::<_, u64>::new();
    for plan in args.plans(first, args.canary) {
        let run = if args.trace {
            run_traced(&plan)
        } else {
            run(&plan)
        };
        run.trace
            .iter()
            .try_for_each(|line| writeln!(out, "{line}"))?;
        for (situation, times) in run.reached {
            *reached.entry(situation).or_default() += times;
        }
        let Some(finding) = run.finding else {
            tally.passed += 1;
            continue;
        };
        tally.failed += 1;
        writeln!(out, "{}", report::summary(&plan, &finding))?;
        if tally.failed == 1 && !args.trace {
            writeln!(out, "{}", report::shrunk(&plan, &finding))?;
        }
    }
    let reached: Vec<_> = reached
        .iter()
        .map(|(what, times)| format!("{what} {times}"))
        .collect();
    writeln!(out, "reached: {}", reached.join(", "))?;
    Ok(tally)
}

fn try_canaries(args: &Args, first: u64, out: &mut impl Write) -> io::Result<Tally> {
    let mut tally = Tally::default();
    // A seed that fails by itself would seem to catch every canary.
    let mut seeds = 0;
    for plan in args.plans(first, None) {
        if let Some(finding) = run(&plan).finding {
            writeln!(
                out,
                "without a canary, {}",
                report::summary(&plan, &finding)
            )?;
            return Ok(Tally {
                passed: 0,
                failed: 1,
            });
        }
        seeds += 1;
    }
    for canary in args.mode().canaries() {
        let plans = args.plans(first, Some(canary)).take(seeds);
        let findings: Vec<_> = plans.map(|plan| run(&plan).finding).collect();
        let promises: BTreeSet<_> = findings.iter().flatten().map(|one| one.promise).collect();
        let (caught, tried) = (findings.iter().flatten().count(), findings.len());
        writeln!(
            out,
            "{canary:<36} caught by {caught:>3} of {tried} seeds {promises:?}"
        )?;
        tally.passed += u64::from(caught > 0);
        tally.failed += u64::from(caught == 0);
    }
    Ok(tally)
}

fn main() -> io::Result<ExitCode> {
    let (args, mut out) = (Args::parse(), io::stdout());
    if let (Some(queues), Mode::Spread { managers, workers }) = (args.queues, args.mode()) {
        let counted = scale::count(managers, workers, queues as usize);
        writeln!(
            out,
            "{}",
            counted.map_err(|error| io::Error::other(error.to_string()))?
        )?;
        return Ok(ExitCode::SUCCESS);
    }
    let first = args.seed.unwrap_or_else(|| fastrand::u32(..).into());
    writeln!(out, "seed {first}")?;
    if !args.trace {
        // A panic is a finding; shrinking would print it a hundred times.
        std::panic::set_hook(Box::new(|_| {}));
    }
    let Tally { passed, failed } = match args.canary {
        Some("all") => try_canaries(&args, first, &mut out)?,
        _ => try_seeds(&args, first, &mut out)?,
    };
    writeln!(out, "{passed} passed, {failed} failed")?;
    Ok(ExitCode::from(u8::from(failed > 0)))
}
