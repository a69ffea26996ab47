//! The bytes of parked operations, on disk and in snapshots. Everything consists of frames: little-endian `length u32, XXH3-64 u64`, and
//! a body of that length and hash.
//!
//! | | frames |
//! | --- | --- |
//! | file `parked` | one [`ParkedOperationsManifest`] |
//! | file `parked-a` or `parked-b` | a [copy](encode_copy) of each operation, up to the length in the manifest |
//! | file `parked-errors` | one with the [latest failures](encode_errors) |
//! | state in a snapshot, after its header | the set, and then the frames of such a file |

use anyhow::{Context as _, anyhow, bail};
use bytes::{Buf as _, BufMut as _, Bytes};
use raftlog_history::OperationRecord;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::parked::ParkedOperationSet;
use raftlog_replicate_log::LogOperation;
use raftlog_storage::{RECORD_BYTES_MAX, WalRecord as _};
use xxhash_rust::xxh3::xxh3_64;

const FRAME_HEADER_BYTES: usize = 12;
/// The longest error that a file has.
const ERROR_BYTES_MAX: usize = 1_024;
/// The file with the latest failures takes no further failure once it has this size.
const ERRORS_BYTES_MAX: usize = 1_000_000;
/// The longest frame.
pub(super) const FRAME_BYTES_MAX: usize = RECORD_BYTES_MAX + 2 * ERROR_BYTES_MAX;

const VERSION: u8 = 1;
/// Flags of the manifest.
const ON_LEADER: u8 = 1;
const HOLDS_PARKED: u8 = 2;
const SECOND_FILE: u8 = 4;

/// The failed attempts of a parked operation, as far as this replicator knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct ParkedFailureRecord {
    pub(super) attempts: u64,
    pub(super) error: String,
    /// The leader's term at the last of them; 0 if every replicator executes, or if that is unknown. A copy does not have it.
    pub(super) term: Term,
}

impl ParkedFailureRecord {
    /// Takes what the executor reports. Returns whether that is worth a save: a further attempt with the same error is not.
    pub(super) fn update(&mut self, reported: Self) -> bool {
        if (self.attempts, &self.error) == (reported.attempts, &reported.error) {
            // No attempt has failed, so the term stays.
            return false;
        }
        let is_new = (self.term, &self.error) != (reported.term, &reported.error);
        *self = reported;
        is_new
    }

    /// `attempts u64, length of the error u16`, and the error.
    fn encode(&self, out: &mut Vec<u8>) {
        let error = &self.error[..self.error.floor_char_boundary(ERROR_BYTES_MAX)];
        out.put_u64_le(self.attempts);
        out.put_u16_le(u16::try_from(error.len()).expect("the error is truncated"));
        out.put_slice(error.as_bytes());
    }

    fn decode(from: &mut Bytes, term: Term) -> Option<Self> {
        let attempts = from.try_get_u64_le().ok()?;
        let length = usize::from(from.try_get_u16_le().ok()?);
        if length > from.len().min(ERROR_BYTES_MAX) {
            return None;
        }
        let error = String::from_utf8_lossy(&from.split_to(length)).into_owned();
        Some(Self {
            attempts,
            error,
            term,
        })
    }
}

/// The file that is replaced as a whole, and thereby makes a change durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ParkedOperationsManifest {
    /// The set is that of the cluster, because only the leader's replicator executes.
    pub(super) on_leader: bool,
    /// There are copies of parked operations, which the committed set need not have yet.
    pub(super) holds_parked: bool,
    pub(super) in_second_file: bool,
    /// The length of the file with the copies. Further bytes are the remains of an interrupted write.
    pub(super) file_bytes: u64,
}

impl ParkedOperationsManifest {
    /// A frame with `version u8, flags u8, file_bytes u64` and the set.
    pub(super) fn encode(&self, set: &ParkedOperationSet) -> Bytes {
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let mut out = Vec::new();
        put_frame(&mut out, |out| {
            out.put_u8(VERSION);
            out.put_u8(
                flag(self.on_leader, ON_LEADER)
                    | flag(self.holds_parked, HOLDS_PARKED)
                    | flag(self.in_second_file, SECOND_FILE),
            );
            out.put_u64_le(self.file_bytes);
            set.encode(out);
        });
        out.into()
    }

