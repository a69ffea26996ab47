//! The admin scenarios of runs that test history. Independent faults hardly ever produce these sequences.

use crate::fault::SimFault;

/// The sequence of steps that an administrator takes to keep, move or give up history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SimAdminScenario {
    /// The cluster starts at feature level 4, and is upgraded and raised under load.
    Raise,
    /// Every member is replaced in turn.
    Replace,
    /// Replicators are emptied, as often as the other members allow, and their disks fill up.
    Empty,
    /// The replicators have caps at first. They then lose them together, and the members are replaced.
    BeginLater,
    /// All replicators are emptied at once. The administrator accepts the loss, and then replaces the members.
    AcceptLoss,
    /// The processes have `--retain-all` at first. One of each pod gets `--retain-all=false`, and later the other.
    Revoke,
    /// Node and replicator share a volume that is nearly full, and the replicators stop while clients write.
    Crowd,
    /// The cluster stays at level 6, and its members have dropped different operations. Pods are upgraded, which ends their caps, and go back.
    /// Replicators are emptied and members replaced meanwhile. No member may need the administrator's help.
    StopDropping,
    /// Caps come and go at the latest level, at which no member gives up history by itself. A member that stays behind gets a cap in the end.
    ChangeCaps,
}

impl SimAdminScenario {
    /// All scenarios.
    pub const ALL: &[Self] = &[
        Self::Raise,
        Self::Replace,
        Self::Empty,
        Self::BeginLater,
        Self::AcceptLoss,
        Self::Revoke,
        Self::Crowd,
        Self::StopDropping,
        Self::ChangeCaps,
    ];

    /// Whether some replicators have a cap while others have none.
    pub(crate) fn changes_caps(self) -> bool {
        matches!(self, Self::StopDropping | Self::ChangeCaps)
    }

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
