//! `kubectl raft` for a `RaftConsumer`. Its commands run in one of its pods, with the identity of that pod, so a team needs no RBAC
//! permission in the namespace of the cluster.

use std::{ffi::OsString, process::ExitCode};

use super::{
    arguments::{CONSUMER_SUBCOMMANDS, KubectlPluginArgs, is_among},
    get_object, logs, status_of,
};
use crate::terminal::failure::CliError;

pub(super) fn call(arguments: &KubectlPluginArgs) -> Result<ExitCode, CliError> {
    let name = &arguments.cluster;
    let object = get_object(arguments, "raftconsumer").map_err(|error| {
        CliError::failed(format!(
            "cannot read RaftConsumer {name}: {error}; see `kubectl get raftconsumer --all-namespaces`"
        ))
    })?;
    let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    let hibernates = conditions.any(|condition| condition["reason"] == "ClusterHibernated");
    // A pod that is stopping still has its log.
    if hibernates && arguments.command != "logs" {
        return Err(CliError::failed(format!(
            "RaftConsumer {name} is stopped, as its RaftCluster hibernates or is waking: remove any spec.hibernate there, and wait until it is Ready"
        )));
    }
    if object["spec"]["replicas"] == 0 {
        return Err(CliError::failed(format!(
            "RaftConsumer {name} is paused, and has no pod: scale it up, or give the name of its RaftCluster and the consumer {namespace}.{name}"
        )));
    }
    if arguments.command == "logs" {
        return logs(arguments);
    }
    let pods = format!("deployment/{name}-consumer");
    let mut command = arguments.kubectl(&["exec", &pods, "--container=deliver", "--", "/raftctl"]);
    status_of(command.args(in_the_pod(&arguments.rest, &format!("{namespace}.{name}"))))
}

/// The arguments of raftctl: those of the user, with the name of the consumer after the subcommand.
pub(super) fn in_the_pod(given: &[OsString], consumer: &str) -> Vec<OsString> {
    let mut all = vec!["consumer".into()];
    all.extend_from_slice(given);
    let subcommand = given
        .iter()
        .enumerate()
        .find(|(_, word)| is_among(word, &CONSUMER_SUBCOMMANDS));
    if let Some((at, _)) = subcommand.filter(|(_, word)| *word != "list") {
        all.insert(at + 2, consumer.into());
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_the_consumer_follows_the_subcommand() {
        for (line, expected) in [
            (
                "consumer raftconsumer/hook show -n billing",
                "consumer show billing.hook",
            ),
            (
                "consumer retry raftconsumer.raftlog.io/hook --subject drop",
                "consumer retry billing.hook --subject drop",
            ),
            (
                "consumer RaftConsumer/hook -o json drop 7",
                "consumer -o json drop billing.hook 7",
            ),
            (
                "consumer raftconsumer/hook drop 7 --force",
                "consumer drop billing.hook 7 --force",
            ),
            (
                "consumer raftconsumer/hook redeliver --subject list --from 7",
                "consumer redeliver billing.hook --subject list --from 7",
            ),
            ("consumer raftconsumers/hook list", "consumer list"),
        ] {
            let parsed = KubectlPluginArgs::parse(line.split(' ').map(OsString::from))
                .unwrap()
                .unwrap();
            assert!(parsed.is_consumer && parsed.cluster == "hook", "{line}");
            let found = in_the_pod(&parsed.rest, "billing.hook").join(std::ffi::OsStr::new(" "));
            assert_eq!(found, expected, "{line}");
        }
    }
}
