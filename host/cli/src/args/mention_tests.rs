//! Commands that alerts, units, pages and messages tell people to run are commands of this program.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::CommandFactory as _;

use super::{Cli, tips};

/// What opens a command whose end is marked too, so that all of it can be parsed.
const QUOTES: [&str; 3] = ["`", "\\\"", "<code>"];

/// What else stands before a command, as against the product's name in a sentence.
const OPENINGS: [&str; 10] = [
    "/usr/bin/",
    "ask ",
    "see ",
    "run ",
    "with ",
    "and ",
    ": ",
    "; ",
    ", ",
    "(",
];

/// What is wrong with the command line at the start of `text`, which follows `oncue `.
fn fault(program: &clap::Command, text: &str) -> Option<String> {
    let line = text
        .split(['`', '"', '\\', '<', '|', ';', ',', ')'])
        .next()?;
    let mut command = program;
    for word in line.split_whitespace() {
        if let Some(flag) = word.strip_prefix("--") {
            let name = flag.split('=').next();
            if !command.get_arguments().any(|it| it.get_long() == name) {
                return Some(format!("oncue {line}: no flag {word}"));
            }
        } else if let Some(inner) = command.find_subcommand(word) {
            command = inner;
        } else if command.has_subcommands() {
            // A placeholder ends the check, and the demo is there only with its feature.
            let is_name = word.chars().all(|c| c.is_ascii_lowercase()) && word != "demo";
            return is_name.then(|| format!("oncue {line}: no command {word}"));
        }
    }
    None
}

/// Parses the quoted command line at the start of `text`, which follows `oncue `.
fn parse_fault(program: &clap::Command, text: &str) -> Option<String> {
    let line = text
        .split(['`', '"', '\\', '<', '>', '|', '&', ';', '#'])
        .next()?;
    // Quoted, optional and template arguments do not split at spaces; `fault` checks the flags.
    if line.contains(['\'', '[', '$']) || line.contains("...") || line.contains("{{") {
        return None;
    }
    let words: Vec<&str> = ["oncue"]
        .into_iter()
        .chain(line.split_whitespace())
        .collect();
    let is_wrong = tips::has_unknown_argument(program, &words);
    is_wrong.then(|| format!("oncue {line}: an argument too many"))
}

/// Joins the continued lines of string literals.
fn joined(text: &str) -> String {
    text.split("\\\n").map(str::trim_start).collect()
}

fn faults(text: &str) -> Vec<String> {
    static PROGRAM: LazyLock<clap::Command> = LazyLock::new(|| {
        let mut program = tips::any_values(Cli::command());
        program.build();
        program
    });
    let mut found = Vec::new();
    for line in joined(text).lines() {
        for (at, name) in line.match_indices("oncue ") {
            let follows = |openings: &[&str]| openings.iter().any(|it| line[..at].ends_with(it));
            let command = &line[at + name.len()..];
            if follows(&QUOTES) {
                found.extend(fault(&PROGRAM, command).or_else(|| parse_fault(&PROGRAM, command)));
            } else if follows(&OPENINGS) {
                found.extend(fault(&PROGRAM, command));
            }
        }
    }
    found
}

/// All files below a path, but for tests, which name wrong commands on purpose.
fn files(path: PathBuf) -> Vec<PathBuf> {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    if stem.ends_with("tests") || path.is_symlink() {
        return Vec::new();
    }
    match fs::read_dir(&path) {
        Ok(entries) => entries.flatten().flat_map(|it| files(it.path())).collect(),
        Err(_) => vec![path],
    }
}

#[test]
fn commands_and_flags_that_files_name_exist() {
    let sample = "`oncue task erase`, `oncue tasks --lost` and `oncue tasks --failed`. oncue runs";
    assert_eq!(faults(sample).len(), 2);
    assert_eq!(faults("`oncue message find QUEUE ID`").len(), 1);
    assert_eq!(faults("try: oncue \\\n    task erase").len(), 1);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let places = ["README.md", "host", "plugins", "wit"];
    let all: Vec<_> = places.iter().flat_map(|it| files(root.join(it))).collect();
    assert!(all.iter().any(|it| it.ends_with("prometheus-alerts.yml")));
    let mut found = Vec::new();
    for path in all {
        let text = fs::read_to_string(&path).unwrap_or_default();
        let faults = faults(&text).into_iter();
        found.extend(faults.map(|fault| format!("{}: {fault}", path.display())));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}
