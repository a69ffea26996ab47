//! The outputs of a state machine, which version 3 of the service adds.

use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::StateMachineOutputsRequest;
use raftlog_proto::v1::state_machine_client::StateMachineClient;
use raftlog_replicate_log::{LogOperation, StateMachineOutputBatch};
use tokio::time::timeout;
use tonic::transport::Channel;

use super::{StateMachineFailure, first_line};

/// The first version with outputs.
pub(super) const VERSION: u32 = 3;
/// Timeout for a fetch.
const FETCH_MAX: Duration = Duration::from_secs(30);

/// The number of the newest output, as a state machine of that version reports it.
pub(super) fn last(version: u32, last_output: u64) -> u64 {
    if version >= VERSION { last_output } else { 0 }
}

/// Whether a state machine of that version must not get the operation, because it would take an output for a client's command.
pub(super) fn is_withheld(version: u32, operation: &LogOperation) -> bool {
    let attributes = operation.attributes.as_ref();
    version < VERSION && attributes.is_some_and(|attributes| attributes.submitter.is_state_machine())
}

/// The failure at an operation that is withheld.
pub(super) fn too_old(version: u32, index: OperationIndex) -> StateMachineFailure {
    let message = format!(
        "the operation is an output, which needs version {VERSION} of the service StateMachine, and it speaks version {version}: run \
         a state machine that supports outputs"
    );
    StateMachineFailure::at(index, message)
}

/// Fetches the outputs that follow the number `after`. The error is one line.
pub(super) async fn fetch(
    mut client: StateMachineClient<Channel>,
    after: u64,
) -> Result<StateMachineOutputBatch, String> {
    let asking = client.outputs(StateMachineOutputsRequest { after });
    match timeout(FETCH_MAX, asking).await {
        Ok(Ok(response)) => Ok(StateMachineOutputBatch::new(after, response.into_inner().outputs)),
        Ok(Err(status)) => Err(format!(
            "Outputs failed: {}: {}",
            status.code(),
            first_line(status.message())
        )),
        Err(_) => Err(format!("no answer to Outputs within {FETCH_MAX:?}")),
    }
}
