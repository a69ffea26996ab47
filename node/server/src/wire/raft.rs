//! Messages between members. [`crate::peers::header`] has already checked the cluster and the members in their headers.

use std::sync::Arc;
use std::time::Duration;

use raftlog_application::clock_corrections::ClockJumpHistory;
use raftlog_application::consensus::{ReplicaAppendEntries, ReplicaMessage, ReplicaMessageBody, WallClock};
use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, OperationIndex, Term};
use raftlog_proto::v1;
use raftlog_raft::message::{
    AppendEntriesResponse, LogConflict, LogPosition, READS_MAX, ReadIndexResponse, ReportedExecutor,
    RequestVote, RunningHashAtEntry, StorageFullStatus, VoteResponse,
};
use raftlog_time::UnixMicros;

use super::entry::{entry_from_wire, entry_to_wire};
use super::packed::{self, CachingEntryEncoder, PackedLogEntries};
use super::{MalformedMessageError, feature_level, header};

/// The fields that all messages have in addition to their bodies.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RaftMessageEnvelope<'a> {
    pub(crate) cluster: ClusterId,
    pub(crate) from: MemberId,
    pub(crate) to: MemberId,
    pub(crate) term: Term,
    pub(crate) level: FeatureLevel,
    pub(crate) wall_clock: Option<&'a WallClock>,
}

impl RaftMessageEnvelope<'_> {
    fn header(self) -> v1::Header {
        v1::Header {
            feature_level: self.level.get().into(),
            wall_clock_micros: self.wall_clock.map_or(0, |clock| clock.own.0),
            trusted_clock_micros: self
                .wall_clock
                .and_then(|clock| clock.trusted)
                .unwrap_or_default()
                .0,
            ..header(self.cluster, self.from, self.to)
        }
    }
}

/// The feature level whose rules the sender follows.
pub(crate) fn level_from_wire(header: Option<&v1::Header>) -> Result<FeatureLevel, MalformedMessageError> {
    match header.map_or(0, |header| header.feature_level) {
        0 => Ok(FeatureLevel::FIRST),
        level => feature_level(level),
    }
}

fn message(
    from: MemberId,
    to: MemberId,
    header: Option<&v1::Header>,
    term: Term,
    body: ReplicaMessageBody,
) -> Result<ReplicaMessage, MalformedMessageError> {
    Ok(ReplicaMessage {
        from,
        to,
        term,
        level: level_from_wire(header)?,
        attachment: wall_clock_from_wire(header),
        body,
    })
}

/// The sender's wall clock, once it has read it.
fn wall_clock_from_wire(header: Option<&v1::Header>) -> Option<WallClock> {
    let known = |micros| (micros > 0).then_some(UnixMicros(micros));
    Some(WallClock {
        own: known(header?.wall_clock_micros)?,
        trusted: known(header?.trusted_clock_micros),
        jumps: None,
    })
}

/// 0 stands for an unknown level.
pub(crate) fn level_to_wire(level: Option<FeatureLevel>) -> u32 {
    level.map_or(0, |level| level.get().into())
}

fn supports_from_wire(min: u32, max: u32) -> Result<FeatureLevelRange, MalformedMessageError> {
    let supports = FeatureLevelRange::new(feature_level(min)?, feature_level(max)?);
    supports.ok_or(MalformedMessageError("feature_level_max"))
}

/// The request for a [`ReplicaMessageBody::RequestVote`].
pub(crate) fn request_vote_to_wire(
    envelope: RaftMessageEnvelope<'_>,
    vote: RequestVote,
) -> v1::RequestVoteRequest {
    v1::RequestVoteRequest {
        header: Some(envelope.header()),
        term: envelope.term.0,
        last_log_index: vote.last.index.0,
        last_log_term: vote.last.term.0,
        pre_vote: vote.pre_vote,
        transfer: vote.transfer,
    }
}

pub(crate) fn request_vote_from_wire(
    from: MemberId,
    to: MemberId,
    request: &v1::RequestVoteRequest,
) -> Result<ReplicaMessage, MalformedMessageError> {
    let last = position(request.last_log_index, request.last_log_term)?;
    let body = RequestVote {
        pre_vote: request.pre_vote,
        transfer: request.transfer,
        last,
    };
    message(
        from,
        to,
        request.header.as_ref(),
        term(request.term)?,
        ReplicaMessageBody::RequestVote(body),
    )
}

