//! Submits operations one after the other.

use std::{
    collections::BTreeMap,
    io::Write as _,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raftlog_client::{AppendError, Client, Committed, Error, Session};
use raftlog_proto::reason;
use raftlog_trace::TraceContext;
use serde::Serialize;

use super::{AppendFlags, SubmitWaitFor, failed_after, short_session};
use crate::{
    operation::attributes,
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat, RecordPrinter},
        text::printable,
    },
};

/// A leader still rejects submissions for up to this long after space was freed: members try a full disk once a second, and report the
/// result with the next heartbeat.
const FREE_SPACE_NOTICE_MAX: Duration = Duration::from_secs(3);
/// Retries after `DISK_FULL` take at most this part of the timeout, so that a disk that stays full is reported early.
const FULL_DISK_TIMEOUT_DIVISOR: u32 = 4;
/// Time between two attempts while disks are full.
const FULL_DISK_RETRY_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Serialize)]
struct SubmittedOperationView<'a> {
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
    outcome: Option<ExecutionOutcomeView>,
    #[serde(flatten)]
    attributes: Option<&'a SubmittedOperationMetadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    trace_id: Option<String>,
}

/// The attributes of an operation that was submitted with `Append`, as far as they are known.
#[derive(Clone, Serialize)]
struct SubmittedOperationMetadata {
    subject: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    headers: BTreeMap<String, String>,
    time: Option<String>,
}

/// A committed operation.
struct CommittedOperation {
    committed: Committed,
    outcome: Option<ExecutionOutcomeView>,
    attributes: Option<SubmittedOperationMetadata>,
}

#[derive(Clone, Copy, Serialize)]
struct ExecutionOutcomeView {
    /// `None` if the leader does not know.
    skipped: Option<bool>,
}

/// Submits each operation and prints its index. With `-o raw` it prints the result instead, if any.
pub(super) async fn run(
    client: &Client,
    format: OutputFormat,
    operations: Vec<Bytes>,
    wait_for: SubmitWaitFor,
    options: &AppendFlags,
    timeout: Duration,
) -> Result<(), CliError> {
    let widths = operations
        .iter()
        .map(|operation| printable(operation).chars().count());
    let width = widths.fold("OPERATION".len(), usize::max);
    let session = short_session(client)?;
    let mut output = BufferedStdout::stdout();
    let mut records = RecordPrinter::new(format);
    let together = if options.is_single() {
        operations.len().max(1)
    } else {
        1
    };
    for (appended, operations) in (0..).zip(operations.chunks(together)) {
        match commit(&session, operations, wait_for, options, timeout).await {
            Ok(responses) => {
                for (response, operation) in responses.iter().zip(operations) {
                    print(&mut output, &mut records, response, operation, width)
                        .map_err(|failure| failure.with_note(&is_committed(response.committed.index)))?;
                }
            }
            Err(error) => {
                let failure = failed_after(&error, appended, &format!("argument {appended}"));

                return Err(if wait_for == SubmitWaitFor::Executed && may_be_stuck(&error) {
                    failure.with_note("`raftctl status` shows whether an executor fails at it")
                } else {
                    failure
                });
            }
        }
    }
    Ok(())
}

/// Whether the operation may still wait for an executor. Only the node's message shows that it was dropped: [`Error`] has no field for it.
fn may_be_stuck(error: &Error) -> bool {
    matches!(error, Error::Unknown { message, .. } if !message.contains("will not be executed"))
}

/// Submits the operations as one submission. It repeats `DISK_FULL` briefly, so that it succeeds right after space was freed.
async fn commit(
    session: &Session,
    operations: &[Bytes],
    wait_for: SubmitWaitFor,
    options: &AppendFlags,
    timeout: Duration,
) -> Result<Vec<CommittedOperation>, Error> {
    let retries_end = Instant::now() + FREE_SPACE_NOTICE_MAX.min(timeout / FULL_DISK_TIMEOUT_DIVISOR);
    loop {
        let responses = match operations {
            [operation] if options.is_plain() => submit(session, operation, wait_for)
                .await
                .map(|response| vec![response]),
            _ => append(session, operations, wait_for, options).await,
        };
        let is_full = matches!(&responses, Err(Error::Refused { reason, .. }) if reason == reason::DISK_FULL);
        if !is_full || Instant::now() >= retries_end {
            return responses;
        }
        tokio::time::sleep(FULL_DISK_RETRY_INTERVAL).await;
    }
}

