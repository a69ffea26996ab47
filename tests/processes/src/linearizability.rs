//! Checks everything that clients observed against the final log.
//!
//! The log gives the order of all operations, so no order has to be searched. The check is whether this order explains
//! every response, and whether it agrees with the clock.

use crate::history::{self, AckedOperation, IndeterminateOperation, ObservedReplicatorOperation};
use crate::real_time::{self, LinearizabilityEventInterval, append_position, read_position};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Observations of clients. Times are in microseconds since the start of the run.
#[derive(Debug, Clone, Default)]
pub struct LinearizabilityHistory {
    /// Acknowledged operations.
    pub acknowledged: Vec<AckedOperation>,
    /// Operations without a response. Together with the acknowledged operations, these are all submissions.
    pub indeterminate: Vec<IndeterminateOperation>,
    /// Linearizable reads.
    pub reads: Vec<ObservedRead>,
    /// Statuses of nodes.
    pub statuses: Vec<ObservedNodeStatus>,
}

/// A linearizable read through a replicator, from an index to the end of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedRead {
    /// Node number of the replicator.
    pub replicator: u32,
    /// The first index.
    pub from_index: u64,
    /// The operations in the response.
    pub operations: Vec<ObservedReplicatorOperation>,
    /// When the read began.
    pub began_micros: u64,
    /// When the response was complete.
    pub ended_micros: u64,
}

/// The status of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedNodeStatus {
    /// Node number.
    pub node: u32,
    /// Its identity: a node that lost its disk comes back as another member.
    pub member: u64,
    /// Its term.
    pub term: u64,
    /// Whether the node reports that it leads.
    pub leads: bool,
    /// Operation index.
    pub commit_index: u64,
    /// When the request began.
    pub began_micros: u64,
    /// When the response arrived.
    pub ended_micros: u64,
}

/// A violation of linearizability.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinearizabilityViolation {
    /// The acknowledgements contradict the logs.
    Log(history::LogSafetyViolation),
    /// The log contains an operation that was not submitted.
    NotSubmitted(ObservedReplicatorOperation),
    /// A read differs from the log.
    WrongRead {
        /// The first different index.
        index: u64,
        /// The read.
        read: Box<ObservedRead>,
    },
    /// A node reported a commit index beyond the end of the log.
    CommitBeyondLog(ObservedNodeStatus),
    /// Two members reported that they lead the same term.
    TwoLeaders(Box<[ObservedNodeStatus; 2]>),
    /// The term of a member decreased between two statuses.
    TermWentBack(Box<[ObservedNodeStatus; 2]>),
    /// An event that began after the end of another event is ahead of it in the log.
    OutOfRealTimeOrder {
        /// The event that ended first.
        earlier: Box<LinearizabilityEvent>,
        /// The event that began after that.
        later: Box<LinearizabilityEvent>,
    },
}

/// An event in real-time order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinearizabilityEvent {
    /// An acknowledged operation.
    Acknowledged(AckedOperation),
    /// An operation without a response that is in the log.
    Indeterminate(IndeterminateOperation),
    /// A read.
    Read(ObservedRead),
    /// The commit index in a node's status.
    Status(ObservedNodeStatus),
}