/// The response for a [`ReplicaMessageBody::Vote`].
pub(crate) fn vote_to_wire(
    envelope: RaftMessageEnvelope<'_>,
    pre_vote: bool,
    answer: VoteResponse,
) -> v1::RequestVoteResponse {
    v1::RequestVoteResponse {
        header: Some(envelope.header()),
        term: envelope.term.0,
        granted: answer == VoteResponse::Granted,
        pre_vote,
        removed_by: 0,
        granted_if_all: answer == VoteResponse::GrantedIfAll,
    }
}

/// The message in a response.
pub(crate) fn vote_from_wire(
    from: MemberId,
    to: MemberId,
    response: &v1::RequestVoteResponse,
) -> Result<ReplicaMessage, MalformedMessageError> {
    let body = ReplicaMessageBody::Vote {
        pre_vote: response.pre_vote,
        response: match (response.granted, response.granted_if_all) {
            (true, _) => VoteResponse::Granted,
            (false, true) => VoteResponse::GrantedIfAll,
            (false, false) => VoteResponse::Rejected,
        },
    };
    message(from, to, response.header.as_ref(), Term(response.term), body)
}

/// The request for a [`ReplicaMessageBody::TimeoutNow`].
pub(crate) fn timeout_now_to_wire(envelope: RaftMessageEnvelope<'_>) -> v1::TimeoutNowRequest {
    v1::TimeoutNowRequest {
        header: Some(envelope.header()),
        term: envelope.term.0,
    }
}

/// The message in a request.
pub(crate) fn timeout_now_from_wire(
    from: MemberId,
    to: MemberId,
    request: &v1::TimeoutNowRequest,
) -> Result<ReplicaMessage, MalformedMessageError> {
    message(
        from,
        to,
        request.header.as_ref(),
        term(request.term)?,
        ReplicaMessageBody::TimeoutNow,
    )
}

/// The request for a [`ReplicaMessageBody::CompareHash`].
pub(crate) fn compare_hash_to_wire(
    envelope: RaftMessageEnvelope<'_>,
    own: RunningHashAtEntry,
) -> v1::CompareHashRequest {
    v1::CompareHashRequest {
        header: Some(envelope.header()),
        log_index: own.position.index.0,
        log_term: own.position.term.0,
        running_hash: own.running_hash,
    }
}

/// The message in a request. It has no term, because the hash of an entry does not depend on the current term.
pub(crate) fn compare_hash_from_wire(
    from: MemberId,
    to: MemberId,
    request: &v1::CompareHashRequest,
) -> Result<ReplicaMessage, MalformedMessageError> {
    let theirs = RunningHashAtEntry {
        position: position(request.log_index, request.log_term)?,
        running_hash: request.running_hash,
    };
    message(
        from,
        to,
        request.header.as_ref(),
        Term(0),
        ReplicaMessageBody::CompareHash(theirs),
    )
}

/// The response for a [`ReplicaMessageBody::CompareHashResponse`].
pub(crate) fn compared_to_wire(
    envelope: RaftMessageEnvelope<'_>,
    own: RunningHashAtEntry,
) -> v1::CompareHashResponse {
    v1::CompareHashResponse {
        header: Some(envelope.header()),
        log_index: own.position.index.0,
        log_term: own.position.term.0,
        running_hash: own.running_hash,
    }
}

/// The message in a response.
pub(crate) fn compared_from_wire(
    from: MemberId,
    to: MemberId,
    response: &v1::CompareHashResponse,
) -> Result<ReplicaMessage, MalformedMessageError> {
    let theirs = RunningHashAtEntry {
        position: position(response.log_index, response.log_term)?,
        running_hash: response.running_hash,
    };
    message(
        from,
        to,
        response.header.as_ref(),
        Term(0),
        ReplicaMessageBody::CompareHashResponse(theirs),
    )
}

