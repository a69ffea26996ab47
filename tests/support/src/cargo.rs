//! Runs cargo from a test or another process that cargo started.

use std::path::PathBuf;
use std::process::Command;

/// The cargo that runs this process, as it is started from a terminal.
pub fn command() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    remove_package_variables(&mut cargo);
    cargo
}

/// Removes the variables with which cargo describes the package that it runs. Build scripts, such as that of ring, run
/// again when they change, and all that depends on them is compiled again.
pub fn remove_package_variables(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let describes_package = name.to_str().is_some_and(|name| {
            ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_", "CARGO_CRATE_"]
                .iter()
                .any(|prefix| name.starts_with(prefix))
        });
        if describes_package {
            command.env_remove(name);
        }
    }
}

/// The directory `target/PROFILE` of the running test, which is `build/PACKAGE/HASH/out/BINARY` in it.
///
/// # Panics
/// When the test is in no such directory.
pub fn profile_directory() -> PathBuf {
    let test = std::env::current_exe().expect("the test's own path");
    let directory = test
        .ancestors()
        .nth(5)
        .expect("the test is where cargo has built it");
    directory.to_owned()
}

/// The profile of the running test, for `--profile`.
pub fn profile() -> String {
    match profile_directory().file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "dev".to_owned(),
        Some(other) => other.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_package_of_a_test_is_unknown_to_a_build_that_it_starts() {
        let name = "CARGO_PKG_NAME";
        assert_eq!(std::env::var(name).as_deref(), Ok("test-support"));
        let command = command();
        assert!(
            command
                .get_envs()
                .any(|(removed, value)| removed == name && value.is_none())
        );
    }
}
