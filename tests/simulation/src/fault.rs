//! The faults that the simulation injects. Loss, duplication and delay of single messages are options of the network instead.

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SimFault {
    /// The power of a pod fails. Each sector that its disks had not fsynced may be lost.
    PowerFailure,
    /// The power of all pods fails at the same time.
    PowerFailureOfAll,
    /// The process of a node is killed. Its operating system still writes cached data.
    NodeKill,
    /// The process of a replicator is killed, and may restart much later.
    ReplicatorKill,
    /// A pod crashes repeatedly, soon after each start.
    CrashLoop,
    /// A partition separates two halves or a single pod, in one or both directions.
    Partition,
    /// A connection between two nodes breaks. Messages in transit are lost.
    LinkBreak,
    /// A pod is suspended while its clock continues.
    Suspension,
    /// A pod's clock jumps ahead.
    ClockJump,
    /// A pod's clock changes its rate.
    ClockDrift,
    /// A wall clock is set, by a second or by a year in either direction. In most runs it is always that of the same pod.
    WallClock,
    /// A disk stalls temporarily.
    DiskStall,
    /// A disk is full temporarily.
    DiskFull,
    /// A write or its fsync fails.
    WriteError,
    /// Bytes on a disk change while its process is stopped. Affects only a minority of the nodes during a run.
    BitRot,
    /// A disk is lost. Affects only a minority of the nodes during a run.
    Wipe,
    /// An executor is slow.
    SlowExecutor,
    /// An operator requests a transfer of leadership.
    Transfer,
    /// A new leader is isolated or loses power, sometimes together with other pods.
    FreshLeader,
    /// An operator changes the members of the cluster.
    Membership,
    /// A node loses its log but keeps its identity. Affects only a minority of the nodes during a run.
    LogLoss,
    /// The log of a node changes, with valid checksums. Affects only a minority of the nodes during a run.
    Forgery,
    /// A node or a replicator restarts with another version. With this fault, the cluster starts with two versions.
    Upgrade,
    /// The leader loses its followers step by step and notices it late.
    StaleLeader,
    /// The process of a state machine is killed.
    MachineKill,
    /// The process of a state machine is killed and loses its state.
    MachineWipe,
}

impl SimFault {
    /// All faults.
    pub const ALL: &[Self] = &[
        Self::PowerFailure,
        Self::PowerFailureOfAll,
        Self::NodeKill,
        Self::ReplicatorKill,
        Self::CrashLoop,
        Self::Partition,
        Self::LinkBreak,
        Self::Suspension,
        Self::ClockJump,
        Self::ClockDrift,
        Self::WallClock,
        Self::DiskStall,
        Self::DiskFull,
        Self::WriteError,
        Self::BitRot,
        Self::Wipe,
        Self::SlowExecutor,
        Self::Transfer,
        Self::FreshLeader,
        Self::Membership,
        Self::LogLoss,
        Self::Forgery,
        Self::Upgrade,
        Self::StaleLeader,
        Self::MachineKill,
        Self::MachineWipe,
    ];

    /// The name in options.
    pub fn name(self) -> &'static str {
        match self {
            Self::PowerFailure => "power",
            Self::PowerFailureOfAll => "power-of-all",
            Self::NodeKill => "node-kill",
            Self::ReplicatorKill => "replicator-kill",
            Self::CrashLoop => "crash-loop",
            Self::Partition => "partition",
            Self::LinkBreak => "link-break",
            Self::Suspension => "suspension",
            Self::ClockJump => "clock-jump",
            Self::ClockDrift => "clock-drift",
            Self::WallClock => "wall-clock",
            Self::DiskStall => "disk-stall",
            Self::DiskFull => "disk-full",
            Self::WriteError => "write-error",
            Self::BitRot => "rot",
            Self::Wipe => "wipe",
            Self::SlowExecutor => "slow-executor",
            Self::Transfer => "transfer",
            Self::FreshLeader => "fresh-leader",
            Self::Membership => "membership",
            Self::LogLoss => "log-loss",
            Self::Forgery => "forgery",
            Self::Upgrade => "upgrade",
            Self::StaleLeader => "ambush",
            Self::MachineKill => "machine-kill",
            Self::MachineWipe => "machine-wipe",
        }
    }

    /// Factor for the mean time between occurrences. Frequent faults of these kinds would leave no time for anything else.
    pub(crate) fn rarity(self) -> u32 {
        match self {
            Self::PowerFailureOfAll | Self::CrashLoop | Self::Wipe | Self::LogLoss | Self::DiskFull => 4,
            _ => 1,
        }
    }
}
