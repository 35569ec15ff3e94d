//! The simulator in every test run.

mod canary_seeds;

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::Command;

use oncue_sim::canaries::CANARIES;
use oncue_sim::{Mode, Plan, Run, report, run, run_traced, scale};

use self::canary_seeds::seed_that_catches;

const FIXED_SEEDS: Range<u64> = 0..100;

const FIXED_SHARED_SEEDS: Range<u64> = 0..40;

/// A run that passes proves little unless these came about.
const SITUATIONS: [&str; 19] = [
    "timers count from the commit",
    "dead letter expired",
    "stall covered by an alarm",
    "batch in doubt is absent",
    "batch in doubt is there",
    "suspect charged",
    "damage refused",
    "disk full",
    "expired",
    "fold fails",
    "lease over",
    "put repeated",
    "queue full",
    "redriven",
    "start cut short",
    "state conflict",
    "sync fails",
    "taken before it was durable",
    "write fails",
];

const SHARED_SITUATIONS: [&str; 16] = [
    "batch in doubt is absent",
    "batch in doubt is there",
    "behind the pruned log",
    "claim waits for an append",
    "commit after its error",
    "commit taken back",
    "database full",
    "death amid a base",
    "death amid a fill",
    "deposed owner still runs",
    "fold fails",
    "handover",
    "lease-expired",
    "read from a replaced server",
    "refused as moved",
    "resumed",
];

const WORKER_SITUATIONS: [&str; 8] = [
    "answer lost",
    "body cut short",
    "call interrupted",
    "handled on a worker",
    "machine drained",
    "request lost",
    "request repeated",
    "wrong guess",
];

const CHANNEL_SITUATIONS: [&str; 22] = [
    "circuit opened",
    "doubled by a reset",
    "failover",
    "failover during a move",
    "failover with a batch in doubt",
    "gap",
    "group held behind a dead letter",
    "handled on a worker",
    "in-doubt",
    "lost by a restore",
    "move cancelled",
    "next version committed",
    "next version failed",
    "operator",
    "order kept over a move",
    "receiver-restored",
    "redriven",
    "restored after a move",
    "schedule fired",
    "sender-behind",
    "sender-restored",
    "undeliverable",
];

const DATABASE_SITUATIONS: [&str; 6] = [
    "commit after its error",
    "ended with messages in doubt",
    "failover",
    "handled on a worker",
    "restored",
    "settled from the inbox",
];

const CONSUMER_SITUATIONS: [&str; 7] = [
    "failover",
    "loss counted",
    "lost twice",
    "redelivered",
    "rolled back",
    "transaction refused",
    "transaction waits",
];

fn pass(mode: Mode, seed: u64) -> Run {
    let plan = mode.plan(seed, None);
    let run = run(&plan);
    if let Some(finding) = &run.finding {
        panic!(
            "{}\n{}",
            report::summary(&plan, finding),
            report::shrunk(&plan, finding)
        );
    }
    run
}

