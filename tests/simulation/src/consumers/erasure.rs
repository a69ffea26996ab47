//! Consumers apply erasures: no lease has erased data, and the errors that quote them vanish.

use raftlog_consumer_model::calls::Response;
use raftlog_consumer_model::stored::StoredConsumer;
use raftlog_consumers::ConsumerEffect;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::LoggedOperation;

use super::{ConsumerSimWorld, decode};
use crate::coverage::CoveragePoint;
use crate::secrets;
use crate::violation::{InvariantResult, check_invariant};

/// The error of a worker that fails at an operation with a secret.
pub(super) fn quoting(operation: &LoggedOperation) -> Option<String> {
    let secret = secrets::at_start(&operation.data)?;
    Some(format!("{} has {secret}", operation.index))
}

fn quoted_index(error: &str) -> Option<u64> {
    error.split_once(' ')?.0.parse().ok()
}

impl ConsumerSimWorld {
    /// An operation that an error in the committed table quotes.
    pub(crate) fn quoted_operation(&self) -> Option<u64> {
        let consumers = decode(self.table()).ok()?;
        let mut rows = consumers.values().flat_map(|stored| stored.rows.values());
        rows.find_map(|row| quoted_index(&row.error))
    }
}

/// Checks the effects of a poll with this commit index.
pub(super) fn check_leases(
    effects: &[ConsumerEffect],
    commit: OperationIndex,
    world: &ConsumerSimWorld,
) -> InvariantResult {
    for effect in effects {
        let ConsumerEffect::Respond(_, Ok(Response::Pull(response))) = effect else {
            continue;
        };
        for operation in response.leases.iter().flat_map(|lease| &lease.operations) {
            let erasure = world.log.erasure_of(operation.index);
            check_invariant(
                erasure.is_none_or(|erasure| erasure > commit),
                "no lease has erased data",
                || {
                    format!(
                        "operation {} is leased at the commit index {commit}, despite {erasure:?}",
                        operation.index
                    )
                },
            )?;
        }
    }
    Ok(())
}

/// Checks that no error quotes data of the erasures that a consumer claims to have applied.
pub(super) fn check_errors(stored: &StoredConsumer, world: &mut ConsumerSimWorld) -> InvariantResult {
    for row in stored.rows.values() {
        if let Some(erasure) = quoted_index(&row.error).and_then(|index| world.log.erasure_of(index)) {
            world.coverage.count(CoveragePoint::ErrorQuotesErased);
            check_invariant(erasure > stored.erasure, "no error quotes erased data", || {
                format!("{row:?} remains after erasure {erasure}: {stored:?}")
            })?;
        }
    }
    Ok(())
}
