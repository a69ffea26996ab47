//! Prints the seeds of randomized tests, with the command that repeats them.

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use test_support::variables::{self, SEED};

/// Returns the seed of a test of the test binary `main`, and a generator with it. The output of a failed test contains
/// the seed. It determines every choice of the test, but not the scheduling by the kernel.
pub fn announce(test: &str) -> (u64, ChaCha8Rng) {
    announce_in("main", test)
}

/// Like [`announce`], for another test binary.
pub fn announce_in(binary: &str, test: &str) -> (u64, ChaCha8Rng) {
    let seed = variables::number(SEED).unwrap_or_else(rand::random);
    println!(
        "seed {seed}; replay with: {SEED}={seed} cargo test -p processes --test {binary} -- --include-ignored --exact {test}"
    );
    (seed, ChaCha8Rng::seed_from_u64(seed))
}
