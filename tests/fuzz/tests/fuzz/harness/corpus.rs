//! The corpus of inputs to mutate: the seeds, and mutated inputs that produced a new kind of
//! result.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use fastrand::Rng;

use super::Answer;

/// The maximum number of mutated inputs in the corpus.
const MUTANTS_MAX: usize = 512;
/// The size limit for a mutated input in the corpus, in bytes. Longer inputs are slower without
/// finding more bugs.
const MUTANT_BYTES_MAX: usize = 8 << 10;
/// The number of leading words that distinguish one kind of error message from another.
const WORDS: usize = 12;

/// Returns the path of `name` in the `seeds/` folder.
pub(crate) fn seed_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("seeds")
        .join(name)
}

/// Reads an input file. A `.wat` file is converted to binary WebAssembly.
pub(crate) fn read_input(path: &Path) -> Vec<u8> {
    match path.extension().is_some_and(|it| it == "wat") {
        true => wat::parse_file(path).expect("WebAssembly text"),
        false => fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display())),
    }
}

pub(super) struct Seed {
    pub(super) input: Vec<u8>,
    pub(super) is_valid: bool,
}

/// Returns a fuzz target's seeds, sorted by file name.
pub(super) fn seeds(target: &str) -> Vec<Seed> {
    let entries = fs::read_dir(seed_path(target)).expect("a folder of seeds");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("a seed").path()).collect();
    paths.sort();
    let mut seeds = Vec::new();
    for path in paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let (input, is_valid) = (read_input(&path), !name.starts_with("refused"));
        if name.ends_with(".lines") {
            let lines = input.trim_ascii_end().split(|byte| *byte == b'\n');
            seeds.extend(lines.map(|line| Seed {
                input: line.to_vec(),
                is_valid,
            }));
        } else {
            seeds.push(Seed { input, is_valid });
        }
    }
    seeds
}

pub(super) struct Corpus {
    seeds: Vec<Seed>,
    accepted: Vec<Vec<u8>>,
    refused: Vec<Vec<u8>>,
    refusals: HashSet<String>,
}

impl Corpus {
    pub(super) fn new(seeds: Vec<Seed>) -> Self {
        Self {
            seeds,
            accepted: Vec::new(),
            refused: Vec::new(),
            refusals: HashSet::new(),
        }
    }

    pub(super) fn pick(&self, rng: &mut Rng) -> &[u8] {
        let mutant = match rng.u8(..8) {
            0 => rng.choice(&self.refused),
            1..4 => rng.choice(&self.accepted),
            _ => None,
        };
        mutant.unwrap_or_else(|| &self.seeds[rng.usize(..self.seeds.len())].input)
    }

    pub(super) fn offer(&mut self, rng: &mut Rng, input: Vec<u8>, answer: &Answer) {
        match answer {
            _ if input.len() > MUTANT_BYTES_MAX => {}
            Ok(()) if self.accepted.len() < MUTANTS_MAX => self.accepted.push(input),
            Ok(()) => self.accepted[rng.usize(..MUTANTS_MAX)] = input,
            Err(refusal) => {
                if self.refused.len() < MUTANTS_MAX && self.refusals.insert(kind_of(refusal)) {
                    self.refused.push(input);
                }
            }
        }
    }
}

/// Returns the first words of an error message, without the numbers and quoted text that vary
/// between inputs.
fn kind_of(refusal: &str) -> String {
    let words = refusal
        .split(['"', '`'])
        .step_by(2)
        .flat_map(str::split_whitespace);
    words
        .filter(|word| word.bytes().all(|byte| byte.is_ascii_lowercase()))
        .take(WORDS)
        .collect()
}
