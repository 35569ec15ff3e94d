//! Finds a seed that catches a canary. The seed that caught it last is tried first, because a
//! search takes many runs.

use std::ops::Range;
use std::path::Path;

use oncue_sim::{Mode, run};
use parking_lot::Mutex;

/// Wide, because any change to the product changes which seeds catch a canary.
const SEARCHED: Range<u64> = 0..1_000;

const HEADER: &str = "\
# The seed that last caught each canary. If it no longer does, the tests search for another.
# Rewrite this table with: ONCUE_BLESS=1 cargo test -p oncue-sim --test sim
";

/// The table's file, relative to the package. It is locked because tests run in parallel.
static TABLE: Mutex<&str> = Mutex::new("canary-seeds.txt");

/// Returns a seed with which a run of this mode fails when the canary is planted.
pub(crate) fn seed_that_catches(mode: Mode, canary: &'static str) -> Option<u64> {
    let key = format!("{canary} {} ", label(mode));
    let rows = read_rows(TABLE.lock().as_ref());
    let known = rows
        .iter()
        .find_map(|row| row.strip_prefix(&key)?.parse().ok());
    let mut seeds = known.into_iter().chain(search_order(mode));
    let seed = seeds.find(|seed| run(&mode.plan(*seed, Some(canary))).finding.is_some())?;
    if std::env::var_os("ONCUE_BLESS").is_some() {
        write_row(&key, seed);
    }
    Some(seed)
}

fn search_order(mode: Mode) -> impl Iterator<Item = u64> {
    // A fleet's runs are slow, so the search begins where it is short.
    SEARCHED.skip(match mode {
        Mode::WORKERS => 14,
        Mode::CHANNELS => 9,
        _ => 0,
    })
}

fn label(mode: Mode) -> String {
    match mode {
        Mode::OneHost => "hosts=1".to_owned(),
        Mode::ThreeHosts => "hosts=3".to_owned(),
        Mode::Database => "database".to_owned(),
        Mode::Consumers => "consumers".to_owned(),
        Mode::Spread { managers, workers } => format!("managers={managers},workers={workers}"),
    }
}

fn read_rows(path: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(path).expect("the table of seeds is readable");
    let rows = text.lines().filter(|line| !line.starts_with('#'));
    rows.map(str::to_owned).collect()
}

/// Replaces one row, and drops the rows of canaries that no longer exist.
fn write_row(key: &str, seed: u64) {
    let path = TABLE.lock();
    let canaries = Vec::from_iter(Mode::BASIC.into_iter().flat_map(Mode::canaries));
    let mut rows = read_rows(path.as_ref());
    rows.retain(|row| {
        let canary = row.split(' ').next().unwrap_or_default();
        canaries.contains(&canary) && !row.starts_with(key)
    });
    rows.push(format!("{key}{seed}"));
    rows.sort();
    let text = format!("{HEADER}{}\n", rows.join("\n"));
    std::fs::write(*path, text).expect("the table of seeds is writable");
}
