//! Submits operations one after the other.

use std::io::Write as _;

use bytes::Bytes;
use raftlog_client::{Client, Committed, Error};
use raftlog_trace::TraceContext;
use serde::Serialize;

use super::{WaitFor, failed_after};
use crate::{
    failure::Failure,
    output::{Format, Output, Records},
    text::printable,
};

#[derive(Serialize)]
struct Submitted<'a> {
    index: u64,
    term: u64,
    leader_node: u32,
    leader_address: &'a str,
    /// Escaped and truncated.
    operation: String,
    /// Escaped and truncated; `None` without `--wait-for executed`, or if the executor returns no results.
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<String>,
    /// `None` without `--wait-for executed`.
    #[serde(flatten)]
    outcome: Option<Outcome>,
    #[serde(skip_serializing_if = "Option::is_none")]
    trace_id: Option<String>,
}

#[derive(Clone, Copy, Serialize)]
struct Outcome {
    /// `None` if the leader does not know.
    skipped: Option<bool>,
}

/// Submits each operation and prints its index. With `-o raw` it prints the result instead, if any.
pub(super) async fn run(
    client: &Client,
    format: Format,
    operations: Vec<Bytes>,
    wait_for: WaitFor,
) -> Result<(), Failure> {
    let widths = operations
        .iter()
        .map(|operation| printable(operation).chars().count());
    let width = widths.fold("OPERATION".len(), usize::max);
    // A random ID is sufficient for a short session, and saves the request that would open a session.
    let session = client.session(format!("raftctl-{:032x}", rand::random::<u128>()), 1)?;
    let (mut output, mut records) = (Output::stdout(), Records::new(format));
    for (appended, operation) in (0..).zip(operations) {
        let answer = match wait_for {
            WaitFor::Committed => session
                .submit(operation.clone())
                .await
                .map(|committed| (committed, None)),
            WaitFor::Executed => session
                .submit_with_receipt(operation.clone(), raftlog_client::WaitFor::Executed)
                .await
                .map(|receipt| {
                    let skipped = receipt.skipped;
                    (receipt.committed, Some(Outcome { skipped }))
                }),
        };
        match answer {
            Ok((committed, outcome)) => print(
                &mut output,
                &mut records,
                (&committed, outcome),
                (&operation, width),
            )
            .map_err(|failure| failure.with_note(&is_committed(committed.index)))?,
            Err(error) => {
                let failure = failed_after(&error, appended, &format!("argument {appended}"));
                let may_be_stuck = wait_for == WaitFor::Executed && matches!(error, Error::Unknown { .. });
                return Err(if may_be_stuck {
                    failure.with_note("`raftctl status` shows whether an executor fails at it")
                } else {
                    failure
                });
            }
        }
    }
    Ok(())
}

fn is_committed(index: u64) -> String {
    format!("the operation is committed, at index {index}: submitting it again would append it twice")
}

fn print(
    output: &mut Output,
    records: &mut Records,
    (committed, outcome): (&Committed, Option<Outcome>),
    (operation, width): (&[u8], usize),
) -> Result<(), Failure> {
    let Committed {
        index,
        term,
        leader_node,
        leader_address,
        result,
    } = committed;
    let submitted = Submitted {
        index: *index,
        term: *term,
        leader_node: *leader_node,
        leader_address,
        operation: printable(operation),
        result: result.as_deref().map(printable),
        outcome,
        trace_id: TraceContext::current().map(|context| context.trace_id()),
    };
    let mut cells = vec![
        ("INDEX", 8, index.to_string()),
        ("TERM", 6, term.to_string()),
        ("LEADER", 6, leader_node.to_string()),
        ("OPERATION", width, printable(operation)),
    ];
    if let Some(Outcome { skipped }) = outcome {
        let remark = match skipped {
            Some(true) => "(skipped)",
            Some(false) => "",
            None => "(unknown)",
        };
        let result = submitted.result.as_deref().unwrap_or(remark);
        cells.push(("RESULT", 0, result.to_owned()));
    }
    let index = index.to_string();
    let raw = result.as_deref().unwrap_or(index.as_bytes());
    records.record(output, &submitted, &cells, raw)?;
    output.flush()?;
    if outcome.is_some_and(|outcome| outcome.skipped == Some(true)) {
        // A closed stderr does not matter.
        let _ = writeln!(
            std::io::stderr(),
            "raftctl: operation {index} is committed, but was skipped: the leader's replicator gave it up, and has the error in its dead letters"
        );
    }
    Ok(())
}
