//! The seeds of randomized tests.

/// Prints how to repeat the run of this seed if it fails.
pub(crate) struct FailedSeedReporter(pub(crate) u64);

impl Drop for FailedSeedReporter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "replay: STORAGE_SEED={} cargo test -p raftlog-storage --test main",
                self.0
            );
        }
    }
}

/// The seeds to run: 0 to `runs`, unless `STORAGE_SEED` or `STORAGE_RUNS` is set.
pub(crate) fn seeds(runs: u64) -> std::ops::Range<u64> {
    let number = |name: &str| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().expect("a number"))
    };
    match number("STORAGE_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("STORAGE_RUNS").unwrap_or(runs),
    }
}
