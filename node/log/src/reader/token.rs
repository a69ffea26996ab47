//! Resume tokens. A token identifies an operation that a watch returned or passed, so that any replicator of the
//! cluster can continue after it, or detect that it cannot. Applications treat tokens as opaque. The SDKs and the HTTP API
//! know this format, because earlier versions send a token only for each message.

use std::fmt;

use raftlog_raft::ids::{ClusterId, OperationIndex};
use replicate_log::OperationPosition;

use crate::committed::ReadError;
use crate::committed::{CommittedLog, Origin};

/// The version of the format.
const VERSION: &str = "1.";
/// Hex digits of each of the three numbers that follow.
const DIGITS: usize = 16;

/// A parsed token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Token {
    /// The cluster whose log was read.
    pub cluster: ClusterId,
    /// At least 1.
    pub index: OperationIndex,
    /// The running hash of the operation at `index`.
    pub running_hash: u64,
}

impl fmt::Display for Token {
    /// Watches need a token for each operation, and `{:016x}` takes several times as long.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = [0; VERSION.len() + 3 * DIGITS];
        let (version, digits) = text.split_at_mut(VERSION.len());
        version.copy_from_slice(VERSION.as_bytes());
        let numbers = [self.cluster.get(), self.index.0, self.running_hash].map(u64::to_be_bytes);
        for (pair, byte) in digits.chunks_exact_mut(2).zip(numbers.as_flattened()) {
            pair.copy_from_slice(
                &[byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]),
            );
        }
        f.write_str(str::from_utf8(&text).expect("the text is ASCII"))
    }
}

impl Token {
    /// The token that continues after this operation.
    pub(super) fn after(last: OperationPosition, cluster: ClusterId) -> Self {
        Self {
            cluster,
            index: last.index,
            running_hash: last.running_hash,
        }
    }

    /// Parses the text of a client, which may be anything.
    pub fn parse(text: &str) -> Result<Self, ReadError> {
        Self::parsed(text).ok_or(ReadError::InvalidToken)
    }

    fn parsed(text: &str) -> Option<Self> {
        let numbers = text.strip_prefix(VERSION)?;
        let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        if numbers.len() != 3 * DIGITS || !numbers.bytes().all(is_digit) {
            return None;
        }
        let number = |at: usize| {
            let digits = numbers.get(at * DIGITS..(at + 1) * DIGITS)?;
            u64::from_str_radix(digits, 16).ok()
        };
        Some(Self {
            cluster: ClusterId::new(number(0)?)?,
            index: OperationIndex(number(1).filter(|index| (1..u64::MAX).contains(index))?),
            running_hash: number(2)?,
        })
    }