/// A borrowed [`LinearizabilityEvent`].
#[derive(Debug, Clone, Copy)]
enum LinearizabilityEventRef<'a> {
    Acknowledged(&'a AckedOperation),
    Indeterminate(&'a IndeterminateOperation),
    Read(&'a ObservedRead),
    Status(&'a ObservedNodeStatus),
}

impl LinearizabilityEventRef<'_> {
    fn to_observation(self) -> LinearizabilityEvent {
        match self {
            Self::Acknowledged(it) => LinearizabilityEvent::Acknowledged(it.clone()),
            Self::Indeterminate(it) => LinearizabilityEvent::Indeterminate(it.clone()),
            Self::Read(it) => LinearizabilityEvent::Read(it.clone()),
            Self::Status(it) => LinearizabilityEvent::Status(it.clone()),
        }
    }
}

/// Makes the checks of [`history::check`]. Also checks that every operation in the log was submitted, that reads agree with the log, that
/// each term has one leader, that terms never decrease, and that indeterminate operations in the log, reads and reported commit indexes are
/// in real-time order, too.
///
/// # Errors
/// The first violation.
///
/// # Panics
/// Without a log to check.
pub fn check(
    history: &LinearizabilityHistory,
    logs: &BTreeMap<u32, Vec<ObservedReplicatorOperation>>,
) -> Result<(), LinearizabilityViolation> {
    history::check(&history.acknowledged, logs).map_err(LinearizabilityViolation::Log)?;
    let log = logs
        .values()
        .next()
        .expect("a history is checked against at least one replicator");
    check_submitted(history, log)?;
    history.reads.iter().try_for_each(|read| check_read(read, log))?;
    check_statuses(&history.statuses, log)?;
    check_real_time_order(history, log)
}

fn check_submitted(
    history: &LinearizabilityHistory,
    log: &[ObservedReplicatorOperation],
) -> Result<(), LinearizabilityViolation> {
    let acknowledged = history.acknowledged.iter().map(|response| &response.data);
    let unanswered = history.indeterminate.iter().map(|operation| &operation.data);
    let submitted: BTreeSet<&Bytes> = acknowledged.chain(unanswered).collect();
    let invented = log.iter().find(|logged| !submitted.contains(&logged.data));
    invented.map_or(Ok(()), |logged| {
        Err(LinearizabilityViolation::NotSubmitted(logged.clone()))
    })
}

fn check_read(
    read: &ObservedRead,
    log: &[ObservedReplicatorOperation],
) -> Result<(), LinearizabilityViolation> {
    for (index, operation) in (read.from_index..).zip(&read.operations) {
        if logged_at(log, index) != Some(operation) {
            return Err(LinearizabilityViolation::WrongRead {
                index,
                read: Box::new(read.clone()),
            });
        }
    }
    Ok(())
}

fn logged_at(log: &[ObservedReplicatorOperation], index: u64) -> Option<&ObservedReplicatorOperation> {
    let position = usize::try_from(index.checked_sub(1)?).ok()?;
    log.get(position)
}

fn check_statuses(
    views: &[ObservedNodeStatus],
    log: &[ObservedReplicatorOperation],
) -> Result<(), LinearizabilityViolation> {
    let last = log.last().map_or(0, |logged| logged.index);
    if let Some(view) = views.iter().find(|view| view.commit_index > last) {
        return Err(LinearizabilityViolation::CommitBeyondLog(view.clone()));
    }
    let mut leaders: BTreeMap<u64, &ObservedNodeStatus> = BTreeMap::new();
    for view in views.iter().filter(|view| view.leads) {
        let first = *leaders.entry(view.term).or_insert(view);
        if first.member != view.member {
            return Err(LinearizabilityViolation::TwoLeaders(Box::new([
                first.clone(),
                view.clone(),
            ])));
        }
    }
    let members: BTreeSet<u64> = views.iter().map(|view| view.member).collect();
    members
        .into_iter()
        .try_for_each(|member| check_terms(member, views))
}

fn check_terms(member: u64, views: &[ObservedNodeStatus]) -> Result<(), LinearizabilityViolation> {
    let of_member = views.iter().filter(|view| view.member == member);
    let spans: Vec<LinearizabilityEventInterval<&ObservedNodeStatus>> = of_member
        .map(|view| LinearizabilityEventInterval {
            event: view,
            began: Some(view.began_micros),
            ended: Some(view.ended_micros),
            position: view.term,
        })
        .collect();
    real_time::check(&spans).map_err(|(earlier, later)| {
        LinearizabilityViolation::TermWentBack(Box::new([earlier.clone(), later.clone()]))
    })
}

fn check_real_time_order(
    history: &LinearizabilityHistory,
    log: &[ObservedReplicatorOperation],
) -> Result<(), LinearizabilityViolation> {
    let indexes: BTreeMap<&Bytes, u64> = log.iter().map(|logged| (&logged.data, logged.index)).collect();
    let acknowledged = history
        .acknowledged
        .iter()
        .map(|response| LinearizabilityEventInterval {
            event: LinearizabilityEventRef::Acknowledged(response),
            began: Some(response.submitted_micros),
            ended: Some(response.acknowledged_micros),
            position: append_position(response.index),
        });
    let unanswered = history.indeterminate.iter().filter_map(|operation| {
        Some(LinearizabilityEventInterval {
            event: LinearizabilityEventRef::Indeterminate(operation),
            began: Some(operation.submitted_micros),
            ended: None,
            position: append_position(*indexes.get(&operation.data)?),
        })
    });
    let reads = history.reads.iter().map(|read| LinearizabilityEventInterval {
        event: LinearizabilityEventRef::Read(read),
        began: Some(read.began_micros),
        ended: Some(read.ended_micros),
        position: read_position(last_read(read)),
    });
    // A node may lag behind without limit, but operations up to its commit index are committed.
    let views = history.statuses.iter().map(|view| LinearizabilityEventInterval {
        event: LinearizabilityEventRef::Status(view),
        began: None,
        ended: Some(view.ended_micros),
        position: read_position(view.commit_index),
    });
    let spans: Vec<LinearizabilityEventInterval<LinearizabilityEventRef>> =
        acknowledged.chain(unanswered).chain(reads).chain(views).collect();
    real_time::check(&spans).map_err(|(earlier, later)| LinearizabilityViolation::OutOfRealTimeOrder {
        earlier: Box::new(earlier.to_observation()),
        later: Box::new(later.to_observation()),
    })
}

/// The last index in the response to a read.
fn last_read(read: &ObservedRead) -> u64 {
    read.operations
        .last()
        .map_or(read.from_index.saturating_sub(1), |last| last.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(index: u64, data: &'static str) -> ObservedReplicatorOperation {
        ObservedReplicatorOperation {
            index,
            term: 1,
            data: Bytes::from_static(data.as_bytes()),
        }
    }

    fn log() -> Vec<ObservedReplicatorOperation> {
        vec![logged(1, "a"), logged(2, "b"), logged(3, "c")]
    }

    fn acknowledged(data: &'static str, index: u64, times: (u64, u64)) -> AckedOperation {
        AckedOperation {
            client: "c".into(),
            sequence: index,
            data: Bytes::from_static(data.as_bytes()),
            index,
            submitted_micros: times.0,
            acknowledged_micros: times.1,
            result: None,
        }
    }

    fn indeterminate(data: &'static str, submitted_micros: u64) -> IndeterminateOperation {
        IndeterminateOperation {
            data: Bytes::from_static(data.as_bytes()),
            submitted_micros,
        }
    }

    fn read(
        from_index: u64,
        operations: Vec<ObservedReplicatorOperation>,
        times: (u64, u64),
    ) -> ObservedRead {
        ObservedRead {
            replicator: 1,
            from_index,
            operations,
            began_micros: times.0,
            ended_micros: times.1,
        }
    }

    fn status(node: u32, term: u64, leads: bool, commit_index: u64, times: (u64, u64)) -> ObservedNodeStatus {
        ObservedNodeStatus {
            node,
            member: node.into(),
            term,
            leads,
            commit_index,
            began_micros: times.0,
            ended_micros: times.1,
        }
    }

    /// "a" and "c" are acknowledged. "b" and "z" have no response, and "b" is in the log.
    fn good() -> LinearizabilityHistory {
        LinearizabilityHistory {
            acknowledged: vec![acknowledged("a", 1, (0, 10)), acknowledged("c", 3, (20, 30))],
            indeterminate: vec![indeterminate("b", 5), indeterminate("z", 5)],
            reads: vec![],
            statuses: vec![],
        }
    }

    fn violation(change: impl FnOnce(&mut LinearizabilityHistory)) -> LinearizabilityViolation {
        let mut history = good();
        change(&mut history);
        check(&history, &BTreeMap::from([(1, log())])).expect_err("a bad history passed")
    }

    fn passes(change: impl FnOnce(&mut LinearizabilityHistory)) {
        let mut history = good();
        change(&mut history);
        assert_eq!(check(&history, &BTreeMap::from([(1, log())])), Ok(()));
    }

    #[test]
    fn correct_histories_pass() {
        passes(|_| {});
        passes(|history| {
            history.reads = vec![
                // "a" may be read before it is acknowledged.
                read(1, vec![logged(1, "a")], (1, 2)),
                read(1, vec![logged(1, "a"), logged(2, "b")], (12, 14)),
                read(3, vec![], (12, 19)),
                read(3, vec![logged(3, "c")], (31, 32)),
                read(4, vec![], (31, 32)),
            ];
            history.statuses = vec![
                status(1, 1, true, 1, (10, 20)),
                // A replaced leader that does not know its successor yet, and lags behind.
                status(1, 1, true, 0, (40, 50)),
                status(2, 2, true, 3, (40, 50)),
                status(1, 2, false, 3, (45, 55)),
            ];
        });
        assert_eq!(
            check(&LinearizabilityHistory::default(), &BTreeMap::from([(1, vec![])])),
            Ok(())
        );
    }

    #[test]
    fn violations_of_the_log_are_found() {
        let lost = acknowledged("z", 2, (0, 10));
        let found = violation(|history| history.acknowledged.push(lost.clone()));
        assert_eq!(
            found,
            LinearizabilityViolation::Log(history::LogSafetyViolation::Lost(Box::new(lost)))
        );
    }

    #[test]
    fn an_operation_without_a_submission_is_found() {
        let found = violation(|history| history.indeterminate.clear());
        assert_eq!(found, LinearizabilityViolation::NotSubmitted(logged(2, "b")));
    }

    #[test]
    fn reads_that_differ_from_the_log_are_found() {
        let another_term = ObservedReplicatorOperation {
            term: 2,
            ..logged(2, "b")
        };
        for (from, operations, index) in [
            (1, vec![logged(1, "x")], 1),
            (1, vec![logged(1, "a"), logged(3, "c")], 2),
            (1, vec![logged(2, "b")], 1),
            (2, vec![another_term], 2),
            (3, vec![logged(3, "c"), logged(4, "d")], 4),
        ] {
            let bad = read(from, operations, (40, 50));
            let found = violation(|history| history.reads.push(bad.clone()));
            let read = Box::new(bad);
            assert_eq!(found, LinearizabilityViolation::WrongRead { index, read });
        }
    }

    fn out_of_order(earlier: LinearizabilityEvent, later: LinearizabilityEvent) -> LinearizabilityViolation {
        let earlier = Box::new(earlier);
        let later = Box::new(later);
        LinearizabilityViolation::OutOfRealTimeOrder { earlier, later }
    }

    #[test]
    fn a_read_that_misses_an_acknowledged_operation_is_found() {
        for (from, operations) in [
            (1, vec![logged(1, "a"), logged(2, "b")]),
            (3, vec![]),
            (1, vec![]),
        ] {
            let stale = read(from, operations, (31, 40));
            let found = violation(|history| history.reads.push(stale.clone()));
            let acknowledged = LinearizabilityEvent::Acknowledged(acknowledged("c", 3, (20, 30)));
            assert_eq!(
                found,
                out_of_order(acknowledged, LinearizabilityEvent::Read(stale))
            );
        }
    }

    #[test]
    fn a_read_that_returns_less_than_an_earlier_read_is_found() {
        let more = read(2, vec![logged(2, "b")], (11, 12));
        let less = read(1, vec![logged(1, "a")], (13, 14));
        let found = violation(|history| history.reads = vec![less.clone(), more.clone()]);
        assert_eq!(
            found,
            out_of_order(LinearizabilityEvent::Read(more), LinearizabilityEvent::Read(less))
        );
    }

    #[test]
    fn a_read_of_an_operation_that_is_submitted_later_is_found() {
        let early = read(1, log(), (11, 12));
        let found = violation(|history| history.reads.push(early.clone()));
        let later = LinearizabilityEvent::Acknowledged(acknowledged("c", 3, (20, 30)));
        assert_eq!(found, out_of_order(LinearizabilityEvent::Read(early), later));
        // Also without an acknowledgement.
        let early = read(1, vec![logged(1, "a"), logged(2, "b")], (2, 4));
        let found = violation(|history| history.reads.push(early.clone()));
        let later = LinearizabilityEvent::Indeterminate(indeterminate("b", 5));
        assert_eq!(found, out_of_order(LinearizabilityEvent::Read(early), later));
    }

    #[test]
    fn an_unanswered_operation_at_an_earlier_index_is_found() {
        let late = indeterminate("b", 31);
        let found = violation(|history| history.indeterminate = vec![late.clone()]);
        let earlier = LinearizabilityEvent::Acknowledged(acknowledged("c", 3, (20, 30)));
        assert_eq!(
            found,
            out_of_order(earlier, LinearizabilityEvent::Indeterminate(late))
        );
    }

    #[test]
    fn commit_indexes_that_are_too_high_are_found() {
        let beyond = status(1, 1, false, 4, (40, 50));
        let found = violation(|history| history.statuses.push(beyond.clone()));
        assert_eq!(found, LinearizabilityViolation::CommitBeyondLog(beyond));
        // An operation that is submitted later cannot be committed.
        let early = status(1, 1, true, 3, (11, 12));
        let found = violation(|history| history.statuses.push(early.clone()));
        let later = LinearizabilityEvent::Acknowledged(acknowledged("c", 3, (20, 30)));
        assert_eq!(found, out_of_order(LinearizabilityEvent::Status(early), later));
    }

    #[test]
    fn two_leaders_in_a_term_and_decreasing_terms_are_found() {
        let one = status(1, 7, true, 0, (0, 1));
        let other = status(2, 7, true, 0, (90, 91));
        let found = violation(|history| history.statuses = vec![one.clone(), other.clone()]);
        assert_eq!(
            found,
            LinearizabilityViolation::TwoLeaders(Box::new([one, other]))
        );
        let high = status(1, 7, false, 0, (0, 1));
        let low = status(1, 6, false, 0, (2, 3));
        let found = violation(|history| history.statuses = vec![low.clone(), high.clone()]);
        assert_eq!(
            found,
            LinearizabilityViolation::TermWentBack(Box::new([high.clone(), low.clone()]))
        );
        // The node lost its disk, and is a new member without a term.
        let reborn = ObservedNodeStatus { member: 9, ..low };
        passes(|history| history.statuses = vec![reborn, high]);
    }
}
