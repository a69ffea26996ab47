//! The watches of archivers. An archiver that lacks the cluster's feature level could damage its archive, so it gets no operation. The
//! node learns of the latest calls, and shows them in its status.

use std::net::SocketAddr;
use std::time::Duration;

use raftlog_model::archiver::{ArchiverCall, LatestArchiverCalls};
use raftlog_model::feature::FeatureLevel;
use raftlog_process::clock;
use raftlog_proto::{error, reason};
use raftlog_replicate_log::archivers;
use tokio::sync::watch;
use tonic::{Code, Status};

use crate::runtime::handle::ReplicatorCoreHandle;

/// A running watch counts as another call at this interval.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(4);

/// The state that the watches of archivers share with the stream of the node. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct ArchiverRegistry {
    latest_calls: watch::Sender<LatestArchiverCalls>,
}

/// The open watch of an archiver.
pub(super) struct ArchiverWatch {
    registry: ArchiverRegistry,
    handle: ReplicatorCoreHandle,
    call: ArchiverCall,
}

impl ArchiverRegistry {
    /// The latest calls, which count as a change at first.
    pub(super) fn calls(&self) -> watch::Receiver<LatestArchiverCalls> {
        let mut calls = self.latest_calls.subscribe();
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
        let place = peer.map_or_default(|peer| format!(" at {}", peer.ip()));
        let name = format!(
            "a client{place}, which reads the log of node {}",
            handle.status().node
        );
        let mut watch = ArchiverWatch {
            registry: self.clone(),
            handle: handle.clone(),
            call: archivers::new_call(clock::now(), level, &name),
        };
        // The node also has to learn of a rejected call.
        self.note(&watch.call);
        watch.check()?;
        Ok(watch)
    }

    fn note(&self, call: &ArchiverCall) {
        self.latest_calls
            .send_modify(|calls| calls.note(clock::now(), call.clone()));
    }
}

impl ArchiverWatch {
    /// Fails if the watch may not send the operations that it has read.
    pub(super) fn check(&mut self) -> Result<(), Status> {
        let now = clock::now();
        if self.call.age(now) >= RENEWAL_INTERVAL {
            self.call.noted_at = now;
            self.registry.note(&self.call);
        }
        check_level(&self.call, self.handle.feature_level())
    }
}

/// While the cluster's level is unknown, it may be any that this version supports.
fn check_level(call: &ArchiverCall, level: Option<FeatureLevel>) -> Result<(), Status> {
    match level {
        Some(level) if call.lacks(level) => {
            let message = archivers::rejection_message(call, level);
            Err(error::status(
                Code::FailedPrecondition,
                reason::FEATURE_UNAVAILABLE,
                message,
            ))
        }
        None if call.lacks(FeatureLevel::LATEST) => {
            let message = format!(
                "this replicator does not know the cluster's feature level until its node feeds it, and this archiver supports only \
                 level {}: try another replicator, or run a newer archiver",
                call.level_max
            );
            Err(error::status(Code::Unavailable, reason::NO_LEADER, message))
        }
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use raftlog_time::MonotonicTime;

    use super::*;

    const OUTDATED: FeatureLevel = FeatureLevel::SERVED_MIN;
    const LATEST: FeatureLevel = FeatureLevel::LATEST;

    fn call(level: FeatureLevel) -> ArchiverCall {
        archivers::new_call(MonotonicTime(0), level.get().into(), "an archiver")
    }

    #[test]
    fn archiver_is_served_only_if_it_is_known_to_support_the_level() {
        for (archiver, cluster, expected) in [
            (OUTDATED, Some(OUTDATED), Ok(())),
            (OUTDATED, Some(LATEST), Err(Code::FailedPrecondition)),
            (OUTDATED, None, Err(Code::Unavailable)),
            (LATEST, Some(OUTDATED), Ok(())),
            (LATEST, Some(LATEST), Ok(())),
            (LATEST, None, Ok(())),
        ] {
            let checked = check_level(&call(archiver), cluster).map_err(|status| status.code());
            assert_eq!(checked, expected, "{archiver} at {cluster:?}");
        }
    }
}
