//! `Append` and reads by subject with the generated clients, without retries.

use crate::address::ServiceAddress;
use crate::api;
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::{
    AppendRequest, AppendSubmission, Condition, LoggedOperation, NewOperation, ReadRequest, SubmissionOutcome,
};
use tonic::Status;
use tonic::transport::Channel;

/// A submission with these subjects and data, and conditions with these subjects and `unchanged_since`.
pub fn submission(operations: &[(&str, &str)], conditions: &[(&str, u64)]) -> AppendSubmission {
    let operations = operations.iter().map(|&(subject, data)| NewOperation {
        data: data.to_owned().into(),
        subject: subject.to_owned(),
        ..NewOperation::default()
    });
    let conditions = conditions.iter().map(|&(subject, unchanged_since)| Condition {
        subject: subject.to_owned(),
        unchanged_since,
        ..Default::default()
    });
    AppendSubmission {
        operations: operations.collect(),
        conditions: conditions.collect(),
        ..AppendSubmission::default()
    }
}

/// A request without a session.
pub fn request(submissions: impl Into<Vec<AppendSubmission>>) -> AppendRequest {
    AppendRequest {
        submissions: submissions.into(),
        ..AppendRequest::default()
    }
}

/// Sends a request to a node, and returns the outcomes.
///
/// # Errors
/// The error of the call.
pub async fn append(
    at: impl Into<ServiceAddress>,
    request: AppendRequest,
) -> Result<Vec<SubmissionOutcome>, Status> {
    Ok(api::operations(at).append(request).await?.into_inner().outcomes)
}

/// The operations of a read, and the last `searched_through`.
///
/// # Errors
/// The server's error.
pub async fn read(
    client: &mut OperationLogClient<Channel>,
    request: ReadRequest,
) -> Result<(Vec<LoggedOperation>, Option<u64>), Status> {
    let mut stream = api::call(client.read(request)).await?;
    let mut operations = Vec::new();
    let mut searched_through = None;
    while let Some(message) = stream.message().await? {
        operations.extend(message.operations);
        searched_through = message.searched_through;
    }
    Ok((operations, searched_through))
}

/// All operations of a replicator with their attributes, by a linearizable read.
///
/// # Panics
/// When the replicator does not respond in time.
pub async fn log(at: ServiceAddress) -> Vec<LoggedOperation> {
    let request = ReadRequest {
        from_index: 1,
        ..ReadRequest::default()
    };
    crate::wait::eventually("the log of a replicator", async || {
        let read = read(&mut api::operation_log(at), request.clone()).await;
        read.map(|(operations, _)| operations)
            .map_err(|status| status.to_string())
    })
    .await
}