    /// Decodes a whole file. The error is a phrase.
    pub(super) fn decode(mut file: Bytes) -> anyhow::Result<(Self, ParkedOperationSet)> {
        let frame = take_frame(&mut file)?.filter(|_| file.is_empty());
        let mut from = body(&frame.context("it has the wrong length")?);
        let short = |_| anyhow!("it is cut short");
        let version = from.try_get_u8().map_err(short)?;
        let flags = from.try_get_u8().map_err(short)?;
        if version != VERSION || flags & !(ON_LEADER | HOLDS_PARKED | SECOND_FILE) != 0 {
            bail!("it has version {version} with flags {flags:#x}, and this binary reads version {VERSION}");
        }
        let manifest = Self {
            on_leader: flags & ON_LEADER != 0,
            holds_parked: flags & HOLDS_PARKED != 0,
            in_second_file: flags & SECOND_FILE != 0,
            file_bytes: from.try_get_u64_le().map_err(short)?,
        };
        Ok((manifest, whole_set(from)?))
    }
}

/// Appends a frame with the set.
pub(super) fn encode_set(set: &ParkedOperationSet, out: &mut Vec<u8>) {
    put_frame(out, |out| set.encode(out));
}

pub(super) fn decode_set(frame: &Bytes) -> anyhow::Result<ParkedOperationSet> {
    whole_set(body(frame))
}

fn whole_set(mut from: Bytes) -> anyhow::Result<ParkedOperationSet> {
    let set = ParkedOperationSet::decode(&mut from).map_err(|error| anyhow!("its parked set is {error}"))?;
    if from.is_empty() {
        Ok(set)
    } else {
        Err(anyhow!("its parked set is too long"))
    }
}

/// A frame with the failures so far, and the operation as in the log.
pub(super) fn encode_copy(operation: LogOperation, failures: &ParkedFailureRecord) -> Bytes {
    let mut out = Vec::new();
    put_frame(&mut out, |out| {
        failures.encode(out);
        OperationRecord(operation).encode(out);
    });
    out.into()
}

pub(super) fn decode_copy(frame: &Bytes) -> anyhow::Result<(LogOperation, ParkedFailureRecord)> {
    let mut from = body(frame);
    let failures =
        ParkedFailureRecord::decode(&mut from, Term(0)).context("a parked operation is cut short")?;
    let OperationRecord(operation) = OperationRecord::decode(from).map_err(anyhow::Error::msg)?;
    Ok((operation, failures))
}

/// A frame with `version u8`, and then `index u64, term u64` and the failures of each operation that has an error, as far as they fit.
/// Empty if none has an error.
pub(super) fn encode_errors<'a>(
    all: impl Iterator<Item = (OperationIndex, &'a ParkedFailureRecord)>,
) -> Bytes {
    let mut failed = all.filter(|(_, failures)| !failures.error.is_empty()).peekable();
    let mut out = Vec::new();
    if failed.peek().is_some() {
        put_frame(&mut out, |out| {
            out.put_u8(VERSION);
            while let Some((index, failures)) = failed.next_if(|_| out.len() < ERRORS_BYTES_MAX) {
                out.put_u64_le(index.0);
                out.put_u64_le(failures.term.0);
                failures.encode(out);
            }
        });
    }
    out.into()
}

/// Decodes a whole file; `None` if it is corrupt, or of another version.
pub(super) fn decode_errors(mut file: Bytes) -> Option<Vec<(OperationIndex, ParkedFailureRecord)>> {
    let mut from = body(&take_frame(&mut file).ok()??);
    from.try_get_u8().ok().filter(|version| *version == VERSION)?;
    let mut errors = Vec::new();
    while !from.is_empty() {
        let index = from.try_get_u64_le().ok()?;
        let term = from.try_get_u64_le().ok()?;
        errors.push((
            OperationIndex(index),
            ParkedFailureRecord::decode(&mut from, Term(term))?,
        ));
    }
    Some(errors)
}

fn put_frame(out: &mut Vec<u8>, put_body: impl FnOnce(&mut Vec<u8>)) {
    let mut body = Vec::new();
    put_body(&mut body);
    out.put_u32_le(u32::try_from(body.len()).expect("a frame is bounded"));
    out.put_u64_le(xxh3_64(&body));
    out.put_slice(&body);
}