async fn submit(
    session: &Session,
    operation: &Bytes,
    wait_for: SubmitWaitFor,
) -> Result<CommittedOperation, Error> {
    let (committed, outcome) = match wait_for {
        SubmitWaitFor::Committed => (session.submit(operation.clone()).await?, None),
        SubmitWaitFor::Executed => {
            let receipt = session
                .submit_with_receipt(operation.clone(), raftlog_client::WaitFor::Executed)
                .await?;
            let skipped = receipt.skipped;
            (receipt.committed, Some(ExecutionOutcomeView { skipped }))
        }
    };
    Ok(CommittedOperation {
        committed,
        outcome,
        attributes: None,
    })
}

/// Appends the operations as one submission, and returns a response for each.
async fn append(
    session: &Session,
    operations: &[Bytes],
    wait_for: SubmitWaitFor,
    options: &AppendFlags,
) -> Result<Vec<CommittedOperation>, Error> {
    let append = options
        .append(operations.iter().cloned())
        .wait_for(match wait_for {
            SubmitWaitFor::Committed => raftlog_client::WaitFor::Committed,
            SubmitWaitFor::Executed => raftlog_client::WaitFor::Executed,
        });
    let appended = match session.append(append).await {
        // A skipped operation is no error here. The output reports it, as it does for an operation without a subject.
        Err(AppendError::GivenUp { appended, cause, .. }) if cause == "skipped" => *appended,
        outcome => outcome?,
    };
    let given = SubmittedOperationMetadata {
        subject: options.subject.clone().unwrap_or_default(),
        tags: options.tags.sorted().into_iter().map(str::to_owned).collect(),
        headers: options.headers(),
        time: appended.time_micros.and_then(attributes::time),
    };
    let responses = (0..operations.len()).map(|position| {
        let execution = appended.results.get(position);
        CommittedOperation {
            committed: Committed {
                index: appended.first_index.saturating_add(position as u64),
                term: appended.term,
                leader_node: appended.leader_node,
                leader_address: appended.leader_address.clone(),
                result: execution.and_then(|execution| execution.result.clone()),
            },
            outcome: (wait_for == SubmitWaitFor::Executed).then(|| ExecutionOutcomeView {
                skipped: execution.and_then(|execution| execution.skipped),
            }),
            attributes: Some(given.clone()),
        }
    });
    Ok(responses.collect())
}

fn is_committed(index: u64) -> String {
    format!("the operation is committed, at index {index}: submitting it again would append it twice")
}

fn print(
    output: &mut BufferedStdout,
    records: &mut RecordPrinter,
    response: &CommittedOperation,
    operation: &[u8],
    width: usize,
) -> Result<(), CliError> {
    let Committed {
        index,
        term,
        leader_node,
        leader_address,
        result,
    } = &response.committed;
    let outcome = response.outcome;
    let submitted = SubmittedOperationView {
        index: *index,
        term: *term,
        leader_node: *leader_node,
        leader_address,
        operation: printable(operation),
        result: result.as_deref().map(printable),
        outcome,
        attributes: response.attributes.as_ref(),
        trace_id: TraceContext::current().map(|context| context.trace_id()),
    };
    let mut cells = vec![
        ("INDEX", 8, index.to_string()),
        ("TERM", 6, term.to_string()),
        ("LEADER", 6, leader_node.to_string()),
        ("OPERATION", width, printable(operation)),
    ];
    if let Some(ExecutionOutcomeView { skipped }) = outcome {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_operation_waits_for_no_executor() {
        for (why, expected) in [
            ("was not executed in time: the executor fails", true),
            ("it was parked and then dropped, and will not be executed", false),
        ] {
            let error = Error::Unknown {
                reason: reason::NOT_EXECUTED.to_owned(),
                message: format!("operation 7 is committed, but {why}"),
            };
            assert_eq!(may_be_stuck(&error), expected, "{why}");
        }
    }
}
