//! Bugs that tests plant in the system to prove that the simulator finds them.
//!
//! Binaries contain none of them. Only the simulator's feature `planted-bugs` enables the feature of that name here;
//! without it, [`planted_bug`] is the constant `None`.
//!
//! A bug is planted in a thread, so no type or function of the product carries it. The simulator runs each seed in one thread.

use std::cell::Cell;

macro_rules! bugs {
    ($($variant:ident $name:literal $description:literal,)*) => {
        /// A common implementation mistake that can be planted.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Bug {
            $(#[doc = $description] $variant,)*
        }

        impl Bug {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Its name on the command line.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// The wrong behaviour.
            pub fn description(self) -> &'static str {
                match self { $(Self::$variant => $description,)* }
            }
        }
    };
}

bugs! {
    VoteNotPersisted "vote-not-persisted"
        "a vote is sent before it is on disk",
    TwoVotesInATerm "two-votes-in-a-term"
        "a voter votes for every candidate of a term",
    NotUpToDate "no-up-to-date-check"
        "a voter votes for a candidate whose log is less up to date than its own",
    OlderTermByCount "older-term-by-count"
        "a leader commits an entry of an earlier term because a majority holds it",
    StaleResponseCounted "stale-response-counted"
        "a response to an earlier request counts: of another term, or to a pre-vote",
    AcknowledgedBeforeSync "acknowledged-before-sync"
        "a follower acknowledges entries that are not on its disk yet",
    OwnDiskNotAwaited "own-disk-not-awaited"
        "a leader counts its own log for entries that are not on its disk yet",
    AnsweredAtAppend "answered-at-append"
        "a leader reports an operation as committed as soon as it has appended it",
    CommitBeyondVerified "commit-beyond-verified"
        "a follower commits entries that it has not matched with the leader's log",
    TailCutWithoutConflict "tail-cut-without-conflict"
        "a follower truncates its log after a message's last entry without a conflict",
    ReadWithoutQuorum "read-without-quorum"
        "a leader answers reads without confirming that it still leads",
    ReadByEarlierRound "read-by-earlier-round"
        "a response to a message that was sent before a read confirms the read",
    ReadBeforeCommit "read-before-commit"
        "a leader answers reads before it has committed anything in its term",
    LeaseFromReceipt "lease-from-receipt"
        "a lease is counted from when a response arrives instead of when its round was sent",
    LeaseAfterTimeoutNow "lease-after-timeout-now"
        "a leader that has sent TimeoutNow keeps its lease",
    VoteAfterRestart "vote-after-restart"
        "a voter that restarts votes at once, though it may have just heard a leader",
    ShorterMinimum "shorter-minimum"
        "a voter rejects candidates for its own minimum election timeout, though the leader's is longer",
    DedupeAtApply "dedupe-only-at-apply"
        "a leader appends an operation that its session has already appended",
    SessionsNotRewound "sessions-not-rewound"
        "sessions remember operations that were truncated from the log",
    LostLeadershipDenied "lost-leadership-denied"
        "a leader that steps down reports pending operations as not appended",
    LeaderWithoutQuorum "leader-without-quorum"
        "a leader without a quorum does not step down",
    OldMajorityIgnored "old-majority-ignored"
        "in a joint configuration, a majority of the new voters decides alone",
    ChangeDuringChange "change-during-change"
        "a membership change begins before the previous change is complete",
    ConfigurationNotRewound "configuration-not-rewound"
        "a configuration stays in force when its entry is truncated",
    HashNotCompared "hash-not-compared"
        "a follower appends entries that continue a different log",
    LevelRaisedEarly "level-raised-early"
        "a leader raises the feature level before all members support the new level",
    LevelAtOnce "level-at-once"
        "a member follows its leader's feature level before it has the entry that raises the level",
    LevelNotRewound "level-not-rewound"
        "a feature level stays in force when its entry is truncated",
    ConditionOnCommitted "condition-on-committed" "a leader checks conditions against committed operations only",
    StaleLookup "stale-lookup" "a lookup of subjects counts although the table has evicted later operations meanwhile",
    ForgottenTagIsUnused "forgotten-tag-is-unused"
        "a tag that the leader's table lacks counts as never used",
    OnlyFirstAlternative "only-first-alternative"
        "the leader's table is asked only about the first alternative of a condition's tags",
    TableLacksTagsWithoutSubject "table-lacks-tags-without-subject"
        "the leader's table lacks the tags of operations without a subject",
    FilterSkipsForgotten "filter-skips-forgotten"
        "after one lookup, a condition passes over the operations that the leader has forgotten",
    FilterEndsWithTurn "filter-ends-with-turn"
        "a condition holds if the comparisons of a turn are used up",
    FilterGuessesDropped "filter-guesses-dropped"
        "a condition with tags or prefixes holds although operations after its index were dropped",
    FilterMatchesExpired "filter-matches-expired"
        "a condition fails for a match that has expired since the replicator's cutoffs",
    FilterPassesExpired "filter-passes-expired"
        "a condition with tags or prefixes holds although it reaches back before a cutoff",
    ConditionGuessed "condition-guessed" "a condition holds if the history does not reach back far enough",
    RefusalUnconfirmed "refusal-unconfirmed" "a leader refuses a submission for good without a commit and without confirming that it leads",
    ConditionBeforeDuplicate "condition-before-duplicate" "a leader checks the conditions of a submission that it has already appended",
    KeysNotRewound "keys-not-rewound" "idempotency keys stay in use when their entries are truncated",
    KeysNotInSnapshot "keys-not-in-snapshot" "a snapshot does not include the idempotency keys",
    YoungKeyEvicted "young-key-evicted" "a new idempotency key evicts a key of the last minute",
    TimeGoesBack "time-goes-back" "an operation gets an earlier time than the previous operation",
    OwnClockTrusted "own-clock-trusted" "a leader takes the time of operations from its own clock alone",
    JumpFollowed "jump-followed" "a leader follows every jump of the clocks at once, and its time stands still while they are behind",
    TickWhileBehind "tick-while-behind" "a leader appends ticks for a deadline that an operation in its log has reached already",
    OverdueDeadlineIgnored "overdue-deadline-ignored" "a deadline that the last operation has left behind gets no tick",
    TicksUnlimited "ticks-unlimited" "a leader appends ticks as fast as its state machine applies them",
    HalfSubmissionInSnapshot "half-submission-in-snapshot" "a replicator takes a snapshot inside a submission",
    HistoryGapAccepted "history-gap-accepted" "a member that keeps its history takes a snapshot instead of the operations before it",
    FsyncSkipped "fsync-skipped"
        "a write to the log counts before it is fsynced",
    NoSyncAfterRecovery "no-sync-after-recovery"
        "entries that recovery reads count as persisted, though they may never have been fsynced",
    BadFinalBatchTrusted "bad-final-batch-trusted"
        "recovery accepts a batch that does not match its CRC",
    SuspectTailVotes "suspect-tail-votes"
        "a member whose last batch was corrupt votes as if no entry were missing",
    LogDeletedIdentityKept "log-deleted-identity-kept"
        "a member whose log was deleted starts with an empty log",
    LostDiskSameVoter "lost-disk-same-voter"
        "a node that lost its disk returns with its old member ID",
    RecycledPastTrusted "recycled-past-trusted"
        "recovery accepts old batches of a recycled segment",
    CompactedBeyondSnapshot "compacted-beyond-snapshot"
        "a log compacts entries that no snapshot holds",
    SessionsNotInSnapshot "sessions-not-in-snapshot"
        "a snapshot does not include the sessions",
    SessionsNotTakenOver "sessions-not-taken-over"
        "a member that installs a snapshot keeps its old sessions",
    StalledLeaderStays "stalled-leader-stays"
        "a leader whose disk lags behind those of a quorum does not hand over",
    ExecutedBeyondPersisted "executed-beyond-persisted"
        "a node tells its replicator to execute operations that are not on the node's disk",
    UncommittedOperationsFed "uncommitted-operations-fed"
        "a node feeds its replicator with operations that are not committed",
    AnsweredBeforeCommit "answered-before-commit"
        "a node tells its replicator that a proposal is committed as soon as it is appended",
    ExecutedRecordedEarly "executed-recorded-early"
        "a replicator records operations as executed before they are",
    AppliedIndexIgnored "applied-index-ignored"
        "a replicator ignores the applied index that its state machine reports",
    CopyPlacedLate "copy-placed-late"
        "a snapshot gets the executed index of its end instead of its beginning",
    ExecutedWithoutLeading "executed-without-leading"
        "with `executeOn: leader`, a replicator continues after its node has lost leadership",
    MarkIgnored "mark-ignored"
        "with `executeOn: leader`, a new leader's replicator ignores the progress mark and continues after its own executed index",
    MarkedBeforeExecuted "marked-before-executed"
        "a leader appends a progress mark before its replicator has executed the operations",
    ParkedNotInSnapshot "parked-not-in-snapshot" "a snapshot does not include the copies of parked operations",
    ParkedLostInFailover "parked-lost-in-failover" "a progress mark that does not advance leaves out the changes of the parked set",
    ParkedNotCopied "parked-not-copied" "a follower's replicator follows the progress mark without copying the parked operations",
    ParkedNotSynced "parked-not-synced" "the durable executed index passes a parked operation before its copy is on disk",
    ParkedReplaced "parked-replaced" "with `executeOn: every-node`, another member's snapshot replaces the parked operations",
    SubjectTwiceAtATime "subject-twice-at-a-time" "an operation is delivered while an earlier operation of its subject is being delivered",
    TooManyAttempts "too-many-attempts" "a retry does not wait for one of the `--parallel` attempts to end",
    ExecutedPassesUnfinished "executed-passes-unfinished" "the executed index passes an operation that waits for its retry",
    WindowIgnored "window-ignored" "execution runs any distance ahead of the executed index",
    HalvesSwapped "halves-swapped" "the second half of a rejected batch is delivered first",
    WholeBatchGivenUp "whole-batch-given-up" "the first operation of a rejected batch is given up without halving the batch",
    LineAfterFailureCounts "line-after-failure-counts" "a line counts as executed although an earlier line of its subject has failed",
    RetryAfterIgnored "retry-after-ignored" "an operation is retried before the time that the endpoint has asked for",
    AttemptAfterStop "attempt-after-stop" "other subjects continue after execution has stopped",
    ParkedInOutage "parked-in-outage" "an operation is parked although no other subject succeeds",
    ParkedAfterOutage "parked-after-outage" "an operation is parked for an attempt that began before another subject succeeded",
    ParkedOvertaken "parked-overtaken" "after a takeover, operations are delivered ahead of the parked operations of their subject",
    ParkedMaxIgnored "parked-max-ignored" "operations are parked beyond `--parked-max`",
    DroppedDelivered "dropped-delivered" "after a takeover, a dropped or skipped operation is delivered again",
    NoLookahead "no-lookahead" "a failing subject that fills the window is never parked",
    LookaheadOutOfOrder "lookahead-out-of-order" "the search beyond the window passes over an operation, and later takes the next of its subject",
    SentAfterGivingUp "sent-after-giving-up"
        "a shared message takes an operation whose caller was told that it was not sent",
    ResentAfterGivingUp "resent-after-giving-up"
        "a client repeats an unanswered operation after its caller has given up",
    RepeatedUnderNewSequence "repeated-under-new-sequence"
        "an unanswered operation of a shared message waits for another message, and gets another sequence",
    CheckpointPassesLeased "checkpoint-passes-leased" "a checkpoint has a consumer's position, but not the queues that are leased",
    QueueClosedEarly "queue-closed-early" "a queue is closed when its cached operations are done, although the log has more",
    TokensRepeat "tokens-repeat" "the tokens of a new leader match those of an earlier leader",
    CommandAnsweredEarly "command-answered-early" "a command for a consumer is answered before it is committed",
    GoneSkipped "gone-skipped" "a consumer's position passes operations that were dropped from the log",
    ClosedQueueStaysStored "closed-queue-stays-stored" "a checkpoint does not remove the queues that were closed",
    UpdateReplacesFilter "update-replaces-filter" "the update of a named worker removes entries of the filter at once",
    NewLeaderRemovesEntries "new-leader-removes-entries" "a new leader removes entries of a filter before it has seen the workers",
    FilterOfWorkerIgnored "filter-of-worker-ignored" "a worker gets operations outside the filter that it has declared",
    UpdateEndsLease "update-ends-lease" "a narrower filter ends the running leases of the queues outside it",
    DropEndsLease "drop-ends-lease" "a drop without force ends a running lease",
    EveryExpiryBlamed "every-expiry-blamed" "an expired lease counts towards parking although its queue is no suspect",
    SuspectsShareAWorker "suspects-share-a-worker" "a worker that holds a suspect gets further leases without restriction",
    HungWorkerNotBarred "hung-worker-not-barred" "a worker gets a queue again before it has answered the lease that was ended by force",
    AnsweredPullAbandoned "answered-pull-abandoned" "a pull releases the leases that earlier pulls have brought to its worker",
    LeasesNotInherited "leases-not-inherited" "a new leader does not continue the leases of a planned handover",
    StoredWaitIgnored "stored-wait-ignored" "a new leader ends the stored waits at once",
    PostponementCountsAttempt "postponement-counts-attempt" "a postponement counts as a failed attempt",
    PostponementNotStored "postponement-not-stored" "a new leader does not know that a queue is postponed",
    RetriesTakeNoSlot "retries-take-no-slot" "only first attempts count towards the limit of leases",
    ExtensionNeedsNoSlot "extension-needs-no-slot" "an expired lease is extended although another lease has its slot",
    RateCountsLeases "rate-counts-leases" "a lease with many operations counts as one towards the rate",
    NewLeaderHasTokens "new-leader-has-tokens" "a new leader leases an operation before the rate permits it",
    LimitsNotLoaded "limits-not-loaded" "a new leader does not know the limits of a consumer",
    OpenQueueIgnoresDelay "open-queue-ignores-delay" "a longer delay does not apply to the operations that the position has passed",
    ScheduledCountsAsPending "scheduled-counts-as-pending" "a status counts operations that are not due as pending",
    DeclarationResumes "declaration-resumes" "a declaration ends the pause of its consumer",
    PositionBeforeRows "position-before-rows" "a round of checkpoints stores the position before the rows",
    SettingsAfterRows "settings-after-rows" "a round of checkpoints removes rows before it stores the narrower filter",
    RoundStoresLatestPosition "round-stores-latest-position" "a round of checkpoints ends with a later position than its rows have",
    KeysOfQueueSplit "keys-of-queue-split" "the keys of one queue change in two checkpoints",
    GroupsBeforeQueues "groups-before-queues" "a round of checkpoints stores the positions of groups before the rows of their queues",
    PositionBeforeGroups "position-before-groups" "a round of checkpoints stores the position before the rows of groups",
    MatchOvertakesGroup "match-overtakes-group" "a match goes to its open queue although its group has a backlog",
    RefillTakesFromGroup "refill-takes-from-group" "a refill gives a queue operations that are still in the backlog of its group",
    GroupTakesOutdatedRead "group-takes-outdated-read" "a backlog takes a read that begins after its first unread operation",
    FullGroupSkipsOperations "full-group-skips-operations" "a backlog whose cache is full passes over the rest of a read",
    SurveySkipsUnread "survey-skips-unread" "a survey lets a backlog pass over its unread operations",
    GroupIgnoresNewFilter "group-ignores-new-filter" "a backlog ends at its last operation under the earlier filter",
    RedeliveryIgnoresGroup "redelivery-ignores-group" "a redelivered queue reaches into the backlog of its group",
    RetriesIgnoreGroupLimit "retries-ignore-group-limit" "retries are leased beyond the limit of their group",
    LeftoverRowStays "leftover-row-stays" "a new leader keeps the rows that an unfinished round has left beyond the position",
    ResetKeepsRound "reset-keeps-round" "the running round of checkpoints goes on after a reset",
    CommandAnsweredWithinRound "command-answered-within-round" "a command is answered after the first checkpoint of its round",
    DormantExtentNotStored "dormant-extent-not-stored" "the row of a dormant queue does not learn of its later operations",
    RedeliveryIgnoresLease "redelivery-ignores-lease" "a running lease can finish the operations that have to come again",
    EpochBeginsEarly "epoch-begins-early" "a replicator begins to serve consumers while a checkpoint is uncommitted",
    TableNotRewound "table-not-rewound" "the changes of a truncated checkpoint stay in the table of consumers",
    TableNotInSnapshot "table-not-in-snapshot" "a snapshot lacks the table of consumers",
    OutputsCountedAtCommit "outputs-counted-at-commit" "a leader appends an output although its log has it already, uncommitted",
    OutputsNotRewound "outputs-not-rewound" "outputs still count as appended when their entries are truncated",
    OutputsNotInSnapshot "outputs-not-in-snapshot" "a snapshot lacks the number of outputs",
    OutputsAskedOnce "outputs-asked-once" "a leader does not repeat its request for outputs when its replicator has reconnected",
    CompactedBeforeKept "compacted-before-kept" "a node gives up operations that its replicator does not have",
    KeptBeforeFsync "kept-before-fsync" "a replicator reports operations as kept before it has fsynced them",
    SnapshotBeforeCopy "snapshot-before-copy" "a member installs a snapshot before it has copied the operations that it skips",
    SealedBeforeStored "sealed-before-stored" "a replicator drops its log although the disk had no space for the chunk",
    PromiseForgotten "promise-forgotten" "a replicator with a cap drops history, although its node relies on it",
    WaitsInsteadOfCopying "waits-instead-of-copying" "a replicator that is ahead of its node waits, although the node waits for its copy",
    CopiesFromOwnConfiguration "copies-from-own-configuration" "a member copies history only from the members that its own log lists",
    EmptiedReplicatorRestored "emptied-replicator-restored" "an emptied replicator starts from a snapshot instead of copying history",
    LogReportedAsHistory "log-reported-as-history" "a member reports where its log begins instead of where its history begins",
    NoSpaceLeftForSealing "no-space-left-for-sealing" "a node's log takes the space that its replicator needs to take over operations",
    SilentSourceGivenUp "silent-source-given-up" "a member stops copying history once every other member has failed to answer",
    SharedHistoryDiscarded "shared-history-discarded" "a replicator that is ahead of its recovered node gives up the operations that both share",
    ErasureSealedEarly "erasure-sealed-early" "a replicator seals an $erase before the earlier chunks obey it",
    OpenChunkNotErased "open-chunk-not-erased" "an erasure leaves out the chunk that is being built",
    ErasureForgottenAtStart "erasure-forgotten-at-start" "a replicator forgets its pending erasures when it starts",
    CopyCountsAsErased "copy-counts-as-erased" "a replicator takes a copy from a lagging member for erased",
    ErasedDataCopiedBack "erased-data-copied-back" "a member that has finished an erasure copies from one that does not know it",
    ReplicatorKeepsSegments "replicator-keeps-segments" "a replicator reports an erasure while its old segments exist",
    NodeKeepsSegments "node-keeps-segments" "a node reports an erasure while its old segments exist",
    ExpiredReadUntilRewritten "expired-read-until-rewritten"
        "a read returns an expired operation that a file still has",
    ExpiredThroughOmitted "expired-through-omitted"
        "a read passes over expired operations without saying so",
    ReadIgnoresLaterCutoff "read-ignores-later-cutoff"
        "a read from the beginning goes on after a cutoff has overtaken it",
    ReadBeginsAtHighestCutoff "read-begins-at-highest-cutoff"
        "a read begins after the highest cutoff of its filter, past operations that are kept",
    FullDiskSkipsChunk "full-disk-skips-chunk" "an erasure passes over a chunk whose replacement finds no space",
    CopyWithoutCutoffs "copy-without-cutoffs" "a replicator stores copied holes, and ignores their cutoffs",
    CutoffsForgottenAtStart "cutoffs-forgotten-at-start" "a replicator starts without its cutoffs",
    CutoffsBeyondFork "cutoffs-beyond-fork" "a recovery keeps cutoffs above the last shared operation",
    MergedChunksRemovedEarly "merged-chunks-removed-early" "a replicator removes a chunk before the merged chunk is on disk",
    CutoffPassesOpenQueue "cutoff-passes-open-queue"
        "a cutoff follows the positions of consumers, and ignores their open queues",
    CutoffPassesStoredState "cutoff-passes-stored-state"
        "a cutoff passes operations whose acknowledgements no checkpoint has stored",
    CutoffNotCheckedAgain "cutoff-not-checked-again"
        "a cutoff is proposed although a consumer was reset during the search for it",
    CutoffBeforeCommandCommits "cutoff-before-command-commits"
        "a cutoff relies on a deletion or reset that is not committed",
    StartBelowProposedCutoff "start-below-proposed-cutoff"
        "a consumer may start below a cutoff until that is committed",
    RetiredCutoffDropped "retired-cutoff-dropped"
        "a leader without rules forgets the cutoffs of earlier rules",
    RuleActsWithoutGrace "rule-acts-without-grace"
        "a new or shorter rule acts as soon as it is announced",
    NoGraceAfterStart "no-grace-after-start"
        "a node that has just started moves cutoffs",
    ConsumerKeepsExpired "consumer-keeps-expired"
        "a consumer leases expired operations from its memory",
    RecentSubjectsIgnoreCutoffs "recent-subjects-ignore-cutoffs"
        "the leader's table of recent subjects ignores cutoffs",
    ConditionPassesExpired "condition-passes-expired"
        "a condition holds because the operations that contradict it have expired",
    FiredAfterCancellation "fired-after-cancellation"
        "a leader fires a schedule that was cancelled or replaced after its replicator had read it",
    FiredAfterErasure "fired-after-erasure"
        "a leader fires a schedule that was erased after its replicator had read it",
    FiredBelowTableFloor "fired-below-table-floor"
        "a leader fires a schedule although it has forgotten the subjects that have changed since the read",
    FiredEarly "fired-early"
        "a leader does not compare the due time with the time that it assigns",
    MissedOccurrencesAllFire "missed-occurrences-all-fire"
        "a series that fires late continues after its due time, and not after the present",
    SeriesSetUnconditionally "series-set-unconditionally"
        "a series is set by what the leader has read, although its schedule has changed since",
    EqualSeriesPostponed "equal-series-postponed"
        "a series that is set again in a larger submission gets a new due time",
    WalkNeverGoesBack "walk-never-goes-back"
        "the walk through schedules misses a new setting with a lower key than its position",
    WalkPassesRejected "walk-passes-rejected"
        "the walk through schedules passes those that the node has not appended",
    CursorPassesLogTime "cursor-passes-log-time"
        "the cursor of schedules passes the time of the last operation",
    CursorInEveryMarker "cursor-in-every-marker"
        "each marker has the cursor for the end of its batch",
    PendingScheduleExpires "pending-schedule-expires"
        "the cutoff for the schedules of a prefix passes a pending setting",
    CapTakesSchedule "cap-takes-schedule"
        "a cap drops the setting of a pending schedule",
    OlderHistoryHidden "older-history-hidden"
        "a member's history begins with its node's log, although its replicator has older operations",
    BeginsLaterUnasked "begins-later-unasked"
        "a member gives up history by itself at a level at which only an administrator may",
    LaggingExecutorSkips "lagging-executor-skips"
        "the executor of a member that lags skips the operations that it copies, as that of a new member does",
    NewExecutorRepeatsHistory "new-executor-repeats-history"
        "the executor of a new member executes the whole history that it copies",
    HoleBeforeExecution "hole-before-execution"
        "a replicator makes holes of operations that it has not executed",
    HoleBeforeSnapshot "hole-before-snapshot"
        "a replicator makes holes of operations that no snapshot of its state machine covers",
}