    /// The token that continues with `next`, if the operation before it is committed here.
    pub(super) async fn before(next: OperationIndex, log: &dyn CommittedLog) -> Option<Self> {
        let index = OperationIndex(next.0.checked_sub(1).filter(|index| *index > 0)?);
        let cluster = (*log.cluster().borrow())?;
        if index > *log.commit().borrow() {
            return None;
        }
        let running_hash = hash_at(log, index).await.ok()?;
        Some(Self {
            cluster,
            index,
            running_hash,
        })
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
    pub async fn check_cluster_known(&self, log: &dyn CommittedLog) -> Result<(), ReadError> {
        let mut clusters = log.cluster();
        clusters
            .wait_for(Option::is_some)
            .await
            .map_err(|_| ReadError::Stopping)?;
        self.check_cluster(&log.origin())
    }

    /// Checks that this log has the token's operation. Waits until that operation is committed.
    pub async fn check(&self, log: &dyn CommittedLog) -> Result<(), ReadError> {
        self.check_cluster_known(log).await?;
        log.commit()
            .wait_for(|commit| *commit >= self.index)
            .await
            .map_err(|_| ReadError::Stopping)?;
        // Meanwhile, the replicator may have joined a cluster that was recovered from its previous cluster.
        self.check_cluster(&log.origin())?;
        self.check_hash(hash_at(log, self.index).await?)
    }

    /// A recovered cluster accepts tokens of its parent, up to the last operation that both share.
    fn check_cluster(&self, here: &Origin) -> Result<(), ReadError> {
        let Some(ours) = here.cluster.filter(|ours| *ours != self.cluster) else {
            return Ok(());
        };
        match here.parent.filter(|parent| parent.cluster == self.cluster) {
            Some(parent) if self.index <= parent.operation_index => Ok(()),
            Some(_) => Err(ReadError::OtherPast(self.index)),
            None if !here.is_known => Err(ReadError::UnknownOrigin),
            None => Err(ReadError::WrongCluster {
                theirs: self.cluster,
                ours,
            }),
        }
    }

    fn check_hash(&self, ours: u64) -> Result<(), ReadError> {
        if ours == self.running_hash {
            Ok(())
        } else {
            Err(ReadError::OtherPast(self.index))
        }
    }
}

/// The running hash at a committed index, which may be that of the last dropped operation.
async fn hash_at(log: &dyn CommittedLog, index: OperationIndex) -> Result<u64, ReadError> {
    let first = match log.look_up(index).await {
        Err(ReadError::Dropped { first, .. }) => first,
        found => return found?.map(|it| it.running_hash).ok_or(ReadError::Stopping),
    };
    let mut dropped = log.dropped();
    let is_published = |last: &OperationPosition| last.index.saturating_add(1) >= first;
    let last = *dropped
        .wait_for(is_published)
        .await
        .map_err(|_| ReadError::Stopping)?;
    if last.index == index {
        return Ok(last.running_hash);
    }
    Err(ReadError::Dropped {
        from: index.saturating_add(1),
        first: last.index.saturating_add(1),
    })
}

#[cfg(test)]
mod tests {
    use raftlog_application::replicated_state::Parent;
    use raftlog_proto::error::reason_of;
    use raftlog_proto::reason;
    use tonic::{Code, Status};

    use super::*;

    fn token() -> Token {
        Token {
            cluster: ClusterId::new(0xc1).unwrap(),
            index: OperationIndex(7),
            running_hash: 0x00ab_cdef,
        }
    }

    const TEXT: &str = "1.00000000000000c100000000000000070000000000abcdef";

    #[test]
    fn token_survives_a_round_trip() {
        assert_eq!(token().to_string(), TEXT);
        assert_eq!(Token::parse(TEXT).unwrap(), token());
        assert_eq!(token().next(), OperationIndex(8));
    }

    #[test]
    fn invalid_tokens_are_refused() {
        let long = "1".repeat(1 << 20);
        let mut others: Vec<String> = (0..TEXT.len()).map(|length| TEXT[..length].to_owned()).collect();
        others.extend([
            long,
            format!("{TEXT}0"),
            format!(" {TEXT}"),
            format!("{TEXT}\n"),
            TEXT.replacen("1.", "2.", 1),
            TEXT.replacen("1.0", "1.+", 1),
            TEXT.replace("abcdef", "ABCDEF"),
            TEXT.replace("abcdef", "abcdeg"),
            TEXT.replace("abcdef", "abéde"),
            TEXT.replacen("c1", "00", 1),
            TEXT.replacen("00000007", "00000000", 1),
            TEXT.replacen("0000000000000007", "ffffffffffffffff", 1),
        ]);
        for text in others {
            let refused = Status::from(Token::parse(&text).unwrap_err());
            assert_eq!(refused.code(), Code::InvalidArgument);
            assert!(refused.message().len() < 200, "{refused:?}");
        }
    }

    #[test]
    fn tokens_of_another_log_are_refused() {
        let reason_of = |result: Result<(), ReadError>| {
            result.map_err(|refused| reason_of(&refused.into()).unwrap_or_default())
        };
        let parent = |cluster, index| {
            ClusterId::new(cluster).map(|cluster| Parent {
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
            let here = Origin {
                cluster: ClusterId::new(cluster),
                parent,
                is_known,
            };
            let found = reason_of(token().check_cluster(&here));
            assert_eq!(found, expected.map_err(str::to_owned), "{here:?}");
        }
        for (hash, expected) in [(0x00ab_cdef, Ok(())), (0, Err(reason::OTHER_PAST.to_owned()))] {
            assert_eq!(reason_of(token().check_hash(hash)), expected);
        }
    }
}
