//! The parsers of `raftctl` and `kubectl raft` accept the commands that messages and samples print. `../main/printed.rs` runs all commands.

use std::os::unix::fs::symlink;
use std::process::Command;

use kubernetes_tests::{printed, terminal};

fn expect_raftctl(arguments: &[&str]) {
    let parsed = raftctl::command().try_get_matches_from([&["raftctl"], arguments].concat());
    // The exit code 0 is that of --help.
    let error = parsed.err().filter(|error| error.exit_code() != 0);
    assert!(error.is_none(), "raftctl {arguments:?}: {}", error.unwrap());
}

#[test_support::test]
fn printed_commands_of_raftctl_and_the_plugin_exist() {
    let directory = tempfile::tempdir().unwrap();
    let plugin = directory.path().join("kubectl-raft");
    symlink(format!("{}/raftctl", terminal::binaries()), &plugin).unwrap();
    let mut direct = 0;
    let mut by_plugin = 0;
    for words in printed::commands() {
        match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["raftctl", arguments @ ..] => {
                expect_raftctl(arguments);
                direct += 1;
            }
            ["kubectl", "raft", command, name, arguments @ ..] => {
                // Without kubectl on PATH, the plugin ends right after it has accepted its arguments.
                let mut plugin = Command::new(&plugin);
                let plugin = plugin
                    .args([command, name])
                    .args(arguments)
                    .env("PATH", directory.path());
                let said = String::from_utf8(plugin.output().unwrap().stderr).unwrap();
                assert!(said.contains("cannot start kubectl"), "{words:?}: {said}");
                expect_raftctl(&[&[*command], arguments].concat());
                by_plugin += 1;
            }
            other => assert_ne!(other[1], "raft", "{words:?}"),
        }
    }
    assert!(direct >= 3 && by_plugin >= 2, "commands were missed");
}
