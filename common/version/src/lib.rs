//! The version, the commit and the kind of this build. The SDK does not depend on this crate, which changes with every commit.

/// The version of the crates, the chart and the images, such as `0.5.0`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The first 12 digits of the commit that was checked out, or `unknown`. Uncommitted changes do not show.
pub const COMMIT: &str = env!("COMMIT");
/// The version and the commit in one word, as Semantic Versioning writes them: scripts take the second or the last word of `--version`.
pub const WITH_COMMIT: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("COMMIT"));

/// The line that a debug build prints when it serves or measures; `None` in an optimized build.
pub const DEBUG_NOTICE: Option<&str> = if cfg!(debug_assertions) {
    Some(
        "This is a debug build, which is several times slower: build with --release for production and benchmarks.",
    )
} else {
    None
};