/// The request for a [`ReplicaMessageBody::AppendEntries`].
pub(crate) fn append_entries_to_wire(
    envelope: RaftMessageEnvelope<'_>,
    append: ReplicaAppendEntries,
    packer: &mut CachingEntryEncoder,
) -> v1::AppendEntriesRequest {
    let micros = append.minimum_election_timeout.as_micros();
    let read_responses = append.read_responses.iter().map(|answer| v1::ReadAnswer {
        id: answer.id,
        operation_index: answer.index.unwrap_or(OperationIndex(0)).0,
        refused: answer.index.is_none(),
    });
    let mut request = v1::AppendEntriesRequest {
        header: Some(envelope.header()),
        term: envelope.term.0,
        previous_log_index: append.previous.index.0,
        previous_log_term: append.previous.term.0,
        read_answers: read_responses.collect(),
        traces: raftlog_trace::operations::to_send(&append.entries, |it| (it.term.0, it.operation_index.0)),
        commit_log_index: append.commit.0,
        round: append.round,
        heartbeat: append.heartbeat,
        minimum_election_timeout_micros: u64::try_from(micros).unwrap_or(u64::MAX),
        previous_running_hash: append.previous_hash,
        ..Default::default()
    };
    if let Some(jumps) = envelope.wall_clock.and_then(|clock| clock.jumps.as_ref()) {
        let mut encoded = Vec::new();
        jumps.encode(&mut encoded);
        request.clock_jumps = encoded.into();
    }
    match packer.pack(&append.entries) {
        Some(PackedLogEntries::Operations(packed)) => request.packed_operations = packed,
        Some(PackedLogEntries::Entries(packed)) => request.packed_entries = packed,
        None => {
            let entries = Arc::unwrap_or_clone(append.entries);
            request.entries = entries.into_iter().map(entry_to_wire).collect();
        }
    }
    request
}

/// The message in a request.
pub(crate) fn append_entries_from_wire(
    from: MemberId,
    to: MemberId,
    request: v1::AppendEntriesRequest,
) -> Result<ReplicaMessage, MalformedMessageError> {
    if request.read_answers.len() > READS_MAX {
        return Err(MalformedMessageError("read_answers: too many"));
    }
    let term = term(request.term)?;
    let level = level_from_wire(request.header.as_ref())?;
    let previous = position(request.previous_log_index, request.previous_log_term)?;
    let entries = request.entries.into_iter().map(entry_from_wire);
    let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
    let last = entries.last().map_or(previous.index, |entry| entry.log_index);
    packed::decode(&request.packed_operations, last, &mut entries)?;
    packed::decode_entries(request.packed_entries, &mut entries)?;
    let mut index = previous.index;
    let mut entry_term = previous.term;
    for entry in &entries {
        index = index
            .checked_add(1)
            .ok_or(MalformedMessageError("entries: index"))?;
        if entry.log_index != index {
            return Err(MalformedMessageError("entries: not consecutive"));
        }
        if entry.term < entry_term || entry.term > term {
            return Err(MalformedMessageError("entries: term"));
        }
        entry_term = entry.term;
    }
    let read_responses = request.read_answers.iter().map(|answer| ReadIndexResponse {
        id: answer.id,
        index: (!answer.refused).then_some(OperationIndex(answer.operation_index)),
    });
    let body = ReplicaAppendEntries {
        previous,
        previous_hash: request.previous_running_hash,
        entries: entries.into(),
        commit: LogIndex(request.commit_log_index),
        round: request.round,
        heartbeat: request.heartbeat,
        minimum_election_timeout: Duration::from_micros(request.minimum_election_timeout_micros),
        read_responses: read_responses.collect(),
    };
    let mut attachment = wall_clock_from_wire(request.header.as_ref());
    if let Some(clock) = &mut attachment
        && !request.clock_jumps.is_empty()
    {
        let jumps = ClockJumpHistory::decode(&request.clock_jumps);
        clock.jumps = Some(Arc::new(jumps.ok_or(MalformedMessageError("clock_jumps"))?));
    }
    Ok(ReplicaMessage {
        from,
        to,
        term,
        level,
        body: ReplicaMessageBody::AppendEntries(body),
        attachment,
    })
}

