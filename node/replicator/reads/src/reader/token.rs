//! Resume tokens. A token identifies an operation that a watch returned or passed, so that any replicator of the
//! cluster can continue after it, or detect that it cannot. Applications treat tokens as opaque. The HTTP API
//! knows this format, because it also gives a token to the operations of a read.
//!
//! A running hash would let a reader of some subjects test guesses about the others. So the tokens of such a reader have a time instead. An
//! erasure keeps the times, so the cluster that it makes rejects all such tokens of its parent.
//!
//! The token of a watch with a filter ends with a [`OperationFilterFingerprint`]. One without it continues with any filter.

use std::fmt;

use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_model::lineage::is_after_erasure;
use raftlog_proto::v1::LoggedOperation;
use raftlog_replicate_log::expiry::EXPIRE_SUBJECT;
use raftlog_replicate_log::{LogOperation, OperationPosition};
use raftlog_time::UnixMicros;

use crate::committed::LogReadError;
use crate::committed::{CommittedLog, LogClusterLineage};
use crate::subjects::{OperationFilter, OperationFilterFingerprint};

/// Begins a token with a running hash.
const WITH_HASH: &str = "1.";
/// Begins a token with a time.
const WITH_TIME: &str = "2.";
/// The time of an operation that has none, or that was dropped.
const UNKNOWN_TIME: UnixMicros = UnixMicros(0);
/// A cluster, an index and a proof follow the prefix.
const NUMBERS: usize = 3;
/// The hex digits of each of these numbers.
const DIGITS: usize = 16;
/// The length of a token without a filter.
pub(super) const TOKEN_BYTES: usize = WITH_HASH.len() + NUMBERS * DIGITS;

/// A parsed token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParsedResumeToken {
    /// The cluster whose log was read.
    pub cluster: ClusterId,
    /// At least 1.
    pub index: OperationIndex,
    proof: ResumeTokenFingerprint,
    /// The filter with which the log was read, if the token names one.
    pub filter: Option<OperationFilterFingerprint>,
}

/// The value that tells the operation of a token from another operation at the same index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResumeTokenFingerprint {
    RunningHash(u64),
    Time(UnixMicros),
}

/// Whether a reader gets the hashes of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogHashVisibility {
    /// The reader may read all operations.
    Shown,
    /// The reader may read only some operations. It gets no data of `$expire` either, which name the prefixes of all clients.
    Hidden,
}

impl LogHashVisibility {
    pub(super) fn apply(self, operation: &mut LoggedOperation) {
        if self == Self::Hidden {
            operation.running_hash = 0;
            operation.attributes_hash = 0;
            if operation.subject == EXPIRE_SUBJECT {
                operation.data.clear();
            }
        }
    }
}

/// The facts about an operation from which its token is made.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ResumeTokenSource {
    pub(super) index: OperationIndex,
    running_hash: u64,
    time: UnixMicros,
}

impl ResumeTokenSource {
    pub(super) fn of(operation: &LogOperation) -> Self {
        Self {
            index: operation.index,
            running_hash: operation.running_hash,
            time: operation.attributes.as_ref().map_or(UNKNOWN_TIME, |it| it.time),
        }
    }
}

impl fmt::Display for ParsedResumeToken {
    /// Watches need a token for each operation, and `{:016x}` takes several times as long.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (beginning, proof) = match self.proof {
            ResumeTokenFingerprint::RunningHash(hash) => (WITH_HASH, hash),
            ResumeTokenFingerprint::Time(time) => (WITH_TIME, time.0),
        };
        let mut text = [0; TOKEN_BYTES];
        let (version, digits) = text.split_at_mut(WITH_HASH.len());
        version.copy_from_slice(beginning.as_bytes());
        let numbers = [self.cluster.get(), self.index.0, proof].map(u64::to_be_bytes);
        for (pair, byte) in digits
            .as_chunks_mut::<2>()
            .0
            .iter_mut()
            .zip(numbers.as_flattened())
        {
            pair.copy_from_slice(
                &[byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]),
            );
        }
        let filter = self.filter.iter().map(OperationFilterFingerprint::as_bytes);
        let mut parts = std::iter::once(&text[..]).chain(filter);
        parts.try_for_each(|part| f.write_str(str::from_utf8(part).expect("the text is ASCII")))
    }
}

