//! `query`: queries the executor.

use std::{ffi::OsString, os::unix::ffi::OsStrExt as _, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use clap::Args;
use raftlog_client::QueryAnswer;
use serde::Serialize;

use crate::{
    settings::{common::CommandContext, flags::duration},
    terminal::{
        failure::CliError,
        output::{BufferedStdout, RecordPrinter},
        text,
    },
};

#[derive(Clone, Debug, Args)]
pub(crate) struct QueryArgs {
    /// Query for the executor; the executors `log` and `none` answer "last" and operation indexes with an operation
    #[arg(value_name = "QUERY")]
    query: OsString,
    /// Answer from the state of any replicator, which may lag behind the leader
    #[arg(long)]
    stale: bool,
    /// Time limit, including retries
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

/// A response. A result that is not UTF-8 is printed in hex, and in base64 as by the HTTP API, so that no byte is lost.
#[derive(Serialize)]
struct QueryResponseView {
    index: u64,
    term: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result_hex: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result_base64: Option<String>,
}

/// Prints the response, and the last operation that was executed before it.
pub(crate) async fn run(common: &CommandContext, arguments: &QueryArgs) -> Result<(), CliError> {
    let client = common.client_with_timeout(arguments.timeout)?;
    let query = Bytes::copy_from_slice(arguments.query.as_bytes());
    let response = client.query(query, arguments.stale).await?;
    let cells = [
        ("INDEX", 8, response.index.to_string()),
        ("TERM", 6, response.term.to_string()),
        ("RESULT", 0, text::printable(&response.result)),
    ];
    let mut output = BufferedStdout::stdout();
    let mut records = RecordPrinter::new(common.output);
    records.record(&mut output, &view(&response), &cells, &response.result)?;
    output.flush()
}

fn view(response: &QueryAnswer) -> QueryResponseView {
    let utf8 = std::str::from_utf8(&response.result).ok();
    let hex = || hex::encode(&response.result);
    QueryResponseView {
        index: response.index,
        term: response.term,
        result: utf8.map(str::to_owned),
        result_hex: utf8.is_none().then(hex),
        result_base64: utf8.is_none().then(|| STANDARD.encode(&response.result)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_contains_every_byte_of_the_result() {
        for (result, expected) in [
            (&b"a\nb"[..], r#"{"index":7,"term":2,"result":"a\nb"}"#),
            (b"", r#"{"index":7,"term":2,"result":""}"#),
            (
                b"\xff\x00",
                r#"{"index":7,"term":2,"result_hex":"ff00","result_base64":"/wA="}"#,
            ),
        ] {
            let response = QueryAnswer {
                result: Bytes::copy_from_slice(result),
                index: 7,
                term: 2,
            };
            assert_eq!(serde_json::to_string(&view(&response)).unwrap(), expected);
        }
    }
}
