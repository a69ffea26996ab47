//! Nothing but dependencies, and tests of them: see `Cargo.toml`.

#[cfg(test)]
mod layers;
#[cfg(test)]
mod same;
