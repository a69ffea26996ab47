//! Memory does not grow with the amount of data. These tests write gibibytes and take many minutes, so they run only when they are named.
//!
//! `cargo test --release -p processes --test memory`

mod archive;
mod endurance;
mod snapshot;

test_support::main!();
