//! Runs a fuzz target on its seeds and their mutations, and saves the inputs that make it fail.

mod corpus;
mod memory;
mod mutation;
mod panics;
mod tests;

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use fastrand::Rng;
use oncue_core::code::Code;
use parking_lot::{Mutex, MutexGuard};

use self::corpus::Corpus;
pub(crate) use self::corpus::{read_input, seed_path};
pub(crate) use self::memory::peak_of;
pub(crate) use self::mutation::Format;

/// The heap that a parser may use for an input of any size, in bytes.
const MEMORY_BASE: usize = 8 << 20;
/// The additional heap allowed per byte of input. A parsed TOML tree needs hundreds of bytes.
const MEMORY_PER_BYTE: usize = 512;

/// Whether a parser accepted an input, or its error message. A violated property panics instead.
pub(crate) type Answer = Result<(), String>;

/// Acquires the lock that serialises the tests, because memory and panics are tracked for the whole
/// process. Every test must call this first.
pub(crate) fn alone() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock()
}

/// Returns an error's message, after asserting that it ends with an error code.
#[track_caller]
pub(crate) fn coded(refusal: impl ToString) -> String {
    let text = refusal.to_string();
    let code = text
        .strip_suffix(']')
        .and_then(|text| text.rsplit('[').next());
    assert!(
        code.is_some_and(|code| code.parse::<Code>().is_ok()),
        "no code in: {text}"
    );
    text
}

/// The settings and state of one run of a fuzz target.
pub(crate) struct Fuzzer {
    name: &'static str,
    format: Format,
    /// The number of mutated inputs to try in a quick run.
    rounds: u64,
    memory_base: usize,
    /// Converts a seed to the form that is mutated.
    convert: fn(&[u8]) -> Vec<u8>,
    /// A file that holds the current input, so that the input survives an abort or a hang.
    current: File,
    /// The first failure at each source location, with its message and the path of its saved input.
    failures: BTreeMap<String, (String, PathBuf)>,
    _turn: MutexGuard<'static, ()>,
}

impl Fuzzer {
    /// Creates a fuzzer for the seeds in the folder `seeds/NAME`.
    pub(crate) fn new(name: &'static str, format: Format, rounds: u64) -> Self {
        let _turn = alone();
        let mut options = File::options();
        let current = options
            .write(true)
            .create(true)
            .truncate(false)
            .open(saved(name, "current"));
        let current = current.expect("a file for the input");
        Self {
            name,
            format,
            rounds,
            memory_base: MEMORY_BASE,
            convert: <[u8]>::to_vec,
            current,
            failures: BTreeMap::new(),
            _turn,
        }
    }

    /// Sets the heap allowed for an input of any size, in place of [`MEMORY_BASE`].
    pub(crate) fn with_memory(self, memory_base: usize) -> Self {
        Self {
            memory_base,
            ..self
        }
    }

    /// Sets a conversion for seeds that are written as text but mutated in another form.
    pub(crate) fn with_seeds_as(self, convert: fn(&[u8]) -> Vec<u8>) -> Self {
        Self { convert, ..self }
    }

    pub(crate) fn run(mut self, mut target: impl FnMut(&[u8]) -> Answer) {
        if let Some(path) = env::var_os("ONCUE_FUZZ_INPUT") {
            let input = read_input(path.as_ref());
            return eprintln!("{:?}", within_memory(self.memory_base, &mut target, &input));
        }
        let seconds = number_in("ONCUE_FUZZ_SECONDS");
        let seed = number_in("ONCUE_SEED")
            .or(seconds.map(|_| fastrand::u64(..)))
            .unwrap_or(0);
        let (tried, accepted) = self.search(&mut target, seed, seconds);
        eprintln!(
            "{}: {tried} mutants, {accepted} accepted, seed {seed}",
            self.name
        );
        let test = std::thread::current().name().unwrap_or_default().to_owned();
        for (place, (message, file)) in &self.failures {
            eprintln!("{place}: {message}");
            eprintln!(
                "  ONCUE_FUZZ_INPUT='{}' cargo test --test fuzz {test}",
                file.display()
            );
        }
        assert!(
            self.failures.is_empty(),
            "{} kinds of failure",
            self.failures.len()
        );
        assert!(accepted > 0, "no mutant got past the first checks");
    }

    /// Runs `target` on mutated inputs. Returns how many were tried and how many were accepted.
    fn search(
        &mut self,
        target: &mut dyn FnMut(&[u8]) -> Answer,
        seed: u64,
        seconds: Option<u64>,
    ) -> (u64, u64) {
        let (mut seeds, base) = (corpus::seeds(self.name), self.memory_base);
        for seed in &mut seeds {
            seed.input = (self.convert)(&seed.input);
            self.attempt(&seed.input, || {
                let answer = within_memory(base, target, &seed.input);
                assert_eq!(
                    answer.is_ok(),
                    seed.is_valid,
                    "a seed was answered {answer:?}"
                );
            });
        }
        let (mut corpus, mut rng) = (Corpus::new(seeds), Rng::with_seed(seed));
        let (begun, mut tried, mut accepted) = (Instant::now(), 0, 0);
        while tried < self.rounds || seconds.is_some_and(|end| begun.elapsed().as_secs() < end) {
            let (mut input, donor) = (corpus.pick(&mut rng).to_vec(), corpus.pick(&mut rng));
            mutation::mutate(&mut rng, self.format, &mut input, donor);
            tried += 1;
            if let Some(answer) = self.attempt(&input, || within_memory(base, target, &input)) {
                accepted += u64::from(answer.is_ok());
                corpus.offer(&mut rng, input, &answer);
            }
        }
        (tried, accepted)
    }

    fn attempt<T>(&mut self, input: &[u8], work: impl FnOnce() -> T) -> Option<T> {
        self.current
            .write_all_at(input, 0)
            .expect("the input is written");
        self.current
            .set_len(input.len() as u64)
            .expect("the input is written");
        let note = |panic: panics::Panic| {
            self.failures.entry(panic.place).or_insert_with(|| {
                let file = saved(self.name, &format!("{:08x}", crc32c::crc32c(input)));
                fs::write(&file, input).expect("the input is saved");
                (panic.message, file)
            });
        };
        panics::watch(work).map_err(note).ok()
    }
}

fn within_memory(base: usize, target: &mut dyn FnMut(&[u8]) -> Answer, input: &[u8]) -> Answer {
    let ((answer, peak), length) = (peak_of(|| target(input)), input.len());
    assert!(
        peak <= base + MEMORY_PER_BYTE * length,
        "{length} bytes took {peak} of memory"
    );
    answer
}

fn saved(target: &str, label: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("fuzz");
    fs::create_dir_all(&folder).expect("a folder for inputs");
    folder.join(format!("{target}-{label}"))
}

fn number_in(variable: &str) -> Option<u64> {
    let number = env::var(variable).ok()?.parse();
    Some(number.unwrap_or_else(|_| panic!("{variable} must be a whole number")))
}
