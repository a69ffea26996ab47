//! Keeps a copy of a member's data from running. A copy has the IDs and keys of its original, so the other members cannot tell them
//! apart: it has to stop before it sends them anything. `raft-node recover` gives it new IDs, and then it may run.
//!
//! On Kubernetes, data are a copy if the configuration lists their member in another [`NamespacedRaftClusterName`]. On hosts, members may move, so data are a
//! copy once their member was seen running at its listed address.

use std::fs;

use anyhow::{anyhow, bail};
use raftlog_core::NodeCoreStatus;
use raftlog_model::member::RaftMember;
use raftlog_net::home::NamespacedRaftClusterName;
use raftlog_process::termination;
use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::{
    DataFileName, DiskBackend as _, DiskErrorKind, DiskIoOp, DiskOpOutcome, FileSystemDiskBackend,
};

use crate::config::NodeServerConfig;
use crate::peers::connect::PeerDialer;
use crate::peers::reach;

/// The file in which the kubelet writes the full name of a pod.
const HOSTS: &str = "/etc/hosts";
/// The beginning of that file in a pod.
const KUBELET_HOSTS_HEADER: &str = "# Kubernetes-managed hosts file";

/// Fails if the node must not run. `opened` is its status before it has handled any input.
pub(crate) async fn reject_cloned_data(
    config: &NodeServerConfig,
    opened: &NodeCoreStatus,
    disk: &mut FileSystemDiskBackend,
    dialer: &PeerDialer,
) -> anyhow::Result<()> {
    let listed = opened.configuration.member(opened.member_id);
    if let Some(advertised) = NamespacedRaftClusterName::of_address(&config.client_address) {
        let hosts = fs::read_to_string(HOSTS).unwrap_or_default();
        let actual = actual_home(&advertised, &hosts);
        if let Some(listed) = listed {
            reject_outside_home(&actual, listed, opened, disk)?;
        }
        if actual != advertised {
            bail!(
                "this pod of RaftCluster {actual} is a copy with the address of a pod of {advertised}: let the operator manage \
                 namespace {}, so that it replaces the pod",
                actual.namespace
            );
        }
    }
    match listed.filter(|listed| config.has_moved_from(listed)) {
        Some(listed) => reject_beside_original(config, listed, disk, dialer).await,
        None => Ok(()),
    }
}

/// The home of this pod, according to the file `hosts`. A copied pod still advertises the address of its original, but its kubelet writes
/// the real name into that file.
fn actual_home(advertised: &NamespacedRaftClusterName, hosts: &str) -> NamespacedRaftClusterName {
    let own_entries = hosts.strip_prefix(KUBELET_HOSTS_HEADER).unwrap_or_default();
    // Aliases from the spec of the pod follow after a comment.
    let own_entries = own_entries.split('#').next().unwrap_or_default();
    let home = own_entries.split_whitespace().find_map(|name| {
        let [_, service, namespace, "svc", ..] = name.split('.').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(NamespacedRaftClusterName::new(
            namespace,
            service.strip_suffix("-peers")?,
        ))
    });
    home.unwrap_or_else(|| advertised.clone())
}

fn reject_outside_home(
    here: &NamespacedRaftClusterName,
    listed: &RaftMember,
    opened: &NodeCoreStatus,
    disk: &mut FileSystemDiskBackend,
) -> anyhow::Result<()> {
    let Some(original) =
        NamespacedRaftClusterName::of_address(&listed.client_address).filter(|home| home != here)
    else {
        return Ok(());
    };
    // A recovered member is at home where it first starts. It may crash before the configuration says so.
    let new_home = MemberMarkerFile {
        file: DataFileName::named("home"),
        text: format!("{} {here}\n", listed.id),
    };
    if new_home.is_stored(disk)? {
        return Ok(());
    }
    let recovered = DataDirectoryIdentity::load(disk)?.and_then(|identity| identity.recovered);
    if recovered.is_some_and(|from| opened.last_log_index <= from.after + 1) {
        return new_home.store(disk);
    }
    let error = anyhow!(
        "the data of this pod are a copy of RaftCluster {original}, and would disturb it: to make {here} a cluster of its own, follow \
         docs/operating/copies.md"
    );
    let report = serde_json::json!({NamespacedRaftClusterName::COPY_OF: original.to_string(), "error": error.to_string()});
    termination::report(&report.to_string());
    Err(error)
}

async fn reject_beside_original(
    config: &NodeServerConfig,
    listed: &RaftMember,
    disk: &mut FileSystemDiskBackend,
    dialer: &PeerDialer,
) -> anyhow::Result<()> {
    // Without the marker file, a later start would take over while the original restarts.
    let is_copy = MemberMarkerFile {
        file: DataFileName::named("copy"),
        text: format!("{}\n", listed.id),
    };
    if !is_copy.is_stored(disk)? {
        // This process does not listen yet, so a response comes from another.
        let found = reach::status_at(dialer, &listed.peer_address, config.election_timeout_min).await;
        if !found.is_ok_and(|status| status.member_id == listed.id.get()) {
            return Ok(());
        }
        is_copy.store(disk)?;
    }
    bail!(
        "data directory {directory} is a copy, because another process runs as the same member at {address}, or did at an earlier start: \
         to move node {node}, stop that process and copy its directory into an empty one; to make the copy a cluster of its own, run \
         raft-node recover --data-dir {directory} --as-single-voter",
        directory = config.data_dir.display(),
        address = listed.peer_address,
        node = config.node,
    )
}

/// A small file in the data directory that records a fact, and that earlier versions ignore. Its text contains the member ID, so the marker
/// no longer counts once a recovery has changed that ID.
struct MemberMarkerFile {
    file: DataFileName,
    text: String,
}

impl MemberMarkerFile {
    fn is_stored(&self, disk: &mut FileSystemDiskBackend) -> anyhow::Result<bool> {
        let read = DiskIoOp::Read {
            file: self.file,
            offset: 0,
            length: self.text.len(),
        };
        match disk.execute(&read) {
            Ok(outcome) => Ok(matches!(outcome, DiskOpOutcome::Data(data) if data == self.text)),
            Err(error) if error.kind == DiskErrorKind::Missing => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn store(self, disk: &mut FileSystemDiskBackend) -> anyhow::Result<()> {
        disk.execute(&DiskIoOp::Replace {
            file: self.file,
            data: self.text.into(),
        })?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_kubelets_own_entry_overrules_the_advertised_home() {
        let entry = "10.0.0.7\tdemo-0.demo-peers.drill.svc.cluster.local\tdemo-0\n";
        for (hosts, expected) in [
            (
                format!("{KUBELET_HOSTS_HEADER}.\n127.0.0.1\tlocalhost\n{entry}"),
                "drill/demo",
            ),
            (
                format!("{KUBELET_HOSTS_HEADER}.\n# Entries added by HostAliases.\n{entry}"),
                "shop/demo",
            ),
            (entry.to_owned(), "shop/demo"),
            (String::new(), "shop/demo"),
        ] {
            let actual = actual_home(&NamespacedRaftClusterName::new("shop", "demo"), &hosts);
            assert_eq!(actual.to_string(), expected, "{hosts}");
        }
    }
}
