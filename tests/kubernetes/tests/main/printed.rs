//! The commands that messages and samples print.

use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::printed;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::ImagesUnderTest;

use crate::plugin::KubectlPluginShell;

/// Commands of kubectl that change something. The API server only checks them.
const CHANGING: [&str; 6] = ["annotate", "apply", "create", "delete", "label", "uncordon"];
/// Responses to a valid command about something that this cluster does not have, or that it has no reason to do.
const NOT_APPLICABLE: [&str; 6] = [
    "(NotFound)",
    "container state-machine is not valid for pod",
    "[NOT_APPLICABLE]",
    "[NO_SUCH_CONSUMER]",
    "no objects passed to apply",
    "unknown query",
];

pub(crate) fn every_printed_command_runs(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("printed", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &small_spec(1));
    cluster.until_ready(1);
    let shell = KubectlPluginShell::new(&installed);
    let mut failures = Vec::new();
    for words in printed::commands() {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let result = match &words[..] {
            ["raftctl", arguments @ ..] => cluster.raftctl(1, arguments).map(drop),
            ["kubectl", "raft", "history", _, "accept-loss"] => {
                shell.expect(
                    "history demo accept-loss",
                    3,
                    "no member that answers waits for lost history",
                );
                Ok(())
            }
            ["kubectl", "raft", command, _, arguments @ ..] => {
                shell.expect(&format!("{command} demo {}", arguments.join(" ")), 0, "");
                Ok(())
            }
            ["kubectl", verb, arguments @ ..] => {
                let dry_run = CHANGING.contains(verb).then_some("--dry-run=server");
                // A shell would replace the value of a Secret, and the rest of its line with it.
                let end = arguments.iter().position(|word| word.contains("$("));
                let arguments = &arguments[..end.map_or(arguments.len(), |end| end + 1)];
                let all: Vec<&str> = [*verb]
                    .into_iter()
                    .chain(dry_run)
                    .chain(arguments.iter().copied())
                    .collect();
                installed.try_kubectl(&all).map(drop)
            }
            _ => unreachable!("{words:?}"),
        };
        let failure = result.err();
        failures.extend(failure.filter(|why| !NOT_APPLICABLE.iter().any(|response| why.contains(response))));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