/// The exit code of `cargo sim`, and what it prints.
fn sim(arguments: &str) -> (Option<i32>, String) {
    // Not `env!`: `.cargo/rustc-wrapper` runs in `sh`, which may drop variables with a dash.
    let binary = std::env::var_os("CARGO_BIN_EXE_oncue-sim").expect("cargo names the binary");
    let mut command = Command::new(binary);
    let output = command
        .args(arguments.split(' '))
        .output()
        .expect("it runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into())
}

fn pass_and_reach(mode: Mode, seeds: impl Iterator<Item = u64>, situations: &[&str]) {
    let reached: BTreeSet<_> = seeds
        .flat_map(|seed| pass(mode, seed).reached.into_keys())
        .collect();
    let missed: Vec<_> = situations
        .iter()
        .filter(|one| !reached.contains(*one))
        .collect();
    assert!(missed.is_empty(), "never reached: {missed:?}");
}

#[test]
fn the_fixed_seeds_pass_and_reach_the_hard_situations() {
    pass_and_reach(Mode::OneHost, FIXED_SEEDS, &SITUATIONS);
}

#[test]
fn three_hosts_pass_the_fixed_seeds_and_reach_the_hard_situations() {
    pass_and_reach(Mode::ThreeHosts, FIXED_SHARED_SEEDS, &SHARED_SITUATIONS);
}

#[test]
fn workers_pass_the_fixed_seeds_and_reach_the_hard_situations() {
    pass_and_reach(Mode::WORKERS, 0..8, &WORKER_SITUATIONS);
}

#[test]
fn three_managers_pass_the_fixed_seeds_and_reach_the_hard_situations() {
    let mode = Mode::Spread {
        managers: 3,
        workers: 1,
    };
    // Few seeds have a failover during a move, as the last two do.
    pass_and_reach(mode, (0..48).chain([69, 73]), &CHANNEL_SITUATIONS);
}

#[test]
fn payments_pass_the_fixed_seeds_and_reach_the_hard_situations() {
    pass_and_reach(Mode::Database, 0..24, &DATABASE_SITUATIONS);
}

#[test]
fn consumers_pass_the_fixed_seeds_and_reach_the_hard_situations() {
    pass_and_reach(Mode::Consumers, 0..60, &CONSUMER_SITUATIONS);
}

#[test]
fn the_seeds_that_once_failed_pass() {
    let lines = include_str!("../failed-seeds.txt").lines();
    for line in lines.filter(|line| !line.starts_with('#')) {
        let (seed, fault) = line.split_once(' ').expect("a seed and its fault");
        let flags = fault.split_once(':').filter(|_| fault.starts_with("--"));
        let flags = flags.map_or("--hosts 1", |(flags, _)| flags);
        let (code, text) = sim(&format!("--seed {seed} {flags}"));
        assert_eq!(code, Some(0), "{text}");
    }
}

fn catch_all(mode: Mode) {
    let catch =
        |canary| seed_that_catches(mode, canary).unwrap_or_else(|| panic!("{canary} survives"));
    for seed in mode
        .canaries()
        .into_iter()
        .map(catch)
        .collect::<BTreeSet<_>>()
    {
        pass(mode, seed);
    }
}

#[test]
fn every_canary_is_caught_by_a_seed_that_passes_without_it() {
    catch_all(Mode::OneHost);
}

#[test]
fn three_hosts_catch_every_canary_of_the_shared_store() {
    catch_all(Mode::ThreeHosts);
}

#[test]
fn every_canary_of_workers_is_caught() {
    catch_all(Mode::WORKERS);
}

#[test]
fn every_canary_of_channels_and_moves_is_caught() {
    catch_all(Mode::CHANNELS);
}

#[test]
fn every_canary_of_payments_is_caught() {
    catch_all(Mode::Database);
}

#[test]
fn every_canary_of_consumers_is_caught() {
    catch_all(Mode::Consumers);
}

#[test]
fn the_canaries_in_the_source_are_those_of_the_list() {
    let sources = oncue_tidy::sources(&[".rs"]);
    let planted: BTreeSet<_> = sources
        .iter()
        .filter(|source| source.is_in("host/"))
        .flat_map(|source| source.text.split("canary(\"").skip(1))
        .filter_map(|rest| rest.split('"').next())
        .collect();
    let mut listed: BTreeSet<_> = CANARIES.iter().copied().collect();
    assert!(listed.len() >= 30 && listed.len() == CANARIES.len());
    listed.extend(Mode::BASIC.into_iter().flat_map(Mode::canaries));
    let odd: Vec<_> = planted.symmetric_difference(&listed).collect();
    assert!(odd.is_empty(), "planted or listed, but not both: {odd:?}");
}

#[test]
fn a_seed_repeats_exactly_and_another_differs() {
    let runs = || [1, 2, 3, 4, 5].map(|seed| run_traced(&Plan::new(seed, None)));
    let first = runs();
    assert!(first == runs());
    assert!(first[0].trace != first[1].trace);
}

#[test]
fn a_failure_of_three_hosts_repeats_exactly_by_its_command() {
    let seed = seed_that_catches(Mode::ThreeHosts, "lost-lease-renewed").expect("it is caught");
    let (code, text) = sim(&format!(
        "--seed {seed} --canary lost-lease-renewed --trace"
    ));
    assert_eq!(code, Some(1), "{text}");
    let mut lines = text.lines();
    let arguments = lines.find_map(|line| line.strip_prefix("  replay: cargo sim "));
    let arguments = arguments.expect("a command");
    assert!(arguments.contains("--hosts 3"), "{arguments}");
    assert!(sim(&format!("{arguments} --trace")) == (code, text));
}

#[test]
fn a_failure_of_managers_with_workers_repeats_exactly_by_its_command() {
    let (mode, canary) = (
        Mode::Spread {
            managers: 2,
            workers: 2,
        },
        "channel-repeat-committed",
    );
    let plan = mode.plan(
        seed_that_catches(mode, canary).expect("it is caught"),
        Some(canary),
    );
    let (code, text) = sim(&report::command(&plan).replace("cargo sim", "--trace"));
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains(&run_traced(&plan).trace.join("\n")));
}

