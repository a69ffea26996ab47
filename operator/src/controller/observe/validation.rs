//! Checks of a stored RaftCluster. The API server applies the same rules, but an object may be older than they are.

use std::time::Duration;

use anyhow::{Context as _, bail};
use kube::ResourceExt as _;

use crate::crd::RaftCluster;
use crate::crd::access::PREFIX_RULES_ARE_OPEN;
use crate::crd::clients::ArchiveSpec;
use crate::crd::duration::DurationText;
use crate::crd::expiry::{ExpiryRuleSpec, parse_rules};
use crate::crd::replicator::{ExecutingReplicatorsSpec, HistoryRetentionSpec, ReplicatorSpec};
use crate::resources::access::has_open_prefix_rules;

/// The longest interval that the archiver accepts.
const ARCHIVE_INTERVAL_MAX: Duration = Duration::from_hours(366 * 24);

/// Why the operator cannot serve the RaftCluster, and what to change.
pub(super) fn validate(cluster: &RaftCluster) -> anyhow::Result<()> {
    let spec = &cluster.spec;
    if !(1..=9).contains(&spec.replicas) || spec.replicas % 2 == 0 {
        bail!("spec.replicas is {}: give 1, 3, 5, 7 or 9", spec.replicas);
    }
    let parse = |field: &str, text: &DurationText| text.parse().with_context(|| format!("spec.{field}"));
    let min = parse("raft.electionTimeout.min", &spec.raft.election_timeout.min)?;
    let max = parse("raft.electionTimeout.max", &spec.raft.election_timeout.max)?;
    let heartbeat = parse("raft.heartbeatInterval", &spec.raft.heartbeat_interval)?;
    parse("testClient.interval", &spec.test_client.interval)?;
    if let Some(archive) = &spec.archive {
        validate_archive(archive)?;
    }
    if let Some(after) = &spec.storage.replace_lost_after {
        parse("storage.replaceLostAfter", after)?;
    }
    validate_replicator(&spec.replicator)?;
    parse_rules(spec.expire.iter().map(ExpiryRuleSpec::text)).context("spec.expire")?;
    if has_open_prefix_rules(cluster) {
        bail!("spec.{PREFIX_RULES_ARE_OPEN}");
    }
    if heartbeat >= min || min >= max {
        bail!("spec.raft: heartbeatInterval must be below electionTimeout.min, and that below max");
    }
    let name = cluster.name_any();
    if name.len() > 40 {
        bail!(
            "metadata.name has {} characters: choose a name of at most 40",
            name.len()
        );
    }
    Ok(())
}

fn validate_archive(spec: &ArchiveSpec) -> anyhow::Result<()> {
    for (field, text) in [
        ("flushInterval", &spec.flush_interval),
        ("snapshotEvery", &spec.snapshot_every),
    ] {
        let interval = text.parse().with_context(|| format!("spec.archive.{field}"))?;
        if interval > ARCHIVE_INTERVAL_MAX {
            bail!("spec.archive.{field} is {text}: give at most 8784h");
        }
    }
    if spec
        .url
        .split('/')
        .any(|directory| directory == "." || directory == "..")
    {
        bail!("spec.archive.url has a path segment . or ..: remove it");
    }
    Ok(())
}

fn validate_replicator(spec: &ReplicatorSpec) -> anyhow::Result<()> {
    let executor = spec.executor();
    let named = [
        executor.log.is_some(),
        executor.none.is_some(),
        executor.http.is_some(),
        executor.exec.is_some(),
        executor.state_machine.is_some(),
    ];
    if spec.executor.is_some() && named.into_iter().filter(|named| *named).count() != 1 {
        bail!(
            "spec.replicator.executor must name exactly one of log, none, http, exec and stateMachine: name one, and remove any others"
        );
    }
    if executor.state_machine.is_some() && spec.execute_on == ExecutingReplicatorsSpec::Leader {
        bail!("spec.replicator.executeOn: leader cannot be combined with stateMachine: write everyNode");
    }
    let HistoryRetentionSpec {
        operations,
        age,
        bytes,
        ..
    } = &spec.retention;
    if spec.retention.retains_all() && (operations.is_some() || age.is_some() || bytes.is_some()) {
        bail!(
            "spec.replicator.retention.all cannot be combined with a limit: remove operations, age and bytes"
        );
    }
    let http = executor.http.iter().map(|http| (&http.timeout, &http.retry));
    let exec = executor.exec.iter().map(|exec| (&exec.timeout, &exec.retry));
    let attempts = http
        .chain(exec)
        .flat_map(|(timeout, retry)| [timeout, &retry.backoff.min, &retry.backoff.max]);
    for duration in attempts.chain(&spec.retention.age) {
        duration.parse().context("spec.replicator")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::tests::cluster;

    #[test]
    fn invalid_fields_of_an_earlier_schema_are_named() {
        for (spec, part) in [
            ("replicas: 3", ""),
            (
                "expire: [{prefix: '', after: 1d}]",
                "spec.expire: the prefix is empty",
            ),
            ("replicas: 4", "give 1, 3, 5, 7 or 9"),
            ("replicas: 11", "give 1, 3, 5, 7 or 9"),
            ("raft: {heartbeatInterval: soon}", "spec.raft.heartbeatInterval"),
            ("raft: {heartbeatInterval: 2s}", "must be below"),
            (
                "archive: {url: 's3://bbb', snapshotEvery: 9000h}",
                "at most 8784h",
            ),
            ("archive: {url: 's3://bbb/../x'}", "spec.archive.url"),
            ("replicator: {executor: {none: {}}}", ""),
            ("replicator: {executor: {}}", "exactly one"),
            ("replicator: {executor: {log: {}, none: {}}}", "exactly one"),
            (
                "replicator: {executor: {log: {}, http: {url: 'http://a'}}}",
                "exactly one",
            ),
            (
                "replicator: {executor: {stateMachine: {image: a}}, executeOn: leader}",
                "write everyNode",
            ),
            (
                "replicator: {executor: {http: {url: 'http://a', timeout: soon}}}",
                "'soon' is not a duration",
            ),
            ("replicator: {retention: {age: long}}", "'long' is not a duration"),
            ("replicator: {retention: {all: true, age: 1h}}", "with a limit"),
        ] {
            let error = validate(&cluster(spec))
                .err()
                .map_or_default(|error| format!("{error:#}"));
            assert!(
                error.contains(part) && error.is_empty() == part.is_empty(),
                "{spec}: {error}"
            );
        }
    }
}
