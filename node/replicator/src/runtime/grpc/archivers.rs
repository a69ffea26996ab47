//! The replicator's part of the [gate](raftlog_application::feature_gate): it notes the watches of archivers for its node, and rejects those
//! of old archivers once the cluster has used a feature of level 6.

use std::net::SocketAddr;
use std::time::Duration;

use raftlog_application::feature_gate::{ArchiverCall, ArchiverVersion};
use raftlog_history::committed::CommittedLog;
use raftlog_process::clock;
use raftlog_proto::{error, reason};
use raftlog_raft::ids::ClusterId;
use raftlog_replicate_log::archivers::{self, OLD_ARCHIVER_REJECTION};
use tokio::sync::watch;
use tonic::{Code, Status};

use crate::runtime::handle::ReplicatorCoreHandle;

/// A running watch counts as another call at this interval.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(4);

/// The state that the watches of archivers share with the stream of the node. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct ArchiverRegistry {
    latest_call: watch::Sender<Option<ArchiverCall>>,
    /// The cluster whose node has said to reject old archivers. That does not hold for a cluster that is restored from it.
    rejecting_cluster: watch::Sender<Option<ClusterId>>,
}

/// The open watch of an archiver.
pub(super) struct ArchiverWatch {
    registry: ArchiverRegistry,
    handle: ReplicatorCoreHandle,
    call: ArchiverCall,
}

impl ArchiverRegistry {
    pub(super) fn reject_old_archivers(&self, cluster: ClusterId) {
        self.rejecting_cluster.send_replace(Some(cluster));
    }

    /// The latest call, which counts as a change at first.
    pub(super) fn calls(&self) -> watch::Receiver<Option<ArchiverCall>> {
        let mut calls = self.latest_call.subscribe();
        calls.mark_changed();
        calls
    }

    /// Admits an archiver that supports this feature level. `peer` is unknown for a call that the node has relayed.
    pub(super) fn admit(
        &self,
        handle: &ReplicatorCoreHandle,
        level: u32,
        peer: Option<SocketAddr>,
    ) -> Result<ArchiverWatch, Status> {
        let place = peer.map(|peer| format!(" at {}", peer.ip())).unwrap_or_default();
        let name = format!(
            "a client{place}, which reads the log of node {}",
            handle.status().node
        );
        let mut watch = ArchiverWatch {
            registry: self.clone(),
            handle: handle.clone(),
            call: archivers::new_call(clock::now(), level, &name),
        };
        // The leader also has to learn of a rejected call, for its status.
        self.latest_call.send_replace(Some(watch.call.clone()));
        watch.check()?;
        Ok(watch)
    }
}

impl ArchiverWatch {
    /// Fails if the watch may not send the operations that it has read.
    pub(super) fn check(&mut self) -> Result<(), Status> {
        if self.call.version == ArchiverVersion::Old && self.has_cluster_used_level_6() {
            return Err(error::status(
                Code::FailedPrecondition,
                reason::FEATURE_UNAVAILABLE,
                OLD_ARCHIVER_REJECTION,
            ));
        }
        let now = clock::now();
        if self.call.age(now) >= RENEWAL_INTERVAL {
            self.call.noted_at = now;
            self.registry.latest_call.send_replace(Some(self.call.clone()));
        }
        Ok(())
    }

    /// Cutoffs show it also after a start without the node, and while history is copied.
    fn has_cluster_used_level_6(&self) -> bool {
        let rejecting = *self.registry.rejecting_cluster.borrow();
        let is_told = rejecting.is_some() && rejecting == *self.handle.cluster().borrow();
        is_told || !CommittedLog::cutoffs(&self.handle).borrow().is_empty()
    }
}
