//! Keeps a founder that has lost its disk from running a second cluster. Its `--peer` flags do not name the members that were added since,
//! so only their calls tell it of them. It [listens for those](crate::joining::formation) before it forms a cluster, and stops if one comes
//! later. A file remembers the call, because the members may be out of reach at the next start.

use raftlog_model::ids::ClusterId;
use raftlog_model::member::RaftMember;
use raftlog_storage::{DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome};
use raftlog_time::MonotonicTime;

use super::{NodeCore, NodeMembershipPhase, NodeOutput, STORE_CALLER};

/// The file with the [ID for which it counts](NodeCore::called_id), and the ID of the caller's cluster.
pub(crate) const CALLER_FILE: DataFileName = DataFileName::named("called-by");
/// Each ID has 16 hex digits and a separator.
const CALLER_FILE_BYTES: usize = 2 * 17;

impl NodeCore {
    /// Acts on the call that an earlier start has recorded. Returns why the node must not run, if so.
    pub fn recall_caller(
        &mut self,
        disk: &mut dyn DiskBackend,
        now: MonotonicTime,
    ) -> Result<Option<String>, DiskError> {
        let read = DiskIoOp::Read {
            file: CALLER_FILE,
            offset: 0,
            length: CALLER_FILE_BYTES,
        };
        let text = match disk.execute(&read) {
            Ok(DiskOpOutcome::Data(data)) => String::from_utf8_lossy(&data).into_owned(),
            Err(error) if error.kind != DiskErrorKind::Missing => return Err(error),
            Ok(_) | Err(_) => return Ok(None),
        };
        let caller = text.strip_prefix(&self.called_id());
        let caller = caller.and_then(|caller| u64::from_str_radix(caller.trim(), 16).ok());
        let Some(caller) = caller.and_then(ClusterId::new) else {
            return Ok(None);
        };
        Ok(match &mut self.state {
            NodeMembershipPhase::Joining(joining) => {
                joining.formation.called(now, caller);
                None
            }
            NodeMembershipPhase::Member(member) => {
                let own = member.cluster();
                Some(self.second_cluster_error(own, caller))
            }
        })
    }

    pub(super) fn called_as_another_member(
        &mut self,
        now: MonotonicTime,
        caller: ClusterId,
        its_founders: &[RaftMember],
    ) {
        if let NodeMembershipPhase::Joining(joining) = &mut self.state {
            let is_first = joining.formation.called(now, caller);
            // With peers, the node may be part of a cluster that is emptied one node after another, to begin anew.
            if is_first && self.config.initial_peers.len() == 1 {
                self.store_caller(caller);
            }
        } else if let Some(own) = self.cluster_id().filter(|own| *own != caller)
            && self.is_founder()
            && self.is_meant(its_founders)
        {
            self.store_caller(caller);
            self.stop(self.second_cluster_error(own, caller));
        }
    }

    /// Whether the cluster began with this member and its flags. One that was bootstrapped or recovered was made on purpose.
    fn is_founder(&self) -> bool {
        let mut founders = self.identity.bootstrap.iter();
        !self.config.initial_peers.is_empty()
            && self.identity.recovered.is_none()
            && founders.any(|founder| founder.id == self.identity.member)
    }

    /// A call may come from an outdated name, or from the last member of a retired cluster. So a cluster of several voters yields only to a
    /// leader, which has a majority, and only if the cluster of that began at this address.
    fn is_meant(&self, its_founders: &[RaftMember]) -> bool {
        let mut addresses = its_founders.iter().map(|founder| &founder.peer_address);
        addresses.any(|address| *address == self.config.peer_address)
            || self
                .raft()
                .is_some_and(|raft| raft.configuration().voters().count() == 1)
    }

    /// The file counts only while the node has this ID: not after it has joined a cluster, or was recovered.
    fn called_id(&self) -> String {
        let cluster = self.cluster_id().map(|cluster| cluster.to_string());
        cluster.unwrap_or_else(|| self.identity.member.to_string())
    }

    fn store_caller(&mut self, caller: ClusterId) {
        let write = DiskIoOp::Replace {
            file: CALLER_FILE,
            data: format!("{} {caller}\n", self.called_id()).into(),
        };
        self.outputs.push(NodeOutput::Disk(STORE_CALLER, write));
    }

    fn second_cluster_error(&self, own: ClusterId, caller: ClusterId) -> String {
        let node = self.config.node;
        format!(
            "cluster {caller} calls this address as one of its members, so Node {node} has lost its data, and has formed a second cluster, \
             {own}: to return to the first, save the events that only the second has with `raftctl watch --stale --replicators ADDRESS`, \
             start node and replicator with empty directories, and run `raftctl member replace {node}`; to keep the second instead, stop the \
             members of the first, and delete the file {CALLER_FILE} in the data directory"
        )
    }
}
