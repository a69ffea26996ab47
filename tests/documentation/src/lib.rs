//! The parts of the documentation that follow from the code.
//!
//! A page marks a table with `<!-- generated: NAME -->` and `<!-- end -->`; [`pages::generate`] writes it between them.
//! `cargo run --bin documentation` writes all pages, with `man DIRECTORY` the manual pages of all binaries.

pub mod fields;
pub mod flags;
pub mod man;
pub mod metrics;
pub mod pages;
pub mod reasons;
pub mod sources;

use std::path::{Path, PathBuf};

/// The root of the checkout.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Text without line breaks.
fn line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Text inside a Markdown table: one line, in which nothing ends the cell.
fn cell(text: &str) -> String {
    line(text).replace('|', "\\|")
}
