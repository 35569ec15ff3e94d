//! The simulator in every test run.

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::Command;

use oncue_sim::canaries::CANARIES;
use oncue_sim::{Plan, Run, report, run, run_traced};

const FIXED_SEEDS: Range<u64> = 0..100;

/// Wide, because any change to the product changes which seeds catch a canary.
const CANARY_SEEDS: Range<u64> = 0..1_000;

/// A run that passes proves little unless these came about.
const SITUATIONS: [&str; 16] = [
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

fn pass(seed: u64) -> Run {
    let plan = Plan::new(seed, None);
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

fn first_to_catch(canary: &'static str) -> Option<u64> {
    let mut seeds = CANARY_SEEDS;
    seeds.find(|seed| run(&Plan::new(*seed, Some(canary))).finding.is_some())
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

#[test]
fn the_fixed_seeds_pass_and_reach_the_hard_situations() {
    let reached: BTreeSet<_> = FIXED_SEEDS
        .flat_map(|seed| pass(seed).reached.into_keys())
        .collect();
    let missed: Vec<_> = SITUATIONS
        .iter()
        .filter(|one| !reached.contains(*one))
        .collect();
    assert!(missed.is_empty(), "never reached: {missed:?}");
}

#[test]
fn the_seeds_that_once_failed_pass() {
    let lines = include_str!("../failed-seeds.txt").lines();
    for line in lines.filter(|line| !line.starts_with('#')) {
        let (seed, _fault) = line.split_once(' ').expect("a seed and its fault");
        pass(seed.parse().expect("a seed"));
    }
}

#[test]
fn every_canary_is_caught_by_a_seed_that_passes_without_it() {
    let catch = |canary| first_to_catch(canary).unwrap_or_else(|| panic!("{canary} survives"));
    for seed in CANARIES.iter().copied().map(catch).collect::<BTreeSet<_>>() {
        pass(seed);
    }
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
    let listed: BTreeSet<_> = CANARIES.iter().copied().collect();
    let odd: Vec<_> = planted.symmetric_difference(&listed).collect();
    assert!(odd.is_empty(), "planted or listed, but not both: {odd:?}");
    assert!(listed.len() >= 30 && listed.len() == CANARIES.len());
}

#[test]
fn a_seed_repeats_exactly_and_another_differs() {
    let runs = || [1, 2, 3, 4, 5].map(|seed| run_traced(&Plan::new(seed, None)));
    let first = runs();
    assert!(first == runs());
    assert!(first[0].trace != first[1].trace);
}

#[test]
fn a_failure_is_shrunk_and_its_command_replays_it() {
    let canary = "failed-call-keeps-puts";
    let seed = first_to_catch(canary).expect("it is caught");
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
    assert_eq!(sim("--seeds 0").0, Some(2));
}
