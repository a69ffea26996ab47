//! Prints committed operations, in the same way for `watch`, `get` and `archive read`.

use raftlog_proto::v1::LoggedOperation;
use serde::Serialize;

use crate::{
    failure::Failure,
    output::{Output, Records},
    text,
};

/// A committed operation. Data that is not UTF-8 is printed in hex, so that no byte is lost.
#[derive(Serialize)]
struct OperationView {
    index: u64,
    term: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    operation_hex: Option<String>,
    /// The argument for `--resume`; only with the last operation of each batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    resume_token: Option<String>,
}

pub(crate) fn print(
    operation: &LoggedOperation,
    resume_token: Option<String>,
    output: &mut Output,
    records: &mut Records,
) -> Result<(), Failure> {
    let LoggedOperation {
        index, term, data, ..
    } = operation;
    let cells = [
        ("INDEX", 8, index.to_string()),
        ("TERM", 6, term.to_string()),
        ("OPERATION", 0, text::printable(data)),
    ];
    records.record(output, &view(operation, resume_token), &cells, data)
}

fn view(operation: &LoggedOperation, resume_token: Option<String>) -> OperationView {
    let utf8 = std::str::from_utf8(&operation.data).ok();
    let hex = || hex::encode(&operation.data);
    OperationView {
        index: operation.index,
        term: operation.term,
        operation: utf8.map(str::to_owned),
        operation_hex: utf8.is_none().then(hex),
        resume_token,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_contains_every_byte_of_the_operation() {
        for (data, token, expected) in [
            (&b"a\nb"[..], None, r#"{"index":7,"term":2,"operation":"a\nb"}"#),
            (
                b"\xff\x00",
                None,
                r#"{"index":7,"term":2,"operation_hex":"ff00"}"#,
            ),
            (
                b"c",
                Some("1.f"),
                r#"{"index":7,"term":2,"operation":"c","resume_token":"1.f"}"#,
            ),
        ] {
            let operation = LoggedOperation {
                index: 7,
                term: 2,
                data: data.to_vec().into(),
                running_hash: 5,
                ..Default::default()
            };
            assert_eq!(
                serde_json::to_string(&view(&operation, token.map(str::to_owned))).unwrap(),
                expected
            );
        }
    }
}
