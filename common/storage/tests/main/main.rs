//! Tests of logs and snapshots, on simulated disks and on real files.
//!
//! Randomized tests print the command that repeats a failed run. `STORAGE_SEED` selects a single seed, and
//! `STORAGE_RUNS` sets the number of seeds.

#![allow(clippy::unwrap_used)] // Also in the helpers of the tests.

mod compaction;
mod dying_disk;
mod file_disk;
mod files;
mod log;
mod numbered;
mod seeds;
mod snapshots;

test_support::main!();
