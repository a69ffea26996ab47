//! The encoding of sessions in snapshots.

use std::iter;
use std::sync::Arc;

use bytes::{BufMut, Bytes};

use super::answers::Answers;
use super::{ANSWERS_PER_SESSION_MAX, SESSIONS_MAX, Session, Sessions};
use crate::entry::encoding::{get_text, get_u16, get_u32, get_u64, put_text};
use crate::entry::{CLIENT_ID_BYTES_MAX, DecodeError};
use crate::ids::{LogIndex, OperationIndex};

impl Sessions {
    /// Appends the beginning of the snapshot encoding. The whole encoding is `limit u32, count u32`, then the sessions
    /// in the order of their last use: `client_id (length u16, UTF-8), last_use u64, remembers_from u64, count u16`,
    /// with `sequence u64, operation_index u64` for each response, ascending.
    pub(crate) fn encode_beginning(&self, out: &mut Vec<u8>) {
        let number = |number: usize| u32::try_from(number).expect("sessions are bounded");
        out.put_u32_le(number(self.limit));
        out.put_u32_le(number(self.by_use.len()));
    }

    /// Appends the sessions last used after `after`, until they take `bytes`. Returns where to continue, or `None`
    /// after the last.
    pub(crate) fn encode_after(&self, after: LogIndex, bytes: usize, out: &mut Vec<u8>) -> Option<LogIndex> {
        let most = out.len().saturating_add(bytes);
        for (&used, id) in self.by_use.range(after + 1..) {
            let session = self.by_id.get(id).expect("every used session exists");
            put_text(id, out);
            out.put_u64_le(session.last_use.0);
            out.put_u64_le(session.remembers_from);
            out.put_u16_le(u16::try_from(session.answers.len()).expect("answers are bounded"));
            for (sequence, index) in session.answers.iter() {
                out.put_u64_le(sequence);
                out.put_u64_le(index.0);
            }
            if out.len() >= most {
                return Some(used);
            }
        }
        None
    }

    /// Decodes the output of [`Sessions::encode_beginning`]: no sessions yet, and the number that follows. No memory
    /// is reserved for encoded lengths, as the bytes may come from another member.
    pub(crate) fn decode_beginning(from: &mut Bytes) -> Result<(Self, usize), DecodeError> {
        let limit = usize::try_from(get_u32(from)?).unwrap_or(usize::MAX);
        if !(1..=SESSIONS_MAX).contains(&limit) {
            return Err(DecodeError::Field("limit of sessions"));
        }
        let count = usize::try_from(get_u32(from)?).unwrap_or(usize::MAX);
        if count > limit {
            return Err(DecodeError::Field("number of sessions"));
        }
        Ok((Self::with_limit(limit), count))
    }

    /// Decodes the next session of a log that ends at `at` with that many operations.
    pub(crate) fn decode_next(
        &mut self,
        from: &mut Bytes,
        at: LogIndex,
        operations: OperationIndex,
    ) -> Result<(), DecodeError> {
        let id: Arc<str> = get_text(from)?.into();
        let session = Session::decode(from, operations)?;
        let used = self
            .by_use
            .last_key_value()
            .map_or(LogIndex(0), |(&last, _)| last);
        if !(used + 1..=at).contains(&session.last_use) {
            return Err(DecodeError::Field("last use of a session"));
        }
        if id.is_empty() || id.len() > CLIENT_ID_BYTES_MAX {
            return Err(DecodeError::Field("client ID"));
        }
        self.bytes += session.bytes(&id);
        self.by_use.insert(session.last_use, Arc::clone(&id));
        if self.by_id.insert(id, session).is_some() {
            return Err(DecodeError::Field("second session of a client"));
        }
        // Other versions may remember more.
        while self.forget_answers(at).is_some() {}
        Ok(())
    }
}

impl Session {
    fn decode(from: &mut Bytes, operations: OperationIndex) -> Result<Self, DecodeError> {
        let (last_use, remembers_from) = (get_u64(from)?, get_u64(from)?);
        let count = usize::from(get_u16(from)?);
        if count > ANSWERS_PER_SESSION_MAX {
            return Err(DecodeError::Field("number of answers"));
        }
        let mut lowest = Some(remembers_from);
        let answers = iter::repeat_with(|| {
            let (sequence, index) = (get_u64(from)?, OperationIndex(get_u64(from)?));
            let ascends = lowest.is_some_and(|lowest| lowest <= sequence);
            if !ascends || !(OperationIndex(1)..=operations).contains(&index) {
                return Err(DecodeError::Field("answer of a session"));
            }
            lowest = sequence.checked_add(1);
            Ok((sequence, index))
        });
        let answers: Answers = answers.take(count).collect::<Result<_, _>>()?;
        Ok(Self {
            last_use: LogIndex(last_use),
            answers: Arc::new(answers),
            remembers_from,
        })
    }
}
