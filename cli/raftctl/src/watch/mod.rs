//! `watch` and `get`: print committed operations.

mod last;
mod resume_file;

use raftlog_client::{Batch, Error, OperationLog, Options, Watch};
use raftlog_proto::v1::LoggedOperation;
use serde::Serialize;

use crate::{
    args::{Common, GetArgs, WatchArgs},
    failure::Failure,
    output::{Output, Records},
    replicators, text,
};
use resume_file::ResumeFile;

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

/// Prints committed operations, up to the present or continuously.
pub(crate) async fn run(common: &Common, arguments: &WatchArgs) -> Result<(), Failure> {
    let options = Options {
        timeout: arguments.timeout,
        ..Options::default()
    };
    let replicators = replicators::find(common, arguments.timeout).await?.endpoints;
    let log = common.log_of(replicators.clone(), options)?;
    let file = arguments.resume_file.as_deref().map(ResumeFile::new);
    let stored = file.as_ref().map_or(Ok(None), ResumeFile::token)?;
    let is_stored = stored.is_some();
    let token = arguments.resume.clone().or(stored);
    let (from, mut to) = (arguments.from, arguments.to.unwrap_or(u64::MAX));
    let start = match arguments.last {
        Some(count) => {
            let last = last::committed_index(&log, &replicators, arguments).await?;
            if !arguments.follow {
                to = to.min(last);
            }
            Start::Held(last.saturating_sub(count) + 1)
        }
        None => from.map_or(Start::Held(1), Start::Exactly),
    };
    let start = token.map_or(start, Start::After);
    let mut remaining = arguments.limit.unwrap_or(u64::MAX);
    if matches!(start, Start::Exactly(from) | Start::Held(from) if from > to) {
        return Ok(());
    }
    let begun = begin(&log, arguments, start).await;
    let (mut watch, mut next) = begun.map_err(|failure| match &file {
        Some(file) if is_stored => failure.with_note(&file.origin()),
        _ => failure,
    })?;
    let (mut output, mut records) = (Output::stdout(), Records::new(common.output));
    while let Some(batch) = next {
        let last = batch.operations.last().map(|last| last.index);
        for operation in &batch.operations {
            if operation.index > to || remaining == 0 {
                return output.flush();
            }
            remaining -= 1;
            let token = batch
                .resume_token
                .clone()
                .filter(|_| Some(operation.index) == last);
            print(operation, token, &mut output, &mut records)?;
        }
        if last >= Some(to) || remaining == 0 {
            break;
        }
        if arguments.follow {
            output.flush()?;
        }
        // The position is stored after the output, so that a crash in between repeats operations instead of losing them.
        if let Some(file) = &file {
            output.sync()?;
            file.store(batch.resume_token.as_deref())?;
        }
        next = watch.next().await?;
    }
    output.flush()
}

/// The place in the log where a watch starts.
enum Start {
    /// After the operations that were read with this token.
    After(String),
    /// At this index. It is an error if the operation is no longer held.
    Exactly(u64),
    /// At this index, or at the first later operation that is still held.
    Held(u64),
}

/// Starts a watch and waits for its first batch.
async fn begin(
    log: &OperationLog,
    arguments: &WatchArgs,
    start: Start,
) -> Result<(Watch, Option<Batch>), Failure> {
    let (mut from, is_exact) = match start {
        Start::After(token) => {
            let mut watch = log.resume(token, !arguments.follow, arguments.stale);
            let first = watch.next().await?;
            return Ok((watch, first));
        }
        Start::Exactly(from) => (from, true),
        Start::Held(from) => (from, false),
    };
    loop {
        let mut watch = log.watch(from, !arguments.follow, arguments.stale);
        match watch.next().await {
            Err(Error::NoLongerHeld { first_index, .. }) if !is_exact && first_index > from => {
                eprintln!(
                    "raftctl: starting at index {first_index}, as the replicators have dropped earlier operations; their --retain flags \
                     say how many they keep"
                );
                from = first_index;
            }
            first => return Ok((watch, first?)),
        }
    }
}

/// Prints the operation with an index.
pub(crate) async fn get(common: &Common, arguments: &GetArgs) -> Result<(), Failure> {
    let GetArgs {
        index,
        stale,
        timeout,
    } = *arguments;
    let options = Options {
        timeout,
        ..Options::default()
    };
    let log = common.log_of(replicators::find(common, timeout).await?.endpoints, options)?;
    let found = log.read(index, index, stale).next().await?;
    let operations = found.map(|batch| batch.operations).unwrap_or_default();
    let operation = operations.first().ok_or_else(|| {
        Failure::failed(format!(
            "there is no operation {index} yet; see the last with `raftctl watch --last 1`"
        ))
    })?;
    let (mut output, mut records) = (Output::stdout(), Records::new(common.output));
    print(operation, None, &mut output, &mut records)?;
    output.flush()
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
            };
            assert_eq!(
                serde_json::to_string(&view(&operation, token.map(str::to_owned))).unwrap(),
                expected
            );
        }
    }
}