#[test]
fn a_manager_pays_for_its_messages_and_nothing_for_idle_queues() {
    let counted = scale::count(3, 0, 1_203).expect("the queues are defined");
    // 401 homes are two pages, for each of two peers.
    assert!(
        counted.comparing.iter().all(|it| it.requests == 4),
        "{counted}"
    );
    let is_silent = |it: &scale::Counts| it.requests + it.bytes + it.asked == 0;
    assert!(counted.idle.iter().all(is_silent), "{counted}");
    let puts = 2 * scale::RATE;
    assert_eq!(
        counted.loaded.iter().map(|it| it.handled).sum::<u64>(),
        3 * puts
    );
    for counts in &counted.loaded {
        assert!((puts / 2..puts).contains(&counts.requests), "{counted}");
        assert!(
            counts.syncs <= 5 * puts && counts.asked <= 7 * puts,
            "{counted}"
        );
    }
}

#[test]
fn a_failure_is_shrunk_and_its_command_replays_it() {
    let canary = "failed-call-keeps-puts";
    let seed = seed_that_catches(Mode::OneHost, canary).expect("it is caught");
    let (code, text) = sim(&format!("--seed {seed} --canary {canary}"));
    assert_eq!(code, Some(1), "{text}");
    assert!(text.starts_with(&format!("seed {seed}\n")), "{text}");
    assert!(text.ends_with("0 passed, 1 failed\n"), "{text}");

    let (before, after) = text
        .rsplit_once("\n  replay: cargo sim ")
        .expect("a command");
    let arguments = after.lines().next().expect("its arguments");
    let (_, steps) = arguments.split_once("--steps ").expect("fewer steps");
    assert!(steps.split(',').count() <= 5, "{arguments}");
    let (code, again) = sim(&format!("{arguments} --trace"));
    assert_eq!(code, Some(1));
    assert!(
        again.contains(before.lines().last().expect("the finding")),
        "{again}"
    );
}

#[test]
fn the_command_counts_seeds_and_refuses_what_would_test_nothing() {
    let (code, text) = sim("--seed 1 --seeds 2");
    assert_eq!(
        (code, text.lines().last()),
        (Some(0), Some("2 passed, 0 failed"))
    );
    let (code, text) = sim("--canary parrot");
    assert!(code == Some(2) && text.contains(CANARIES[0]), "{text}");
    assert_eq!(sim("--hosts 2").0, Some(2));
    for arguments in [
        "--seeds 0",
        "--managers 0",
        "--hosts 3 --workers 1",
        "--queues 5",
    ] {
        assert_eq!(sim(arguments).0, Some(2), "{arguments}");
    }
}