/// The response for a [`ReplicaMessageBody::AppendEntriesResponse`].
pub(crate) fn append_response_to_wire(
    envelope: RaftMessageEnvelope<'_>,
    response: AppendEntriesResponse,
) -> v1::AppendEntriesResponse {
    let conflict = response.conflict.map(|conflict| v1::Conflict {
        previous_log_index: conflict.previous.0,
        hint_log_index: conflict.hint.index.0,
        hint_term: conflict.hint.term.0,
    });
    v1::AppendEntriesResponse {
        header: Some(envelope.header()),
        term: envelope.term.0,
        round: response.round,
        match_log_index: response.match_index.0,
        received_log_index: response.received.0,
        conflict,
        read_requests: response.read_requests,
        disk_full: response.full.disk,
        reserved_bytes: response.reserved_bytes.map_or(0, |bytes| bytes as u64),
        log_full: response.full.log,
        executes_all: response.full.executes_all,
        feature_level_min: response.supports.min().get().into(),
        feature_level_max: response.supports.max().get().into(),
        wants_snapshot_behind: response.wants_snapshot_after.map(u64::from),
        execution_fails: response.execution_fails,
        history_after_log_index: response.history_after.map_or(0, u64::from),
        replicator_feature_level: level_to_wire(response.replicator_level),
        has_executor: response.executor.executes(),
        executor: executor_to_wire(response.executor).into(),
        retain_all: response.history_after.is_some(),
        watched: response.is_watched,
        affordable_pool_size: None,
    }
}

fn executor_to_wire(executor: ReportedExecutor) -> v1::FollowerExecutor {
    match executor {
        ReportedExecutor::Unknown => v1::FollowerExecutor::Unknown,
        ReportedExecutor::None => v1::FollowerExecutor::None,
        ReportedExecutor::Log => v1::FollowerExecutor::Log,
        ReportedExecutor::Other => v1::FollowerExecutor::Other,
    }
}

/// A follower of 0.5.0 states only `has_executor`, which is also false until its replicator has connected.
fn executor_from_wire(response: &v1::AppendEntriesResponse) -> ReportedExecutor {
    match response.executor() {
        v1::FollowerExecutor::Unspecified if response.has_executor => ReportedExecutor::Other,
        v1::FollowerExecutor::Unspecified if response.replicator_feature_level > 0 => ReportedExecutor::None,
        v1::FollowerExecutor::Unspecified | v1::FollowerExecutor::Unknown => ReportedExecutor::Unknown,
        v1::FollowerExecutor::None => ReportedExecutor::None,
        v1::FollowerExecutor::Log => ReportedExecutor::Log,
        v1::FollowerExecutor::Other => ReportedExecutor::Other,
    }
}

pub(crate) fn append_response_from_wire(
    from: MemberId,
    to: MemberId,
    response: v1::AppendEntriesResponse,
) -> Result<ReplicaMessage, MalformedMessageError> {
    if response.read_requests.len() > READS_MAX {
        return Err(MalformedMessageError("read_requests: too many"));
    }
    let conflict = match response.conflict {
        None => None,
        Some(conflict) if conflict.hint_log_index > conflict.previous_log_index => {
            return Err(MalformedMessageError("conflict: hint_log_index"));
        }
        Some(conflict) => Some(LogConflict {
            previous: LogIndex(conflict.previous_log_index),
            hint: position(conflict.hint_log_index, conflict.hint_term)?,
        }),
    };
    let level = level_from_wire(response.header.as_ref())?;
    let executor = executor_from_wire(&response);
    let body = AppendEntriesResponse {
        round: response.round,
        match_index: LogIndex(response.match_log_index),
        received: LogIndex(response.received_log_index),
        conflict,
        read_requests: response.read_requests,
        full: StorageFullStatus {
            disk: response.disk_full,
            log: response.log_full,
            executes_all: response.executes_all,
        },
        reserved_bytes: usize::try_from(response.reserved_bytes)
            .ok()
            .filter(|&bytes| bytes > 0),
        supports: supports_from_wire(response.feature_level_min, response.feature_level_max)?,
        wants_snapshot_after: response.wants_snapshot_behind.map(LogIndex),
        history_after: response
            .retain_all
            .then_some(LogIndex(response.history_after_log_index)),
        execution_fails: response.execution_fails,
        is_watched: response.watched,
        executor,
        replicator_level: match response.replicator_feature_level {
            0 => None,
            level => Some(feature_level(level)?),
        },
    };
    Ok(ReplicaMessage {
        from,
        to,
        term: Term(response.term),
        level,
        body: ReplicaMessageBody::AppendEntriesResponse(body),
        attachment: wall_clock_from_wire(response.header.as_ref()),
    })
}

