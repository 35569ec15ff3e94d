//! Reproducible randomness. The seed comes from `ONCUE_SEED`, or is generated and printed.

/// Returns a random number generator for a test. The seed is shown if the test fails.
pub fn chance(test: &str) -> fastrand::Rng {
    let given = std::env::var("ONCUE_SEED").ok();
    let seed = match given.map(|text| text.parse::<u64>()) {
        Some(seed) => seed.expect("ONCUE_SEED is a number"),
        None => fastrand::u64(..),
    };
    eprintln!("{test}: ONCUE_SEED={seed}");
    fastrand::Rng::with_seed(seed)
}

/// Returns how many times a test should kill its host: `ONCUE_KILLS`, or 15 by default.
pub fn kills() -> u32 {
    number_from("ONCUE_KILLS", 15)
}

/// Parses a number from an environment variable, or returns `usual` if the variable is not set.
pub fn number_from(variable: &str, usual: u32) -> u32 {
    std::env::var(variable).map_or(usual, |text| {
        text.parse().expect("the variable is a number")
    })
}
