//! The admin scenarios of runs that test history. Independent faults hardly ever produce these sequences.

use crate::fault::SimFault;

/// The sequence of steps that an administrator takes with a cluster that keeps all operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SimRetainAllScenario {
    /// The cluster starts at feature level 4, and is upgraded and raised under load.
    Raise,
    /// Every member is replaced in turn.
    Replace,
    /// Replicators are emptied, as often as the other members allow, and their disks fill up.
    Empty,
    /// The cluster drops operations at first. It then gets `--retain-all`, and its members are replaced.
    BeginLater,
    /// All replicators are emptied at once. The administrator accepts the loss, and then replaces the members.
    AcceptLoss,
    /// One process of each pod gets `--retain-all=false`, and later the other.
    Revoke,
    /// Node and replicator share a volume that is nearly full, and the replicators stop while clients write.
    Crowd,
}

impl SimRetainAllScenario {
    /// All scenarios.
    pub const ALL: &[Self] = &[
        Self::Raise,
        Self::Replace,
        Self::Empty,
        Self::BeginLater,
        Self::AcceptLoss,
        Self::Revoke,
        Self::Crowd,
    ];

    /// Whether the scenario can continue despite this fault.
    pub(crate) fn allows(self, fault: SimFault) -> bool {
        match fault {
            // The administrator chooses the versions and the members.
            SimFault::Upgrade
            | SimFault::Membership
            | SimFault::Forgery
            | SimFault::LogLoss
            | SimFault::FreshLeader => false,
            SimFault::Wipe | SimFault::BitRot => self == Self::Empty,
            SimFault::NodeKill | SimFault::DiskStall => true,
            _ => self != Self::Crowd,
        }
    }
}