/// Takes the next frame, with its header, and checks it. `None` if `from` has only a part of it. The error is a phrase.
pub(super) fn take_frame(from: &mut Bytes) -> anyhow::Result<Option<Bytes>> {
    let mut header = &from[..];
    let (Ok(length), Ok(hash)) = (header.try_get_u32_le(), header.try_get_u64_le()) else {
        return Ok(None);
    };
    let length = length as usize;
    if length > FRAME_BYTES_MAX - FRAME_HEADER_BYTES {
        bail!("a record has the impossible length {length}");
    }
    match header.get(..length) {
        None => Ok(None),
        Some(body) if xxh3_64(body) == hash => Ok(Some(from.split_to(FRAME_HEADER_BYTES + length))),
        Some(_) => Err(anyhow!("a record does not match its checksum")),
    }
}

/// The body of a frame from [`take_frame`].
fn body(frame: &Bytes) -> Bytes {
    frame.slice(FRAME_HEADER_BYTES..)
}

/// Gives arbitrary bytes to every decoder, also as the body of a valid frame. Whatever is accepted must survive a round trip.
#[cfg(any(test, feature = "fuzzing"))]
#[cfg_attr(not(feature = "fuzzing"), expect(unreachable_pub))]
pub fn fuzz(bytes: &[u8]) {
    let mut framed = Vec::new();
    put_frame(&mut framed, |out| out.put_slice(bytes));
    for mut input in [Bytes::copy_from_slice(bytes), framed.into()] {
        if let Some(errors) = decode_errors(input.clone()) {
            let again = encode_errors(errors.iter().map(|(index, failures)| (*index, failures)));
            assert!(again.is_empty() || decode_errors(again).is_some());
        }
        if let Ok((manifest, set)) = ParkedOperationsManifest::decode(input.clone()) {
            assert_eq!(
                ParkedOperationsManifest::decode(manifest.encode(&set)).ok(),
                Some((manifest, set))
            );
        }
        while let Ok(Some(frame)) = take_frame(&mut input) {
            if let Ok((operation, failures)) = decode_copy(&frame) {
                let again = decode_copy(&encode_copy(operation.clone(), &failures));
                assert_eq!(again.ok().map(|(again, _)| again), Some(operation));
            }
            if let Ok(set) = decode_set(&frame) {
                let mut again = Vec::new();
                encode_set(&set, &mut again);
                assert_eq!(again, frame);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::parked::ParkedOperationState;

    use super::*;

    #[test]
    fn the_file_of_errors_has_the_oldest_that_fit() {
        let failures = ParkedFailureRecord {
            attempts: 1,
            error: "x".repeat(2 * ERROR_BYTES_MAX),
            term: Term(3),
        };
        let file = encode_errors((1..5_000).map(|index| (OperationIndex(index), &failures)));
        let errors = decode_errors(file).unwrap();
        assert_eq!(
            (errors.len(), errors[0].0, errors[0].1.term),
            (953, OperationIndex(1), Term(3))
        );
    }

    #[test]
    fn every_changed_or_missing_byte_is_noticed() {
        let mut set = ParkedOperationSet::default();
        set.set(OperationIndex(7), Some(ParkedOperationState::GivenUp));
        let manifest = ParkedOperationsManifest {
            on_leader: true,
            holds_parked: false,
            in_second_file: true,
            file_bytes: 99,
        };
        let operation = LogOperation {
            index: OperationIndex(7),
            term: Term(2),
            running_hash: 5,
            data: "data".into(),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        };
        let failures = ParkedFailureRecord {
            attempts: 3,
            error: "status 400".to_owned(),
            term: Term(0),
        };
        let errors = encode_errors([(operation.index, &failures)].into_iter());
        assert_eq!(
            decode_errors(errors.clone()),
            Some(vec![(operation.index, failures.clone())])
        );
        let file = manifest.encode(&set);
        let copy = encode_copy(operation.clone(), &failures);
        assert_eq!(
            ParkedOperationsManifest::decode(file.clone()).unwrap(),
            (manifest, set)
        );
        assert_eq!(decode_copy(&copy).unwrap(), (operation, failures));
        for frame in [file, copy, errors] {
            for at in 0..frame.len() {
                let mut changed = frame.to_vec();
                changed[at] ^= 1;
                fuzz(&changed[at.min(FRAME_HEADER_BYTES)..]);
                for mut bytes in [changed.into(), frame.slice(..at)] {
                    assert!(!matches!(take_frame(&mut bytes), Ok(Some(_))), "byte {at}");
                }
            }
        }
    }
}