/// Plants a bug: the only form that a bug has in the code of the product.
///
/// It is a statement of its own, so a reader can skip it: without its `plant!` statements, a function is the correct one. A bug either
/// replaces the value of a variable, or does something wrong, always or under a condition:
///
/// ```text
/// let of_this_term = self.log.term_at(reached) == Some(self.term);
/// plant!(OlderTermByCount, let of_this_term = true);
///
/// plant!(VoteNotPersisted, return self.send(candidate, vote));
/// plant!(WaitsInsteadOfCopying if commit > view.last_persisted(), return false);
/// ```
#[macro_export]
macro_rules! plant {
    ($bug:ident, let $name:ident = $wrong:expr) => {
        let $name = if $crate::Bug::$bug.is_planted() {
            $wrong
        } else {
            $name
        };
    };
    ($bug:ident if let $pattern:pat = $value:expr, $wrong:expr) => {
        if $crate::Bug::$bug.is_planted()
            && let $pattern = $value
        {
            $wrong;
        }
    };
    ($bug:ident $(if $condition:expr)?, $wrong:expr) => {
        if $crate::Bug::$bug.is_planted() $(&& $condition)? {
            $wrong;
        }
    };
}

thread_local! {
    static PLANTED_BUG: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// The bug that is planted in this thread.
#[inline]
pub fn planted_bug() -> Option<Bug> {
    if cfg!(feature = "planted-bugs") {
        PLANTED_BUG.get()
    } else {
        None
    }
}

impl Bug {
    /// Whether this bug is planted in this thread.
    #[inline]
    pub fn is_planted(self) -> bool {
        cfg!(feature = "planted-bugs") && planted_bug() == Some(self)
    }
}

/// Calls `run` with `bug` as the only bug of this thread. The previous bug returns afterwards, also after a panic.
pub fn with_bug<T>(bug: Option<Bug>, run: impl FnOnce() -> T) -> T {
    let _previous = PreviousBugGuard(PLANTED_BUG.replace(bug));
    run()
}

/// Calls `run` without this thread's bug, for a checker that relies on code of the product.
pub fn without_bug<T>(run: impl FnOnce() -> T) -> T {
    with_bug(None, run)
}

/// Plants the previous bug of the thread again when it is dropped.
struct PreviousBugGuard(Option<Bug>);

impl Drop for PreviousBugGuard {
    fn drop(&mut self) {
        PLANTED_BUG.set(self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUG: Option<Bug> = Some(Bug::NotUpToDate);

    #[test]
    fn bug_takes_effect_only_with_the_feature() {
        let is_wrong = || {
            plant!(NotUpToDate, return true);
            false
        };
        assert_eq!(with_bug(BUG, is_wrong), cfg!(feature = "planted-bugs"));
        assert!(!with_bug(Some(Bug::VoteNotPersisted), is_wrong));
        assert!(!is_wrong());
    }

    #[test]
    fn bug_is_limited_to_its_call_and_thread() {
        let current = || PLANTED_BUG.get();
        with_bug(BUG, || {
            assert_eq!(std::thread::spawn(current).join().unwrap(), None);
            assert_eq!(without_bug(current), None);
            assert_eq!(current(), BUG);
        });
        let outcome = std::panic::catch_unwind(|| with_bug(BUG, || panic!("an invariant is violated")));
        assert!(outcome.is_err());
        assert_eq!(current(), None);
    }

    #[test]
    fn bug_names_are_unique() {
        let names: std::collections::BTreeSet<_> = Bug::ALL.iter().map(|bug| bug.name()).collect();
        assert_eq!(names.len(), Bug::ALL.len());
    }
}