impl ParsedResumeToken {
    /// The token that continues after this operation.
    pub(super) fn after(last: ResumeTokenSource, cluster: ClusterId, hashes: LogHashVisibility) -> Self {
        Self {
            cluster,
            index: last.index,
            proof: match hashes {
                LogHashVisibility::Shown => ResumeTokenFingerprint::RunningHash(last.running_hash),
                LogHashVisibility::Hidden => ResumeTokenFingerprint::Time(last.time),
            },
            filter: None,
        }
    }

    /// The token as a reader without hashes may use it. Its hash is not compared, because the outcome would confirm a guess.
    #[must_use]
    pub fn without_hash(mut self) -> Self {
        if let ResumeTokenFingerprint::RunningHash(_) = self.proof {
            self.proof = ResumeTokenFingerprint::Time(UNKNOWN_TIME);
        }
        self
    }

    /// Parses the text of a client, which may be anything.
    pub fn parse(text: &str) -> Result<Self, LogReadError> {
        Self::parsed(text).ok_or(LogReadError::InvalidToken)
    }

    fn parsed(text: &str) -> Option<Self> {
        let (position, filter) = text.split_at_checked(TOKEN_BYTES)?;
        let (version, numbers) = position.split_at_checked(WITH_HASH.len())?;
        let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        if !numbers.bytes().all(is_digit) {
            return None;
        }
        let number = |at: usize| {
            let digits = numbers.get(at * DIGITS..(at + 1) * DIGITS)?;
            u64::from_str_radix(digits, 16).ok()
        };
        Some(Self {
            cluster: ClusterId::new(number(0)?)?,
            index: OperationIndex(number(1).filter(|index| (1..u64::MAX).contains(index))?),
            proof: match version {
                WITH_HASH => ResumeTokenFingerprint::RunningHash(number(2)?),
                WITH_TIME => ResumeTokenFingerprint::Time(UnixMicros(number(2)?)),
                _ => return None,
            },
            filter: match filter {
                "" => None,
                text => Some(OperationFilterFingerprint::parse(text)?),
            },
        })
    }

    /// Checks that a watch with this filter has had all its matches up to the token.
    pub fn check_filter(&self, filter: Option<&OperationFilter>) -> Result<(), LogReadError> {
        let is_covered = |earlier: OperationFilterFingerprint| filter.is_some_and(|it| earlier.covers(it));
        if self.filter.is_none_or(is_covered) {
            Ok(())
        } else {
            Err(LogReadError::WiderFilter(self.next()))
        }
    }

    /// The token that continues with `next`, if the operation before it is committed here, and not inside a hole.
    pub(super) async fn before(
        next: OperationIndex,
        log: &dyn CommittedLog,
        hashes: LogHashVisibility,
    ) -> Option<Self> {
        let index = OperationIndex(next.0.checked_sub(1).filter(|index| *index > 0)?);
        let cluster = (*log.cluster().borrow())?;
        if index > *log.commit().borrow() {
            return None;
        }
        let last = look_up(log, index).await.ok()?;
        (last.index == index).then(|| Self::after(last, cluster, hashes))
    }

    /// The operation to continue with.
    pub fn next(&self) -> OperationIndex {
        self.index.saturating_add(1)
    }

    /// Whether the token can be checked without waiting.
    pub fn is_checkable(&self, log: &dyn CommittedLog) -> bool {
        log.cluster().borrow().is_some() && self.index <= *log.commit().borrow()
    }

    /// Checks that the token belongs to this cluster.
    pub async fn check_cluster_known(&self, log: &dyn CommittedLog) -> Result<(), LogReadError> {
        let mut clusters = log.cluster();
        clusters
            .wait_for(Option::is_some)
            .await
            .map_err(|_| LogReadError::Stopping)?;
        self.check_cluster(&log.origin())
    }

    /// Checks that this log has the token's operation. Waits until that operation is committed.
    pub async fn check(&self, log: &dyn CommittedLog) -> Result<(), LogReadError> {
        self.check_cluster_known(log).await?;
        log.commit()
            .wait_for(|commit| *commit >= self.index)
            .await
            .map_err(|_| LogReadError::Stopping)?;
        // Meanwhile, the replicator may have joined a cluster that was recovered from its previous cluster.
        self.check_cluster(&log.origin())?;
        self.check_proof(look_up(log, self.index).await?)
    }

