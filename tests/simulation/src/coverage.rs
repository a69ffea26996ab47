//! Counts how often each fault and each path of the protocol occurs. The simulation does not test those that never do.

use std::fmt::Write as _;

macro_rules! events {
    ($($variant:ident $text:literal,)*) => {
        /// An event to count.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum CoveragePoint {
            $(#[doc = $text] $variant,)*
        }

        impl CoveragePoint {
            /// All events, in the order of the table.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name in the table and in JSON.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }
        }
    };
}

events! {
    MessageDelivered "network: message delivered",
    MessageLost "network: message lost",
    MessageDuplicated "network: message duplicated",
    MessageLate "network: message late, others overtake it",
    MessageCut "network: message into a partition",
    Partitioned "fault: partition in two",
    Isolated "fault: one pod isolated",
    OneWay "fault: one-way partition",
    LinkBroken "fault: stream between two nodes broken",
    NodeKilled "fault: node killed",
    ReplicatorKilled "fault: replicator killed",
    PowerFailed "fault: power failure of a pod",
    AllPowerFailed "fault: power failure of all pods",
    CrashLooped "fault: crash loop begun",
    Suspended "fault: pod suspended",
    ClockJumped "fault: clock jumped",
    ClockDrifted "fault: clock changed its rate",
    WallClockAhead "fault: wall clock a year ahead",
    WallClockBehind "fault: wall clock a year behind",
    DiskStalled "fault: disk stalled",
    DiskFilled "fault: disk filled up",
    WriteFailed "fault: write or fsync failed",
    SectorsDisordered "fault: sectors survive a crash, some before them do not",
    Rotted "fault: bit rot",
    LastBatchRotted "fault: bit rot in the last batch of a log",
    NodeWiped "fault: node's disk wiped",
    ReplicatorWiped "fault: replicator's disk wiped",
    ReplicatorSlowed "fault: executor slow",
    TransferAsked "fault: leadership transfer asked for",
    ChangeAsked "fault: membership change asked for",
    Ambushed "fault: leader ambushed",
    FreshLeaderHit "fault: leader hit soon after its election",
    LogLost "fault: node's log gone, its identity kept",
    Forged "fault: node's log says something else, and adds up",
    Upgraded "fault: pod restarted as the later version",
    RolledBack "fault: pod restarted as the earlier version",
    NodeStarted "node: started",
    NodeStopped "node: stopped itself after a disk error",
    NodeRejected "node: refused a corrupt directory",
    Compared "node: running hash compared on demand",
    MinorityStopped "node: stopped in the minority",
    NodeSuspect "node: came back with a suspect tail",
    NodeRepaired "node: suspect tail repaired by a leader",
    StallNoticed "node: noticed that its disk stalls",
    NodeWaits "node: a lost disk waits as a new member",
    ClusterFormed "node: joined its cluster",
    Elected "election: won",
    ElectedByTransfer "election: won by transfer",
    Campaigned "election: candidate asks for votes",
    PreVoteRejected "election: pre-vote refused",
    VoteRejected "election: vote refused",
    VoteGranted "election: vote granted",
    VoteGrantedIfAll "election: vote granted if all grant it",
    SteppedDown "leader: stepped down",
    SteppedDownByQuorum "leader: stepped down without a quorum",
    SteppedDownByDisk "leader: stepped down with a stalled disk",
    MadeWayForDisk "leader: handed over for want of a good disk",
    MadeWayForExecution "leader: handed over for want of an executor",
    TransferDone "leader: transfer succeeded",
    TransferRejected "leader: transfer refused or given up",
    ChangeDone "members: change made",
    ChangeRejected "members: change refused or given up",
    Joint "members: joint configuration in force",
    ConfigurationRewound "members: configuration rewound",
    LeaderRemoved "members: leader removed itself",
    Invited "members: new member invited",
    ToldOfRemoval "members: removed member told so by a voter",
    MovedAside "members: removed member starts anew",
    LevelFounded "level: raised before the first operation",
    LevelRaised "level: raised after operations",
    LevelRewound "level: rewound with its entry",
    LevelFromSnapshot "level: came with a leader's snapshot",
    LeftBehind "level: member of the earlier version left behind",
    VersionRejected "level: directory refused by the earlier version",
    LogTruncated "log: tail replaced",
    LogShortened "log: tail without fsync lost in a crash",
    Conflicted "log: conflict answered with a hint",
    EntriesReadBack "log: entries read back from disk",
    SegmentBegun "log: another segment begun",
    SegmentRecycled "log: dropped segment used again",
    Compacted "log: compacted",
    LogFull "log: leader told that it is full",
    RejectedNotLeader "client: refused, not the leader",
    RejectedNotAppended "client: refused, not appended",
    RejectedBackpressure "client: refused, too much under way",
    RejectedDiskFull "client: refused, disk full",
    SnapshotOrdered "snapshot: requested from a replicator",
    SnapshotTaken "snapshot: taken",
    Restored "snapshot: restored to a replicator",
    SnapshotPieceSent "snapshot: piece sent to a follower",
    SnapshotPieceAnswered "snapshot: piece answered",
    StartedFromSnapshot "snapshot: a log begun behind a leader's",
    LogKeptForMember "snapshot: log kept for a member that catches up",
    StartedOver "snapshot: a stream started over",
    RejectedLogFull "client: refused, log full",
    RejectedExpired "client: refused, session expired",
    RejectedForgotten "client: refused, sequence forgotten",
    AnswersForgotten "session: answers forgotten for lack of memory",
    LeadershipLost "client: outcome unknown, leadership lost",
    AnswerLost "client: answer lost",
    TimedOut "client: no answer in time",
    SharedAcknowledged "client: operation of a shared message acknowledged",
    GaveUpSent "client: caller gave up a sent operation",
    GaveUpUnsent "client: caller gave up an unsent operation",
    Acknowledged "client: operation acknowledged",
    AcknowledgedAgain "client: duplicate answered with the first index",
    SessionOpened "client: session opened",
    SubmissionAcknowledged "append: submission acknowledged",
    SeveralSubmissions "append: several submissions in a request",
    LargeSubmission "append: more than 16 operations in a submission",
    SequenceRepeated "append: repeat answered by its session",
    SequenceReused "append: refused, sequence reused",
    SubmissionHashed "append: compared with a replicator's submission",
    ConditionHeld "condition: held",
    ConditionFailed "condition: failed",
    ConditionTooOld "condition: history too short",
    ConditionInvalid "condition: index above the end",
    SubjectsEvicted "condition: subjects evicted from the table",
    LookupAnswered "lookup: answered",
    LookupWaits "lookup: waits for a lagging replicator",
    LookupTimedOut "lookup: timed out",
    LookupLost "lookup: never answered",
    LookupOvertaken "lookup: overtaken by an eviction or an election",
    LookupOutdated "lookup: answered after its leader stepped down",
    TagsHeld "tags: condition on tags held",
    PrefixHeld "tags: condition on prefixes held",
    AllHeld "tags: condition on all operations held",
    SettingPassed "tags: held despite a setting with its tags",
    FilterFailed "tags: condition failed",
    RaceLost "tags: failed for a concurrent operation",
    FailedWithoutSubject "tags: failed for an operation without a subject",
    FailedByTombstone "tags: failed for a stub",
    FailedByFiring "tags: failed for a fired operation",
    ErasureByTag "tags: erasure by tags",
    FilterTooOld "tags: history too short",
    FilterExpired "tags: condition below a cutoff",
    TagsUnavailable "tags: refused below their level",
    FilterLookupMatches "tags: lookup finds a match",
    FilterLookupEmpty "tags: lookup finds none",
    FilterLookupPartial "tags: lookup ends early",
    ComparisonsContinued "tags: comparisons need another turn",
    UnrelatedAppended "tags: unrelated operations while a condition waits",
    KeyRepeated "key: repeat answered with the first index",
    KeyReused "key: refused, used for other content",
    KeysFull "key: refused, all keys are young",
    KeyEvicted "key: evicted",
    KeyForgotten "key: appended again after its life",
    ReadByNode "read: linearizable through a node",
    ReadByReplicator "read: linearizable through a replicator",
    ReadByLease "read: answered by a leader under its lease",
    ReadByRound "read: answered by a leader after a round",
    ReadRejected "read: refused",
    ExecutedPart "replicator: executed a part of a submission",
    SnapshotInSubmission "replicator: asked for a snapshot in a submission",
    HistoryDropped "replicator: history dropped",
    HistoryRefilled "replicator: executes the history again from 1",
    HistorySkipped "replicator: executor of a new member begins at the snapshot",
    ChunkWritten "history: chunk written",
    ChunkRemoved "history: chunk removed",
    ChunkDamaged "history: damaged chunk found",
    OnlyCopyInspected "history: only copy read from the disks",
    RaisedWithHistory "history: moved after a forced raise under load",
    HistoryRegained "history: emptied replicator has it again",
    LastFounderDiscarded "history: every founder replaced",
    LossAccepted "history: loss accepted",
    PromiseRevoked "history: promise revoked",
    RecoveredBehindReplicator "history: node recovered behind its replicator",
    CaughtUpWhileCrowded "history: taken over on a full, shared volume",
    HistoryCopied "history: operations copied from another member",
    CopyRejected "history: source of a copy has nothing",
    CopyShort "history: answer to a copy cut short",
    CopyLate "history: answer to a copy late",
    CopyLost "history: answer to a copy lost",
    CopyBeginsLater "history: copy begins after the first operation",
    CopyRefused "history: source of a copy begins later",
    CapAdded "history: cap added",
    CapRemoved "history: cap removed",
    HistoriesDiffer "history: members begin at different indexes",
    OlderThanLog "history: begins before the node's log",
    BeganLater "history: member begins later by itself",
    CutoffMoved "expiry: cutoff moved",
    ProposedWhileFull "expiry: cutoff proposed while a disk is full",
    UnfinishedExpired "expiry: unfinished operation taken by the second age",
    RuleShortened "expiry: rule shortened",
    RuleRetired "expiry: rule removed",
    StartExpired "expiry: start of a consumer rejected",
    ConditionExpired "expiry: condition below a cutoff",
    HoleFetched "expiry: hole read",
    HoleCopied "expiry: hole copied from another member",
    RecoveredWithHoles "expiry: member with holes recovered",
    HolePassedOver "expiry: hole given to an executor",
    StateReplacesHole "expiry: state machine needs a snapshot",
    ExpiredBesideMachine "expiry: hole read beside a state machine",
    ScheduleFired "schedules: fired",
    SeriesFired "schedules: a series fired",
    SeriesMissedOccurrences "schedules: a series fired once for several occurrences",
    SeriesSetAgain "schedules: a series set again in a larger submission",
    SeriesUnchanged "schedules: a series set again alone",
    SeriesUnavailable "schedules: a series refused below its level",
    SeriesErased "schedules: a series ended by an erasure",
    ScheduleCancelled "schedules: cancelled while pending",
    ScheduleReplaced "schedules: replaced while pending",
    ScheduleErased "schedules: erased while pending",
    ScheduleExpired "schedules: finished operations expired",
    SchedulePendingWhileFull "schedules: pending while a disk is full",
    ScheduleCursorAppended "schedules: cursor in an operation of its own",
    ScheduleRecovered "schedules: pending in a recovered member",
    ScheduleHeldFromCap "schedules: pending in a replicator with a cap",
    ReplacedByTick "schedules: a state machine gets a tick for an operation of the server",
    ErasureSent "erasure: sent to a leader",
    IdleErasure "erasure: the last operation of an idle cluster",
    StubFetched "erasure: stub read",
    StubCopied "erasure: stub copied from another member",
    CopyLags "erasure: source of a copy does not know it",
    ChunkReplaced "erasure: chunk replaced",
    ReplacementHeld "erasure: no space to replace a chunk",
    PassHit "erasure: power fails in a pass",
    ErasureDone "erasure: reported as done, both disks searched",
    EmptiedAfterErasure "erasure: replicator emptied afterwards",
    ErrorQuotesErased "erasure: a worker's error quotes the data",
    RecoveredWithStubs "erasure: member recovered with stubs",
    Executed "replicator: operation executed",
    ExecutedAgain "replicator: executed again after a crash",
    ExecutesForAll "replicator: executes for all, as its node leads",
    ExecutionMarked "replicator: what it executed for all is marked",
    WentBack "replicator: goes back to the mark as its node leads again",
    TakenBack "replicator: execution taken back",
    Parked "parking: operation parked",
    ParkedDelivered "parking: parked operation delivered",
    DropConfirmed "parking: drop confirmed",
    ParkedTakenOver "parking: parked operations taken over",
    ParkedInSnapshot "parking: snapshot with parked operations",
    EpochBegun "consumers: epoch begun without open queues",
    EpochWithQueues "consumers: epoch begun with open queues",
    EpochAfterElection "consumers: epoch begun after an election",
    EpochAfterRestart "consumers: epoch begun by a restarted replicator",
    EpochAtNewMember "consumers: epoch begun at a new or replaced member",
    CheckpointsPaused "consumers: no checkpoints, log or disk full",
    CheckpointCommitted "consumers: checkpoint committed",
    CheckpointTruncated "consumers: checkpoint truncated",
    LastCheckpoint "consumers: last checkpoint before a handover",
    TableFromSnapshot "consumers: table came with a leader's snapshot",
    CommandCommitted "consumers: command committed and answered",
    CommandInterrupted "consumers: command with an unknown outcome",
    CommandRejectedFull "consumers: command refused, log or disk full",
    Leased "consumers: first attempt leased",
    LeasedAgain "consumers: leased again after a failure",
    WorkerCrashed "consumers: worker crashed with a lease",
    WorkerHung "consumers: worker hung beyond its lease",
    LateTokenWorked "consumers: token of an expired lease worked",
    TokenLost "consumers: token lost",
    OperationDropped "consumers: operation dropped",
    Scanned "consumers: read after the position",
    QueueRefilled "consumers: read for one queue",
    QueuesRefilled "consumers: read for all queues",
    ReadFromOtherMember "consumers: read from another member",
    OutOfRange "consumers: retention has dropped needed operations",
    PendingChecked "consumers: pending operations compared",
    WorkerKilled "workers: killed by an operation",
    PullOvertaken "workers: pull overtaken by a later one",
    LeaseAbandoned "workers: lease of a lost answer released",
    LeaseEmptied "workers: lease runs on after a drop or an update",
    LeaseForced "workers: lease ended by force",
    AttemptTimedOut "workers: extension refused, attempt timed out",
    SuspectLeased "workers: suspect leased",
    LastAttemptLeased "workers: last attempt of a suspect leased",
    EntriesRemoved "workers: entries removed after ten minutes",
    LeaseInherited "workers: lease continued after a handover",
    WaitInherited "workers: stored wait continued by another leader",
    StoppedCleanly "workers: leases stored before a clean stop",
    LeasedAfterDelay "steering: leased after a delay",
    DelayShortened "steering: delay shortened after ten minutes",
    RoundContinued "pool: round of several checkpoints",
    RoundInterrupted "pool: epoch ended within a round",
    RoundAbandoned "pool: round abandoned by a command",
    DormantQueuesLoaded "pool: epoch begun with dormant queues",
    BacklogsLoaded "groups: epoch begun with backlogs",
    GroupsSurveyed "groups: matches passed by a survey",
    BacklogRefilled "groups: one backlog refilled",
    BacklogsRefilled "groups: all backlogs refilled by one read",
    BacklogGapDropped "groups: operations of a backlog dropped because they are gone",
    TooManyGroups "groups: no room for a further backlog",
    DueCounted "steering: due operations counted in the log",
    ScheduledChecked "steering: scheduled operations compared",
    ConsumerPaused "steering: consumer paused",
    RedeliveryTaken "steering: subject redelivered",
    RedeliveredDuringLease "steering: leased operations redelivered",
    SubjectStateChecked "steering: state of a subject compared",
    SubjectUnread "steering: question about a subject failed",
    LeasedAtRate "limits: operation leased under a rate",
    LeasedAfterPostponement "limits: postponed queue leased again",
    ExtensionWithoutSlot "limits: expired lease found its slot taken",
    Resumed "replicator: resumed",
    Waits "replicator: waits for its node",
    FeedHeldBack "replicator: feed held back",
    MachineKilled "fault: state machine killed",
    MachineWiped "fault: state machine's state lost",
    MachineAttached "state machine: attached",
    Applied "state machine: operation applied",
    Copied "state machine: state copied for a snapshot",
    MachineRestored "state machine: state restored",
    MachineRestoreAborted "state machine: restore broken off",
    Tick "state machine: a tick is appended for its deadline",
    OutputsFetched "state machine: outputs are fetched for the leader",
    MachineQueried "state machine: register read",
    ReplicatorStarted "replicator: started",
    ReplicatorStopped "replicator: stopped itself after a disk error",
    ReplicatorRejected "replicator: refused a corrupt directory",
}

