//! The progress of a hibernation, as the operator's record stores it.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The longest wait for clients or the archiver to stop, and for executors to catch up.
pub const WAIT_MAX: Duration = Duration::from_secs(90);

/// The phases of a hibernation, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HibernationPhase {
    /// The test client, the web UI and the workers of RaftConsumers stop, while the cluster can still take their acknowledgements.
    StoppingClients,
    /// The archiver and the executors get time for the operations that are committed.
    CatchingUp,
    /// The archiver stops, and stores the last positions of consumers.
    StoppingArchiver,
    /// The members stop, and stay stopped.
    StoppingMembers,
    /// The pods start again.
    Waking,
}

impl HibernationPhase {
    /// The phases in which pods stop.
    pub const STOPPING: [Self; 4] = [
        Self::StoppingClients,
        Self::CatchingUp,
        Self::StoppingArchiver,
        Self::StoppingMembers,
    ];

    /// The reason of the condition Hibernated.
    pub fn reason(self) -> &'static str {
        match self {
            Self::StoppingClients => "StoppingClients",
            Self::CatchingUp => "CatchingUp",
            Self::StoppingArchiver => "StoppingArchiver",
            Self::StoppingMembers => "StoppingMembers",
            Self::Waking => "Waking",
        }
    }

    /// The condition that ends the phase, for people.
    pub fn awaited(self) -> &'static str {
        match self {
            Self::StoppingClients => {
                "waits until the test client, the web UI and the pods of RaftConsumers have stopped"
            }
            Self::CatchingUp => "waits until the committed operations are archived and executed",
            Self::StoppingArchiver => "waits until the archiver has stopped",
            Self::StoppingMembers => "waits until all pods have stopped",
            Self::Waking => {
                "waits until all pods are ready again, for 10 minutes at most, and only then applies a changed spec"
            }
        }
    }
}

/// A hibernation, from its request until the pods run again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HibernationRecord {
    /// The present phase.
    pub phase: HibernationPhase,
    /// When the phase began or last made progress, in seconds since 1970.
    pub since: i64,
    /// The number of pods that the StatefulSet had.
    pub pods: u32,
    /// The operation to catch up with; none until a leader has reported it. It is fixed, so that writers cannot keep the cluster awake.
    pub target_index: Option<u64>,
    /// The last operation that the archiver has reported as stored.
    pub archived_index: Option<u64>,
}

impl HibernationRecord {
    /// The time since the phase began or last made progress.
    pub fn elapsed(&self, now: Timestamp) -> Duration {
        let seconds = now.as_second().saturating_sub(self.since);
        Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
    }

    /// Whether the archiver has confirmed the operation to catch up with.
    pub fn is_archived(&self) -> bool {
        self.target_index
            .is_some_and(|target| self.archived_index.unwrap_or(0) >= target)
    }
}
