//! Counts the *parts* of an encoded `AppendRequest`: its submissions, operations, conditions, their texts, and headers. A decoded part
//! takes up to 150 times its encoded size, so the limits are checked before decoding.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::{Code, Status};

use crate::{APPEND_HEADERS_MAX, SUBMISSIONS_MAX, error, reason};

/// Maximum number of operations in a request: 1,024 for each submission, and for one submission more. So a single submission that exceeds
/// its limit gets an outcome of its own, instead of failing the request.
const OPERATIONS_MAX: usize = (SUBMISSIONS_MAX + 1) * 1_024;
/// Maximum number of conditions in a request, by the same rule with 64 for each submission.
const CONDITIONS_MAX: usize = (SUBMISSIONS_MAX + 1) * 64;
/// Maximum number of subjects, prefixes and alternatives of tags in the lists of all conditions: 64 subjects or prefixes, and 64 alternatives,
/// for each submission.
const CONDITION_TEXTS_MAX: usize = 2 * CONDITIONS_MAX;
/// An encoded part has at least a tag and a length.
const PART_BYTES_MIN: usize = 2;

#[derive(Clone, Copy)]
enum EnclosingMessage {
    Request,
    Submission,
    Operation,
    Condition,
}

#[derive(Default)]
struct AppendPartCounts {
    submissions: usize,
    operations: usize,
    conditions: usize,
    condition_texts: usize,
    headers: usize,
}

impl AppendPartCounts {
    /// `None` if the message is malformed.
    fn count(&mut self, mut message: &[u8], within: EnclosingMessage) -> Option<()> {
        while !message.is_empty() {
            let (tag, wire_type) = decode_key(&mut message).ok()?;
            if wire_type != WireType::LengthDelimited {
                skip_field(wire_type, tag, &mut message, DecodeContext::default()).ok()?;
                continue;
            }
            let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
            let (field, rest) = message.split_at_checked(length)?;
            message = rest;
            match (within, tag) {
                (EnclosingMessage::Request, 1) => {
                    self.submissions += 1;
                    self.count(field, EnclosingMessage::Submission)?;
                }
                (EnclosingMessage::Submission, 1) => {
                    self.operations += 1;
                    self.count(field, EnclosingMessage::Operation)?;
                }
                (EnclosingMessage::Submission, 2) => {
                    self.conditions += 1;
                    self.count(field, EnclosingMessage::Condition)?;
                }
                (EnclosingMessage::Condition, 3..=5) => self.condition_texts += 1,
                (EnclosingMessage::Operation, 3) => self.headers += 1,
                _ => {}
            }
        }
        Some(())
    }
}

/// Rejects a request with too many parts.
pub(crate) fn check(request: &[u8]) -> Result<(), Status> {
    // A request this short cannot exceed even the lowest limit.
    if request.len() <= PART_BYTES_MIN * SUBMISSIONS_MAX {
        return Ok(());
    }
    let mut parts = AppendPartCounts::default();
    // A malformed message must not reach the decoder, which would allocate its parts before it fails. The decoder would also fail with the
    // code INTERNAL.
    parts.count(request, EnclosingMessage::Request).ok_or_else(|| {
        Status::internal("failed to decode Protobuf message: the AppendRequest is malformed")
    })?;
    for (count, what, max) in [
        (parts.submissions, "submissions", SUBMISSIONS_MAX),
        (parts.operations, "operations", OPERATIONS_MAX),
        (parts.conditions, "conditions", CONDITIONS_MAX),
        (parts.condition_texts, "texts in conditions", CONDITION_TEXTS_MAX),
        (parts.headers, "headers", APPEND_HEADERS_MAX),
    ] {
        if count > max {
            let message =
                format!("the request has {count} {what}; the maximum is {max}: send several requests");
            return Err(error::status(
                Code::InvalidArgument,
                reason::INVALID_OPERATION,
                message,
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::v1;

    fn request(submissions: usize, operations: usize, conditions: usize, headers: usize) -> Vec<u8> {
        let operation = v1::NewOperation {
            headers: (0..headers)
                .map(|name| (name.to_string(), String::new()))
                .collect(),
            ..Default::default()
        };
        let submission = v1::AppendSubmission {
            operations: vec![operation; operations],
            conditions: vec![v1::Condition::default(); conditions],
            sequence: 300,
            ..Default::default()
        };
        let request = v1::AppendRequest {
            submissions: vec![submission],
            ..Default::default()
        };
        request.encode_to_vec().repeat(submissions)
    }

    #[test]
    fn totals_are_limited_and_leave_space_for_an_invalid_submission() {
        check(&[request(1_023, 1_024, 64, 0), request(1, 1_025, 65, 17)].concat()).unwrap();
        check(&request(8, 1_024, 0, 16)).unwrap();
        for (request, what) in [
            (request(1_025, 0, 0, 0), "1025 submissions"),
            (request(1_000, 1_100, 0, 0), "1100000 operations"),
            (request(1_000, 0, 70, 0), "70000 conditions"),
            (request(129, 1_024, 0, 1), "132096 headers"),
        ] {
            let status = check(&request).unwrap_err();
            assert!(status.message().contains(what), "{status}");
            assert_eq!(
                error::reason_of(&status).as_deref(),
                Some(reason::INVALID_OPERATION)
            );
        }
    }

    #[test]
    fn field_that_overruns_its_message_is_refused() {
        let mut request = request(1, 1, 0, 1_000);
        // The length of the submission, in two bytes.
        request[1..3].copy_from_slice(&[0x83, 0]);
        assert_eq!(check(&request).unwrap_err().code(), Code::Internal);
    }
}