/// Checks a term: elections and leaders have terms from 1 on.
pub(super) fn term(term: u64) -> Result<Term, MalformedMessageError> {
    if term == 0 {
        Err(MalformedMessageError("term"))
    } else {
        Ok(Term(term))
    }
}

fn position(index: u64, term: u64) -> Result<LogPosition, MalformedMessageError> {
    if index == 0 && term != 0 {
        return Err(MalformedMessageError("log term at index 0"));
    }
    Ok(LogPosition {
        index: LogIndex(index),
        term: Term(term),
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use prost::Message as _;
    use raftlog_application::entry::{LogEntry, Payload, PlainOperation};
    use raftlog_model::attributes::{self, SubmitterIdentity};
    use raftlog_model::member::RaftMember;
    use raftlog_model::submission::{ClientSessionSequence, Submission, SubmissionOperations};
    use raftlog_raft::membership::MembershipConfig;

    use super::*;

    const TERM: u64 = 9;

    const LEVEL: FeatureLevel = FeatureLevel::REHEARSED;
    const CLOCK: Option<WallClock> = Some(WallClock {
        own: UnixMicros(1_800_000_000_000_000),
        trusted: Some(UnixMicros(1_700_000_000_000_000)),
        jumps: None,
    });

    fn envelope() -> RaftMessageEnvelope<'static> {
        let (cluster, from, to) = ids();
        RaftMessageEnvelope {
            cluster,
            from,
            to,
            term: Term(TERM),
            level: LEVEL,
            wall_clock: const { &CLOCK }.as_ref(),
        }
    }

    fn ids() -> (ClusterId, MemberId, MemberId) {
        (
            ClusterId::new(3).unwrap(),
            MemberId::new(1).unwrap(),
            MemberId::new(2).unwrap(),
        )
    }

    fn member() -> impl Strategy<Value = RaftMember> {
        (1_u64.., 1_u32.., any::<bool>()).prop_map(|(id, node, voter)| RaftMember {
            id: MemberId::new(id).unwrap(),
            node,
            peer_address: "p:1".into(),
            client_address: "c:1".into(),
            voter,
        })
    }

    fn payload() -> impl Strategy<Value = Payload> {
        let session = proptest::option::of(("[a-z~]{1,9}", any::<u64>(), any::<u64>())).prop_map(|session| {
            session.map(
                |(client_id, sequence, acknowledged_through)| ClientSessionSequence {
                    client_id: client_id.into(),
                    sequence,
                    acknowledged_through,
                },
            )
        });
        let operation = (proptest::collection::vec(any::<u8>(), 1..64), session);
        let submission =
            (operation.clone(), "[a-z]{0,3}", 1..4_usize).prop_map(|((data, session), text, count)| {
                let envelope = attributes::EncodedSubjectAndHeaders::new(&text, []).unwrap();
                let operations = SubmissionOperations::new(&vec![(envelope, data.into()); count]).unwrap();
                let submitter = SubmitterIdentity::new(text.into()).unwrap();
                Payload::Submission(Submission {
                    session,
                    ..Submission::new(operations, submitter, UnixMicros(7))
                })
            });
        prop_oneof![
            submission,
            Just(Payload::Noop),
            Just(Payload::SessionOpened),
            any::<u64>().prop_map(|executed_through| Payload::ExecutionProgress {
                executed_through: OperationIndex(executed_through)
            }),
            operation.prop_map(|(data, session)| Payload::Operation(PlainOperation {
                data: Bytes::from(data),
                session
            })),
            (any::<u64>(), member()).prop_map(|(version, member)| {
                Payload::Configuration(MembershipConfig::new(LogIndex(version), vec![member]))
            }),
            (1..=u8::MAX).prop_map(|level| Payload::FeatureLevel(FeatureLevel::new(level).unwrap())),
            (1..u64::MAX, any::<u64>(), member()).prop_map(|(parent, version, member)| Payload::Recovered {
                parent: ClusterId::new(parent).unwrap(),
                configuration: MembershipConfig::new(LogIndex(version), vec![member]),
            }),
        ]
    }

    fn append_entries() -> impl Strategy<Value = ReplicaAppendEntries> {
        let entries = proptest::collection::vec((payload(), 3_u64.., any::<u64>()), 0..8);
        let numbers = (
            0_u64..1 << 40,
            1_u64..TERM,
            any::<u64>(),
            any::<u64>(),
            any::<u64>(),
        );
        let responses = proptest::collection::vec((any::<u64>(), proptest::option::of(any::<u64>())), 0..4);
        let rest = (any::<bool>(), proptest::option::of(any::<u64>()));
        (entries, numbers, responses, rest).prop_map(
            |(entries, numbers, responses, (heartbeat, previous_hash))| {
                let (index, term, commit, round, micros) = numbers;
                let previous = LogPosition {
                    index: LogIndex(index),
                    term: if index == 0 { Term(0) } else { Term(term) },
                };
                let entries =
                    entries
                        .into_iter()
                        .zip(index + 1..)
                        .map(|((payload, operation, hash), log_index)| LogEntry {
                            log_index: LogIndex(log_index),
                            term: Term(term),
                            operation_index: OperationIndex(operation),
                            running_hash: hash,
                            payload,
                        });
                ReplicaAppendEntries {
                    previous,
                    previous_hash,
                    entries: entries.collect::<Vec<_>>().into(),
                    commit: LogIndex(commit),
                    round,
                    heartbeat,
                    minimum_election_timeout: Duration::from_micros(micros),
                    read_responses: responses
                        .into_iter()
                        .map(|(id, index)| ReadIndexResponse {
                            id,
                            index: index.map(OperationIndex),
                        })
                        .collect(),
                }
            },
        )
    }

    #[test]
    fn executor_of_a_follower_that_states_only_has_executor_is_derived() {
        for (has_executor, replicator_feature_level, expected) in [
            (true, 0, ReportedExecutor::Other),
            (false, 6, ReportedExecutor::None),
            (false, 0, ReportedExecutor::Unknown),
        ] {
            let response = v1::AppendEntriesResponse {
                replicator_feature_level,
                has_executor,
                ..Default::default()
            };
            assert_eq!(executor_from_wire(&response), expected);
        }
    }

    proptest! {
        #[test]
        fn append_entries_round_trips(append in append_entries()) {
            let (_, from, to) = ids();
            let bytes = append_entries_to_wire(envelope(), append.clone(), &mut CachingEntryEncoder::default()).encode_to_vec();
            let wire = v1::AppendEntriesRequest::decode(bytes.as_slice()).unwrap();
            prop_assert_eq!(
                append_entries_from_wire(from, to, wire),
                Ok(ReplicaMessage { from, to, term: Term(TERM), level: LEVEL, body: ReplicaMessageBody::AppendEntries(append), attachment: CLOCK })
            );
        }

        #[test]
        fn append_entries_carry_the_jumps_of_the_clocks(append in append_entries(), byte in 1..=u8::MAX) {
            let (_, from, to) = ids();
            let jumps = Some(Arc::new(ClockJumpHistory::decode(&[byte; 128]).unwrap()));
            let clock = CLOCK.map(|clock| WallClock { jumps, ..clock });
            let envelope = RaftMessageEnvelope { wall_clock: clock.as_ref(), ..envelope() };
            let mut wire = append_entries_to_wire(envelope, append, &mut CachingEntryEncoder::default());
            prop_assert_eq!(append_entries_from_wire(from, to, wire.clone()).unwrap().attachment, clock);
            wire.clock_jumps.truncate(127);
            prop_assert_eq!(append_entries_from_wire(from, to, wire), Err(MalformedMessageError("clock_jumps")));
        }

        #[test]
        fn changed_requests_never_panic(append in append_entries(), changes in crate::wire::changes::few()) {
            let (_, from, to) = ids();
            let request = append_entries_to_wire(envelope(), append, &mut CachingEntryEncoder::default());
            if let Some(request) = crate::wire::changes::apply(&request, &changes) {
                let _ = append_entries_from_wire(from, to, request);
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let (_, from, to) = ids();
            if let Ok(request) = v1::AppendEntriesRequest::decode(bytes.as_slice()) {
                let _ = append_entries_from_wire(from, to, request);
            }
            if let Ok(response) = v1::AppendEntriesResponse::decode(bytes.as_slice()) {
                let _ = append_response_from_wire(from, to, response);
            }
        }
    }

    #[test]
    fn all_other_messages_round_trip() {
        let (_, from, to) = ids();
        let last = LogPosition {
            index: LogIndex(7),
            term: Term(2),
        };
        let vote = RequestVote {
            pre_vote: true,
            transfer: false,
            last,
        };
        let message = ReplicaMessage {
            from,
            to,
            term: Term(TERM),
            level: LEVEL,
            body: ReplicaMessageBody::RequestVote(vote),
            attachment: CLOCK,
        };
        let wire = request_vote_to_wire(envelope(), vote);
        assert_eq!(request_vote_from_wire(from, to, &wire), Ok(message));
        for answer in [
            VoteResponse::Rejected,
            VoteResponse::Granted,
            VoteResponse::GrantedIfAll,
        ] {
            let wire = vote_to_wire(envelope(), true, answer);
            let body = ReplicaMessageBody::Vote {
                pre_vote: true,
                response: answer,
            };
            let message = ReplicaMessage {
                from,
                to,
                term: Term(TERM),
                level: LEVEL,
                body,
                attachment: CLOCK,
            };
            assert_eq!(vote_from_wire(from, to, &wire), Ok(message));
        }
        let comparison = RunningHashAtEntry {
            position: last,
            running_hash: u64::MAX - 5,
        };
        let message = |body| ReplicaMessage {
            from,
            to,
            term: Term(0),
            level: LEVEL,
            body,
            attachment: CLOCK,
        };
        let wire = compare_hash_to_wire(envelope(), comparison);
        let read = compare_hash_from_wire(from, to, &wire);
        assert_eq!(read, Ok(message(ReplicaMessageBody::CompareHash(comparison))));
        let wire = compared_to_wire(envelope(), comparison);
        let read = compared_from_wire(from, to, &wire);
        assert_eq!(
            read,
            Ok(message(ReplicaMessageBody::CompareHashResponse(comparison)))
        );
        for conflict in [
            None,
            Some(LogConflict {
                previous: LogIndex(9),
                hint: LogPosition {
                    index: LogIndex(4),
                    term: Term(1),
                },
            }),
        ] {
            let response = AppendEntriesResponse {
                round: 3,
                match_index: LogIndex(4),
                received: LogIndex(5),
                conflict,
                read_requests: vec![8],
                full: StorageFullStatus {
                    disk: conflict.is_some(),
                    log: conflict.is_none(),
                    executes_all: conflict.is_none(),
                },
                supports: FeatureLevelRange::REHEARSAL,
                wants_snapshot_after: conflict.map(|conflict| conflict.previous),
                history_after: conflict.map(|conflict| conflict.hint.index),
                execution_fails: conflict.is_some(),
                replicator_level: conflict.map(|_| FeatureLevel::LATEST),
                executor: conflict.map_or(ReportedExecutor::Unknown, |_| ReportedExecutor::Log),
                is_watched: conflict.is_none(),
                reserved_bytes: conflict.map(|_| 2 << 20),
            };
            let wire = append_response_to_wire(envelope(), response.clone());
            let body = ReplicaMessageBody::AppendEntriesResponse(response);
            assert_eq!(
                append_response_from_wire(from, to, wire),
                Ok(ReplicaMessage {
                    from,
                    to,
                    term: Term(TERM),
                    level: LEVEL,
                    body,
                    attachment: CLOCK,
                })
            );
        }
    }

    #[test]
    fn malformed_append_entries_are_refused() {
        let (_, from, to) = ids();
        let entry = |log_index, term| v1::Entry {
            log_index,
            term,
            kind: Some(v1::entry::Kind::Noop(v1::Noop {})),
            ..Default::default()
        };
        let operation = |data: usize, client_id: usize| v1::Entry {
            kind: Some(v1::entry::Kind::Operation(v1::Operation {
                data: vec![1; data].into(),
                client_id: "x".repeat(client_id),
                ..Default::default()
            })),
            ..entry(5, 2)
        };
        let request = |entries| v1::AppendEntriesRequest {
            term: 3,
            previous_log_index: 4,
            previous_log_term: 2,
            entries,
            ..Default::default()
        };
        assert!(
            append_entries_from_wire(from, to, request(vec![entry(5, 2), operation(1 << 20, 256)])).is_err()
        );
        assert!(
            append_entries_from_wire(from, to, request(vec![operation(1 << 20, 256), entry(6, 3)])).is_ok()
        );
        for (request, field) in [
            (request(vec![entry(6, 2)]), "consecutive"),
            (request(vec![entry(5, 2), entry(5, 2)]), "consecutive"),
            (request(vec![entry(0, 2)]), "log_index"),
            (request(vec![entry(5, 1)]), "term"),
            (request(vec![entry(5, 4)]), "term"),
            (
                request(vec![v1::Entry {
                    kind: None,
                    ..entry(5, 2)
                }]),
                "kind",
            ),
            (request(vec![operation(0, 0)]), "operation: length"),
            (request(vec![operation((1 << 20) + 1, 0)]), "operation: length"),
            (request(vec![operation(1, 257)]), "client_id"),
            (
                v1::AppendEntriesRequest {
                    term: 0,
                    ..request(vec![])
                },
                "term",
            ),
            (
                v1::AppendEntriesRequest {
                    previous_log_index: 0,
                    ..request(vec![])
                },
                "index 0",
            ),
            (
                v1::AppendEntriesRequest {
                    previous_log_index: u64::MAX,
                    ..request(vec![entry(u64::MAX, 2)])
                },
                "index",
            ),
        ] {
            let error = append_entries_from_wire(from, to, request)
                .unwrap_err()
                .to_string();
            assert!(error.contains(field), "{error} should name {field}");
        }
        let conflict = v1::Conflict {
            previous_log_index: 3,
            hint_log_index: 4,
            hint_term: 1,
        };
        let response = v1::AppendEntriesResponse {
            conflict: Some(conflict),
            ..Default::default()
        };
        assert!(append_response_from_wire(from, to, response).is_err());
    }

    /// Unknown fields of later versions are ignored.
    #[test]
    fn messages_of_later_versions_are_accepted_and_invalid_levels_are_not() {
        let (_, from, to) = ids();
        let append = ReplicaAppendEntries {
            previous: LogPosition {
                index: LogIndex(7),
                term: Term(2),
            },
            previous_hash: None,
            entries: Vec::new().into(),
            commit: LogIndex(3),
            round: 4,
            heartbeat: true,
            minimum_election_timeout: Duration::from_secs(1),
            read_responses: Vec::new(),
        };
        let mut later =
            append_entries_to_wire(envelope(), append.clone(), &mut CachingEntryEncoder::default())
                .encode_to_vec();
        // Field 500, a number, as a later version may add it.
        later.extend([0xa0, 0x1f, 0x2a]);
        let later = v1::AppendEntriesRequest::decode(later.as_slice()).unwrap();
        let Ok(message) = append_entries_from_wire(from, to, later) else {
            panic!("an unknown field is ignored")
        };
        assert_eq!(
            (message.level, message.body),
            (LEVEL, ReplicaMessageBody::AppendEntries(append))
        );
        for (min, max) in [(0, 0), (0, 1), (2, 1), (1, 256)] {
            let response = v1::AppendEntriesResponse {
                header: Some(header(ids().0, from, to)),
                term: TERM,
                feature_level_min: min,
                feature_level_max: max,
                ..Default::default()
            };
            let error = append_response_from_wire(from, to, response).unwrap_err();
            assert!(
                error.to_string().contains("feature_level"),
                "{min} to {max}: {error}"
            );
        }
        let invalid = v1::Entry {
            log_index: 8,
            term: 2,
            kind: Some(v1::entry::Kind::FeatureLevel(v1::FeatureLevel { level: 0 })),
            ..Default::default()
        };
        assert!(entry_from_wire(invalid).is_err());
    }
}
