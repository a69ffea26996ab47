//! `archive read`.

use raftlog_archive::{Store, contents::Contents, object::Head, operations, segment::Operation};
use raftlog_proto::v1::LoggedOperation;

use super::{args::ReadArgs, cluster};
use crate::{
    common::Common,
    failure::Failure,
    logged_operation,
    output::{Output, Records},
};

pub(super) fn check_range(arguments: &ReadArgs) -> Result<(), Failure> {
    match (arguments.first, arguments.last) {
        (Some(first), Some(last)) if first > last => Err(Failure::usage(format!(
            "--first {first} is after --last {last}, and both are indexes: exchange them, or use --tail N for the last N operations"
        ))),
        _ => Ok(()),
    }
}

pub(super) async fn run(common: &Common, store: &Store, arguments: &ReadArgs) -> Result<(), Failure> {
    let cluster = cluster(store, arguments.cluster).await?;
    let contents = store.contents(cluster).await?;
    let end = match store.end(&contents).await {
        Ok(end) => end.index,
        // The count has no end to begin at.
        Err(error) if error.is_temporary() || (arguments.tail.is_some() && arguments.last.is_none()) => {
            return Err(error.into());
        }
        // The last object is corrupt. The read fails when it gets there.
        Err(_) => u64::MAX,
    };
    let oldest = contents.log.iter().find(|listed| !listed.is_gap());
    let first = arguments
        .first
        .unwrap_or(oldest.map_or(end.saturating_add(1), |listed| listed.first));
    let last = arguments.last.unwrap_or(end).min(end);
    let first = arguments
        .tail
        .map_or(first, |count| first_of_tail(&contents, count, last).max(first));
    if first > last {
        return Err(Failure::failed(format!(
            "{} has no operations in that range: 'raftctl archive list --from URL' shows those that it has",
            store.url()
        )));
    }
    let mut output = Output::stdout();
    let mut records = Records::new(common.output);
    let mut print = |_: &Head, operations: Vec<Operation>| {
        for operation in operations {
            logged_operation::print(&LoggedOperation::from(operation), None, &mut output, &mut records)?;
        }
        output.flush()
    };
    operations::read(store, &contents, first..=last, None, &mut print).await
}

/// The first of the `count` operations that end with `last`, or else the first after a gap among them.
fn first_of_tail(contents: &Contents, count: u64, last: u64) -> u64 {
    let first = last.saturating_sub(count) + 1;
    let objects = contents.covering(&(first..=last)).iter();
    let oldest = objects.rev().take_while(|listed| !listed.is_gap()).last();
    oldest.map_or(last.saturating_add(1), |listed| listed.first.max(first))
}

#[cfg(test)]
mod tests {
    use raftlog_archive::{
        contents::Listed,
        names::LogName,
        object::{Format, HEAD_BYTES},
    };

    use super::*;

    #[test]
    fn tail_begins_after_the_last_gap() {
        let log = [(1, 500), (11, HEAD_BYTES as u64), (21, 500), (31, 500)];
        let contents = Contents {
            log: log
                .map(|(first, bytes)| {
                    Listed::whole(
                        LogName {
                            format: Format::Plain,
                            first,
                        },
                        bytes,
                    )
                })
                .into(),
            ..Contents::default()
        };
        for (count, last, first) in [
            (3, 40, 38),
            (15, 40, 26),
            (99, 40, 21),
            (3, 10, 8),
            (99, 10, 1),
            (3, 15, 16),
        ] {
            assert_eq!(
                first_of_tail(&contents, count, last),
                first,
                "{count} up to {last}"
            );
        }
    }
}
