//! The encoding of sessions in snapshots.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use raftlog_model::codec::{LogDecodeError, get_text, get_u16, get_u32, get_u64, put_text};
use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_model::submission::CLIENT_ID_BYTES_MAX;

use super::responses::SessionResponses;
use super::{ClientSession, RESPONSES_PER_SESSION_MAX, SESSIONS_MAX, SessionTable};

/// How the responses of a session are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionResponseFormat {
    /// Below feature level 3: `sequence u64, operation_index u64` for each.
    Single,
    /// From feature level 3 on: `sequence u64, operation_index u64, length u16` for each longest run of consecutive sequences and indexes.
    Runs,
}

impl SessionTable {
    /// Appends the header of the snapshot encoding. The whole encoding is `limit u32, count u32`, then the sessions in the order of their
    /// last use: `client_id (length u16, UTF-8), last_use u64, remembers_from u64, count u16`, and that many responses in ascending order,
    /// see [`SessionResponseFormat`].
    pub(crate) fn encode_header(&self, out: &mut Vec<u8>) {
        let number = |number: usize| u32::try_from(number).expect("sessions are bounded");
        out.put_u32_le(number(self.limit));
        out.put_u32_le(number(self.by_use.len()));
    }

    /// Appends the sessions last used after `after`, until they take `bytes`. Returns where to continue, or `None`
    /// after the last.
    pub(crate) fn encode_after(
        &self,
        after: LogIndex,
        format: SessionResponseFormat,
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> Option<LogIndex> {
        let most = out.len().saturating_add(bytes);
        for (&used, id) in self.by_use.range(after + 1..) {
            let session = self.by_id.get(id).expect("every used session exists");
            put_text(id, out);
            out.put_u64_le(session.last_use.0);
            out.put_u64_le(session.remembers_from);
            out.put_u16_le(u16::try_from(session.responses.len()).expect("answers are bounded"));
            for (sequence, index, length) in session.responses.longest_runs() {
                let encoded = if format == SessionResponseFormat::Runs {
                    1
                } else {
                    length
                };
                for offset in 0..encoded {
                    out.put_u64_le(sequence + offset);
                    out.put_u64_le(index.0 + offset);
                }
                if format == SessionResponseFormat::Runs {
                    out.put_u16_le(u16::try_from(length).expect("answers are bounded"));
                }
            }
            if out.len() >= most {
                return Some(used);
            }
        }
        None
    }

    /// Decodes the output of [`SessionTable::encode_header`]: no sessions yet, and the number that follows. No memory
    /// is reserved for encoded lengths, as the bytes may come from another member.
    pub(crate) fn decode_header(from: &mut Bytes) -> Result<(Self, usize), LogDecodeError> {
        let limit = usize::try_from(get_u32(from)?).unwrap_or(usize::MAX);
        if !(1..=SESSIONS_MAX).contains(&limit) {
            return Err(LogDecodeError::Field("limit of sessions"));
        }
        let count = usize::try_from(get_u32(from)?).unwrap_or(usize::MAX);
        if count > limit {
            return Err(LogDecodeError::Field("number of sessions"));
        }
        Ok((Self::with_limit(limit), count))
    }

    /// Decodes the next session of a log that ends at `at` with that many operations.
    pub(crate) fn decode_next(
        &mut self,
        from: &mut Bytes,
        format: SessionResponseFormat,
        at: LogIndex,
        operations: OperationIndex,
    ) -> Result<(), LogDecodeError> {
        let id: Arc<str> = get_text(from)?.into();
        let session = ClientSession::decode(from, format, operations)?;
        let used = self
            .by_use
            .last_key_value()
            .map_or(LogIndex(0), |(&last, _)| last);
        if !(used + 1..=at).contains(&session.last_use) {
            return Err(LogDecodeError::Field("last use of a session"));
        }
        if id.is_empty() || id.len() > CLIENT_ID_BYTES_MAX {
            return Err(LogDecodeError::Field("client ID"));
        }
        if self.contains(&id) {
            return Err(LogDecodeError::Field("second session of a client"));
        }
        self.bytes += session.bytes(&id);
        self.by_use.insert(session.last_use, Arc::clone(&id));
        self.by_id.insert(id, session);
        // Other versions may remember more.
        while self.forget_responses(at).is_some() {}
        Ok(())
    }
}

impl ClientSession {
    fn decode(
        from: &mut Bytes,
        format: SessionResponseFormat,
        operations: OperationIndex,
    ) -> Result<Self, LogDecodeError> {
        let last_use = get_u64(from)?;
        let remembers_from = get_u64(from)?;
        let count = usize::from(get_u16(from)?);
        if count > RESPONSES_PER_SESSION_MAX {
            return Err(LogDecodeError::Field("number of answers"));
        }
        let mut lowest = Some(remembers_from);
        let mut responses: Vec<(u64, OperationIndex)> = Vec::with_capacity(count);
        while responses.len() < count {
            let sequence = get_u64(from)?;
            let index = OperationIndex(get_u64(from)?);
            let length = if format == SessionResponseFormat::Runs {
                get_u16(from)?
            } else {
                1
            };
            let more = u64::from(length.saturating_sub(1));
            let continues =
                lowest == Some(sequence) && responses.last().is_some_and(|&(_, last)| last + 1 == index);
            let is_valid = (1..=count - responses.len()).contains(&length.into())
                && lowest.is_some_and(|lowest| lowest <= sequence)
                && sequence.checked_add(more).is_some()
                && index > OperationIndex(0)
                && index.saturating_add(more) <= operations
                && !(continues && format == SessionResponseFormat::Runs);
            if !is_valid {
                return Err(LogDecodeError::Field("answer of a session"));
            }
            lowest = (sequence + more).checked_add(1);
            responses.extend((0..=more).map(|offset| (sequence + offset, index + offset)));
        }
        let responses: SessionResponses = responses.into_iter().collect();
        Ok(Self {
            last_use: LogIndex(last_use),
            responses: Arc::new(responses),
            remembers_from,
        })
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::submission::ClientSessionSequence;

    use super::*;

    const LAST: OperationIndex = OperationIndex(2_000);

    fn decoded(bytes: Vec<u8>, format: SessionResponseFormat) -> Result<SessionTable, LogDecodeError> {
        let mut sessions = SessionTable::default();
        sessions.decode_next(&mut bytes.into(), format, LogIndex(LAST.0), LAST)?;
        Ok(sessions)
    }

    #[test]
    fn run_takes_as_much_as_a_single_answer() {
        let mut sessions = SessionTable::default();
        for sequence in 1..=1_000 {
            let stamp = ClientSessionSequence {
                client_id: "c".into(),
                sequence,
                acknowledged_through: 0,
            };
            // Another operation comes after the 600th.
            let index = sequence + u64::from(sequence > 600);
            sessions.append(&stamp, LogIndex(index), OperationIndex(index));
        }
        for (format, expected) in [
            (SessionResponseFormat::Single, 1_000 * 16),
            (SessionResponseFormat::Runs, 2 * 18),
        ] {
            let mut bytes = Vec::new();
            sessions.encode_after(LogIndex(0), format, usize::MAX, &mut bytes);
            assert_eq!(bytes.len(), 21 + expected);
            assert_eq!(decoded(bytes, format).as_ref(), Ok(&sessions));
        }
    }

    #[test]
    fn runs_are_checked() {
        for (case, runs, is_valid) in [
            ("two runs", &[(1, 1, 2), (3, 4, 2)][..], true),
            (
                "the highest sequence and index",
                &[(u64::MAX - 3, LAST.0 - 3, 4)],
                true,
            ),
            ("an empty run", &[(1, 1, 0), (2, 3, 4)], false),
            ("more than the count", &[(1, 1, 5)], false),
            ("overlapping sequences", &[(1, 1, 2), (2, 4, 2)], false),
            ("a divided run", &[(1, 1, 2), (3, 3, 2)], false),
            ("too high a sequence", &[(u64::MAX - 2, 1, 4)], false),
            ("too high an index", &[(1, LAST.0 - 2, 4)], false),
            ("index 0", &[(1, 0, 4)], false),
        ] {
            let mut bytes = Vec::new();
            put_text("c", &mut bytes);
            bytes.put_u64_le(1);
            bytes.put_u64_le(0);
            bytes.put_u16_le(4);
            for &(sequence, index, length) in runs {
                bytes.put_u64_le(sequence);
                bytes.put_u64_le(index);
                bytes.put_u16_le(length);
            }
            let expected = (!is_valid).then_some(LogDecodeError::Field("answer of a session"));
            assert_eq!(
                decoded(bytes, SessionResponseFormat::Runs).err(),
                expected,
                "{case}"
            );
        }
    }
}
