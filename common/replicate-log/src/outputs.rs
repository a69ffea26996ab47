//! The [outputs](raftlog_model::outputs) of a state machine, on their way to the leader's log.

use bytes::Bytes;
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::outputs;
use raftlog_model::submission::{OPERATION_BYTES_MAX, OPERATIONS_MAX, SubmissionOperations};
use raftlog_proto::v1::{self, StateMachineOutput};

use crate::MalformedReplicationMessage;

/// The outputs that [`ToReplicator::OutputsWanted`](crate::ToReplicator::OutputsWanted) asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateMachineOutputBatch {
    /// As in the request. The first operation is the output with the next number.
    pub after: u64,
    /// Absent if the queue of the state machine does not have that number.
    pub operations: Option<SubmissionOperations>,
}

impl StateMachineOutputBatch {
    /// Takes as many of the outputs that follow `after` as fit into one submission, and replaces those that are invalid.
    pub fn new(after: u64, emitted: Vec<StateMachineOutput>) -> Self {
        let mut bytes = 0;
        let operations: Vec<(EncodedSubjectAndHeaders, Bytes)> = (1..)
            .zip(emitted)
            .take(OPERATIONS_MAX)
            .map(|(count, output)| operation(after.saturating_add(count), output))
            .take_while(|(envelope, data)| {
                bytes += envelope.text_bytes() + data.len();
                bytes <= OPERATION_BYTES_MAX
            })
            .collect();
        let operations = (!operations.is_empty())
            .then(|| SubmissionOperations::new(&operations).expect("the operations are within all limits"));
        Self { after, operations }
    }

    pub(crate) fn encode(self) -> v1::EmittedOutputs {
        let (operations, packed) = self
            .operations
            .map_or_default(SubmissionOperations::into_encoding);
        v1::EmittedOutputs {
            after: self.after,
            operations,
            packed: packed.into(),
        }
    }

    pub(crate) fn decode(outputs: v1::EmittedOutputs) -> Result<Self, MalformedReplicationMessage> {
        const INVALID: MalformedReplicationMessage =
            MalformedReplicationMessage("the outputs are not the operations of a submission");
        let packed = u16::try_from(outputs.packed).map_err(|_| INVALID)?;
        let operations = if outputs.operations.is_empty() {
            None
        } else {
            Some(SubmissionOperations::decode(outputs.operations, packed).map_err(|_| INVALID)?)
        };
        Ok(Self {
            after: outputs.after,
            operations,
        })
    }
}

/// The operation for the output with that number. It fits into a submission.
fn operation(number: u64, output: StateMachineOutput) -> (EncodedSubjectAndHeaders, Bytes) {
    match outputs::check(&output.subject, &output.headers, &output.data) {
        Ok(envelope) => (
            outputs::identify(envelope, &output.data, &output.cause),
            output.data,
        ),
        Err(why) => why.replacement(number),
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::outputs::INVALID_SUBJECT;

    use super::*;

    fn output(subject: &str, bytes: usize) -> StateMachineOutput {
        StateMachineOutput {
            subject: subject.to_owned(),
            data: vec![b'x'; bytes].into(),
            ..StateMachineOutput::default()
        }
    }

    /// The subjects that arrive at the node.
    fn subjects(emitted: Vec<StateMachineOutput>) -> Vec<String> {
        let outputs = StateMachineOutputBatch::new(7, emitted);
        assert_eq!(
            StateMachineOutputBatch::decode(outputs.clone().encode()).as_ref(),
            Ok(&outputs)
        );
        let operations = outputs.operations.iter().flat_map(SubmissionOperations::iter);
        operations
            .map(|(envelope, _)| envelope.subject().to_owned())
            .collect()
    }

    #[test]
    fn invalid_output_is_replaced_and_keeps_its_place() {
        let mut with_header = output("a", 1);
        with_header.headers.insert("Type".to_owned(), String::new());
        let mut with_many_headers = output("a", 1);
        with_many_headers.headers = (0..17).map(|name| (name.to_string(), String::new())).collect();
        for invalid in [
            output("$tick", 1),
            output("a\n", 1),
            output("a", 0),
            output("a", OPERATION_BYTES_MAX),
            with_header,
            with_many_headers,
        ] {
            let found = subjects(vec![output("", 1), invalid, output("b", 1)]);
            assert_eq!(found, ["", INVALID_SUBJECT, "b"]);
        }
    }

    #[test]
    fn id_follows_from_cause_and_content_but_not_from_the_number() {
        let id = |after, cause: &str, subject, bytes| {
            let emitted = StateMachineOutput {
                cause: cause.to_owned(),
                ..output(subject, bytes)
            };
            let operations = StateMachineOutputBatch::new(after, vec![emitted]).operations;
            let (envelope, _) = operations.unwrap().iter().next().unwrap();
            envelope.derived_id().map(str::to_owned)
        };
        let first = id(1, "timer", "a", 1);
        assert_eq!(id(9, "timer", "a", 1), first);
        for other in [
            id(1, "other", "a", 1),
            id(1, "timer", "b", 1),
            id(1, "timer", "a", 2),
        ] {
            assert_ne!(other, first);
        }
        assert!(id(1, "timer", "", OPERATION_BYTES_MAX).is_some());
        assert_eq!(id(1, "", "a", 1), None);
    }

    #[test]
    fn outputs_fill_one_submission() {
        assert_eq!(subjects(Vec::new()).len(), 0);
        assert_eq!(
            subjects(vec![output("", OPERATION_BYTES_MAX), output("b", 1)]),
            [""]
        );
        assert_eq!(subjects(vec![output("a", 1); 2_000]).len(), OPERATIONS_MAX);
    }

    #[test]
    fn other_encodings_are_refused() {
        for packed in [1, 1 << 16] {
            let outputs = v1::EmittedOutputs {
                after: 0,
                operations: "x".into(),
                packed,
            };
            assert!(StateMachineOutputBatch::decode(outputs).is_err());
        }
    }
}
