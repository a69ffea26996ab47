//! Serves [loads](raftlog_net::streams::loads) from the reader, for `ReadMany` and for `Read`.

use prost::Message as _;
use raftlog_net::budget::MemoryBudgetReservation;
use raftlog_net::streams::loads::EncodedReadOutcome;
use raftlog_proto::v1::ReadResponse;
use raftlog_reads::reader::{
    LogHashVisibility, OperationReader, ReadLane, SubjectReadOutcome, SubjectReadRequest,
};

/// The outcome of each load, and the share of the lane that covers them until they are copied into a body.
pub(super) async fn load(
    reader: &OperationReader,
    loads: &[SubjectReadRequest],
    hashes: LogHashVisibility,
    lane: ReadLane,
) -> (Vec<EncodedReadOutcome>, MemoryBudgetReservation) {
    let loaded = reader.load(loads, hashes, lane).await;
    let published = *reader.log().commit().borrow();
    let outcomes = loaded
        .outcomes
        .into_iter()
        .zip(loads)
        .map(|(outcome, load)| match outcome {
            Ok(SubjectReadOutcome::Loaded {
                operations,
                searched_through,
                expiry,
            }) => {
                let fields = ReadResponse {
                    commit_index: published.max(load.to).0,
                    searched_through: Some(searched_through.0),
                    expired_through: expiry.through.0,
                    expiry_checksum: expiry.checksum,
                    ..ReadResponse::default()
                };
                let response = [&operations[..], &fields.encode_to_vec()[..]].concat();
                EncodedReadOutcome::loaded(response.into())
            }
            Ok(SubjectReadOutcome::NeedsStream) => EncodedReadOutcome::needs_stream(),
            Err(error) => EncodedReadOutcome::failed(&error.into()),
        });
    (outcomes.collect(), loaded.share)
}