    /// A recovered cluster accepts tokens of its parent, up to the last operation that both share.
    fn check_cluster(&self, here: &LogClusterLineage) -> Result<(), LogReadError> {
        let Some(ours) = here.cluster.filter(|ours| *ours != self.cluster) else {
            return Ok(());
        };
        let may_hide_erasure =
            matches!(self.proof, ResumeTokenFingerprint::Time(_)) && is_after_erasure(ours, self.cluster);
        match here.parent.filter(|parent| parent.cluster == self.cluster) {
            Some(parent) if self.index <= parent.operation_index && !may_hide_erasure => Ok(()),
            Some(_) => Err(LogReadError::DivergedHistory(self.index)),
            None if !here.is_known => Err(LogReadError::UnknownOrigin),
            None => Err(LogReadError::WrongCluster {
                theirs: self.cluster,
                ours,
            }),
        }
    }

    fn check_proof(&self, ours: ResumeTokenSource) -> Result<(), LogReadError> {
        let is_same = match self.proof {
            // Inside a hole, the check of the cluster and its lineage has to suffice.
            _ if ours.index > self.index => true,
            ResumeTokenFingerprint::RunningHash(hash) => hash == ours.running_hash,
            // Without a time, the check of the cluster has to suffice.
            ResumeTokenFingerprint::Time(time) => {
                time == ours.time || time == UNKNOWN_TIME || ours.time == UNKNOWN_TIME
            }
        };
        if is_same {
            Ok(())
        } else {
            Err(LogReadError::DivergedHistory(self.index))
        }
    }
}

/// The operation at a committed index, which may be the last dropped operation. For an index inside a hole, it is the end of that hole.
async fn look_up(log: &dyn CommittedLog, index: OperationIndex) -> Result<ResumeTokenSource, LogReadError> {
    let first = match log.look_up(index).await {
        Err(LogReadError::Dropped { first, .. }) => first,
        found => {
            return found?
                .as_ref()
                .map(ResumeTokenSource::of)
                .ok_or(LogReadError::Stopping);
        }
    };
    let mut dropped = log.dropped();
    let is_published = |last: &OperationPosition| last.index.saturating_add(1) >= first;
    let last = *dropped
        .wait_for(is_published)
        .await
        .map_err(|_| LogReadError::Stopping)?;
    if last.index == index {
        return Ok(ResumeTokenSource {
            index,
            running_hash: last.running_hash,
            time: UNKNOWN_TIME,
        });
    }
    Err(LogReadError::Dropped {
        from: index.saturating_add(1),
        first: last.index.saturating_add(1),
    })
}

#[cfg(test)]
mod tests {
    use raftlog_model::lineage::{RecoverySourceCluster, id_after_erasure};
    use raftlog_proto::error::reason_of;
    use raftlog_proto::reason;
    use tonic::{Code, Status};

    use super::*;

    fn token() -> ParsedResumeToken {
        ParsedResumeToken {
            cluster: ClusterId::new(0xc1).unwrap(),
            index: OperationIndex(7),
            proof: ResumeTokenFingerprint::RunningHash(0x00ab_cdef),
            filter: None,
        }
    }

    const TEXT: &str = "1.00000000000000c100000000000000070000000000abcdef";

    #[test]
    fn token_survives_a_round_trip() {
        assert_eq!(token().to_string(), TEXT);
        assert_eq!(ParsedResumeToken::parse(TEXT).unwrap(), token());
        assert_eq!(token().next(), OperationIndex(8));
    }

    #[test]
    fn invalid_tokens_are_refused() {
        let long = "1".repeat(1 << 20);
        let mut others: Vec<String> = (0..TEXT.len()).map(|length| TEXT[..length].to_owned()).collect();
        others.extend([
            long,
            format!("{TEXT}0"),
            format!("{TEXT}70000000000000"),
            format!("{TEXT}1000000000000~"),
            format!("{TEXT}100000000000000"),
            format!(" {TEXT}"),
            format!("{TEXT}\n"),
            TEXT.replacen("1.", "3.", 1),
            TEXT.replacen("1.0", "1.+", 1),
            TEXT.replace("abcdef", "ABCDEF"),
            TEXT.replace("abcdef", "abcdeg"),
            TEXT.replace("abcdef", "abéde"),
            TEXT.replacen("c1", "00", 1),
            TEXT.replacen("00000007", "00000000", 1),
            TEXT.replacen("0000000000000007", "ffffffffffffffff", 1),
        ]);
        for text in others {
            let rejected = Status::from(ParsedResumeToken::parse(&text).unwrap_err());
            assert_eq!(rejected.code(), Code::InvalidArgument);
            assert!(rejected.message().len() < 200, "{rejected:?}");
        }
    }