/// The count of each event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SimCoverage {
    counts: Vec<u64>,
}

impl Default for SimCoverage {
    fn default() -> Self {
        Self {
            counts: vec![0; CoveragePoint::ALL.len()],
        }
    }
}

impl SimCoverage {
    /// Counts an event.
    pub fn count(&mut self, seen: CoveragePoint) {
        self.counts[seen as usize] += 1;
    }

    /// The number of occurrences of an event.
    pub fn of(&self, seen: CoveragePoint) -> u64 {
        self.counts[seen as usize]
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.counts.iter_mut().zip(&other.counts) {
            *mine += theirs;
        }
    }

    /// Renders a line for each event.
    pub fn table(&self) -> String {
        let mut table = String::new();
        for &seen in CoveragePoint::ALL {
            let count = self.of(seen);
            let never = if count == 0 { "   never" } else { "" };
            let _ = writeln!(table, "{:<52}{count:>12}{never}", seen.name());
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_marks_events_that_never_occur() {
        let mut one = SimCoverage::default();
        one.count(CoveragePoint::Elected);
        let mut both = one.clone();
        both.add(&one);
        assert_eq!(
            (both.of(CoveragePoint::Elected), both.of(CoveragePoint::Resumed)),
            (2, 0)
        );
        let table = both.table();
        assert!(
            table
                .lines()
                .any(|line| line.starts_with("election: won ") && line.ends_with('2'))
        );
        assert!(
            table
                .lines()
                .any(|line| line.starts_with("replicator: resumed") && line.ends_with("never"))
        );
    }
}
