//! `archive read`.

use raftlog_archive::{Store, object::Head, operations, segment::Operation};
use raftlog_proto::v1::LoggedOperation;

use super::{args::ReadArgs, cluster};
use crate::{
    common::Common,
    failure::Failure,
    logged_operation,
    output::{Output, Records},
};

pub(super) async fn run(common: &Common, store: &Store, arguments: &ReadArgs) -> Result<(), Failure> {
    let cluster = cluster(store, arguments.cluster).await?;
    let contents = store.contents(cluster).await?;
    let end = match store.end(cluster, &contents).await {
        Ok(end) => end.index,
        Err(error) if error.is_temporary() => return Err(error.into()),
        // The last object is corrupt. The read fails when it gets there.
        Err(_) => u64::MAX,
    };
    let oldest = contents.log.iter().find(|listed| !listed.is_gap());
    let first = arguments
        .first
        .unwrap_or(oldest.map_or(end.saturating_add(1), |listed| listed.first));
    let last = arguments.last.unwrap_or(end).min(end);
    if first > last {
        return Err(Failure::failed(format!(
            "{} has no operations in that range: 'raftctl archive list' shows those that it has",
            store.url()
        )));
    }
    let (mut output, mut records) = (Output::stdout(), Records::new(common.output));
    let mut print = |_: &Head, operations: Vec<Operation>| {
        for Operation {
            place, term, data, ..
        } in operations
        {
            let operation = LoggedOperation {
                index: place.index,
                term,
                running_hash: place.running_hash,
                data,
            };
            logged_operation::print(&operation, None, &mut output, &mut records)?;
        }
        output.flush()
    };
    operations::read(store, (cluster, &contents), first..=last, None, &mut print).await
}