    #[test]
    fn only_an_erasure_ends_the_tokens_without_a_hash() {
        let parent = RecoverySourceCluster {
            cluster: token().cluster,
            operation_index: token().index,
            running_hash: 1,
        };
        let restored = ClusterId::new(0xc2).unwrap();
        let erased = id_after_erasure(parent.cluster, restored);
        for (token, cluster, is_accepted) in [
            (token().without_hash(), restored, true),
            (token().without_hash(), erased, false),
            (token(), erased, true),
        ] {
            let here = LogClusterLineage {
                cluster: Some(cluster),
                parent: Some(parent),
                is_known: true,
            };
            assert_eq!(
                token.check_cluster(&here).is_ok(),
                is_accepted,
                "{token} {cluster}"
            );
        }
    }

    #[test]
    fn tokens_of_another_log_are_refused() {
        let reason_of = |result: Result<(), LogReadError>| {
            result.map_err(|rejected| reason_of(&rejected.into()).unwrap_or_default())
        };
        let parent = |cluster, index| {
            ClusterId::new(cluster).map(|cluster| RecoverySourceCluster {
                cluster,
                operation_index: index,
                running_hash: 1,
            })
        };
        for (cluster, parent, is_known, expected) in [
            (0xc1, None, true, Ok(())),
            (0xc1, None, false, Ok(())),
            (0xc2, None, true, Err(reason::WRONG_CLUSTER)),
            (0xc2, None, false, Err(reason::NO_LEADER)),
            (
                0xc2,
                parent(0xc3, OperationIndex(9)),
                true,
                Err(reason::WRONG_CLUSTER),
            ),
            (
                0xc2,
                parent(0xc1, OperationIndex(6)),
                true,
                Err(reason::OTHER_PAST),
            ),
            (0xc2, parent(0xc1, OperationIndex(7)), true, Ok(())),
        ] {
            let here = LogClusterLineage {
                cluster: ClusterId::new(cluster),
                parent,
                is_known,
            };
            let found = reason_of(token().check_cluster(&here));
            assert_eq!(found, expected.map_err(str::to_owned), "{here:?}");
        }
        let with_time = ParsedResumeToken::parse(&TEXT.replacen("1.", "2.", 1)).unwrap();
        assert_eq!(with_time.without_hash().to_string()[2..], TEXT[2..]);
        for (token, running_hash, time, is_same) in [
            (token(), 0x00ab_cdef, 1, true),
            (token(), 0, 0x00ab_cdef, false),
            (token().without_hash(), 0, 1, true),
            (with_time, 0, 0x00ab_cdef, true),
            (with_time, 0x00ab_cdef, 1, false),
            (with_time, 0, 0, true),
        ] {
            let ours = ResumeTokenSource {
                index: token.index,
                running_hash,
                time: UnixMicros(time),
            };
            let expected = is_same.then_some(()).ok_or(reason::OTHER_PAST.to_owned());
            assert_eq!(reason_of(token.check_proof(ours)), expected, "{token} {ours:?}");
        }
    }

    #[test]
    fn limited_reader_gets_no_data_of_expiry() {
        for (visibility, subject, bytes) in [
            (LogHashVisibility::Hidden, EXPIRE_SUBJECT, 0),
            (LogHashVisibility::Hidden, "$erase", 2),
            (LogHashVisibility::Shown, EXPIRE_SUBJECT, 2),
        ] {
            let mut operation = LoggedOperation {
                subject: subject.into(),
                data: "{}".into(),
                ..LoggedOperation::default()
            };
            visibility.apply(&mut operation);
            assert_eq!(operation.data.len(), bytes, "{visibility:?} {subject}");
        }
    }
}
