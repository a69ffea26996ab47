//! Outputs: the operations that a state machine emits. Every member's state machine has the same queue of them, numbered from 1. The
//! replicated state counts the operations with their [submitter](crate::attributes::SubmitterIdentity::state_machine), and a leader appends only
//! the next number. So the log has each output once and in order, whichever member leads.

use std::collections::BTreeMap;

use bytes::Bytes;
use thiserror::Error;
use xxhash_rust::xxh3::Xxh3;

use crate::attributes::{EncodedSubjectAndHeaders, InvalidSubjectOrHeaders};
use crate::feature::FeatureLevel;
use crate::submission::{OPERATION_BYTES_MAX, SubmissionOperations};

/// The subject of the operation that stands for an invalid output, so that later outputs keep their numbers.
pub const INVALID_SUBJECT: &str = "$invalid-output";

/// Why an output cannot be an operation. The texts leave out its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum InvalidStateMachineOutput {
    /// Its subject or a header is invalid.
    #[error(transparent)]
    Envelope(#[from] InvalidSubjectOrHeaders),
    /// Its headers are too many or too long. The limit is the same at every feature level: the SDKs check it in `emit`, and a replay
    /// has to emit the outputs of the first run.
    #[error("an operation has at most 16 headers, with at most 4 KiB of names and values")]
    HeadersSize,
    /// It could pass for a tick.
    #[error("subjects that begin with '$' are reserved")]
    Reserved,
    /// It has no data, or too many.
    #[error("an operation has at least 1 byte of data, and at most 1 MiB with its subject and headers")]
    Size,
    /// The log cannot store its tags yet.
    #[error(
        "it has tags, which need feature level {}: finalize the upgrade before a state machine emits tags",
        FeatureLevel::TAGS
    )]
    TagsUnavailable,
}

impl InvalidStateMachineOutput {
    /// The operation that stands for the output with this number.
    pub fn replacement(self, number: u64) -> (EncodedSubjectAndHeaders, Bytes) {
        (
            EncodedSubjectAndHeaders::new(INVALID_SUBJECT, []).expect("the subject is valid"),
            format!("output {number} is invalid: {self}").into(),
        )
    }
}

/// The outputs after the number `after` that a log of this level can store: all, or those before the first with tags. If that is the first
/// output, it is replaced.
pub fn storable_at(outputs: &SubmissionOperations, after: u64, level: FeatureLevel) -> SubmissionOperations {
    if level >= FeatureLevel::TAGS || !outputs.has_tags() {
        return outputs.clone();
    }
    let has_no_tags = |(envelope, _): &(EncodedSubjectAndHeaders, Bytes)| envelope.tags().is_empty();
    let mut storable: Vec<_> = outputs.iter().take_while(has_no_tags).collect();
    if storable.is_empty() {
        storable.push(InvalidStateMachineOutput::TagsUnavailable.replacement(after + 1));
    }
    SubmissionOperations::new(&storable).expect("fewer operations exceed no limit")
}

/// Checks an output, and encodes its subject, tags and headers.
pub fn check(
    subject: &str,
    headers: &BTreeMap<String, String>,
    data: &[u8],
) -> Result<EncodedSubjectAndHeaders, InvalidStateMachineOutput> {
    let envelope = match EncodedSubjectAndHeaders::of_request(subject, headers) {
        Ok(envelope) if !envelope.has_many_headers() => envelope,
        Ok(_) | Err(InvalidSubjectOrHeaders::HeadersSize) => {
            return Err(InvalidStateMachineOutput::HeadersSize);
        }
        Err(other) => return Err(other.into()),
    };
    if subject.starts_with('$') {
        return Err(InvalidStateMachineOutput::Reserved);
    }
    if data.is_empty() || data.len() + envelope.text_bytes() > OPERATION_BYTES_MAX {
        return Err(InvalidStateMachineOutput::Size);
    }
    Ok(envelope)
}

/// Gives an output the ID that follows from its cause, if it has one. The content counts too: after a restore, a timer may find another
/// state, and emit something else.
pub fn identify(envelope: EncodedSubjectAndHeaders, data: &[u8], cause: &str) -> EncodedSubjectAndHeaders {
    if cause.is_empty() {
        return envelope;
    }
    let mut hash = Xxh3::new();
    for part in [cause.as_bytes(), envelope.as_bytes(), data] {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    let id = format!("{:032x}-emitted", hash.digest128());
    envelope.with_derived_id(&id).expect("the ID is valid")
}
