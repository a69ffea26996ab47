//! The expired operations that the request of a read or watch lets it pass over.

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::{ReadRequest, WatchRequest};
use raftlog_reads::reader::{ExpiredReadPolicy, ReportedExpiry};
use raftlog_reads::subjects::OperationFilter;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use tonic::Status;

use super::wire;

pub(super) fn policy_of_read(read: &ReadRequest, filter: Option<&OperationFilter>) -> ExpiredReadPolicy {
    let is_from_beginning = read.from_index <= 1 && read.since_micros == 0 && read.expired_through.is_none();
    if read.skip_expired {
        ExpiredReadPolicy::SkipAll
    } else if filter.is_some() && (is_from_beginning || read.last > 0) {
        ExpiredReadPolicy::SkipInitial
    } else {
        policy_of_continuation(OperationIndex(read.expired_through()), read.expiry_checksum)
    }
}

pub(super) fn policy_of_watch(
    watch: &WatchRequest,
    filter: Option<&OperationFilter>,
) -> Result<ExpiredReadPolicy, Status> {
    if watch.with_holes && filter.is_some() {
        return Err(wire::invalid("give with_holes or a filter, not both"));
    }
    let is_continued = !watch.resume_token.is_empty() || watch.expired_through.is_some();
    let is_from_beginning = watch.from_index <= 1 && watch.since_micros == 0 && !is_continued;
    Ok(if watch.with_holes {
        ExpiredReadPolicy::ReturnHoles
    } else if watch.skip_expired {
        ExpiredReadPolicy::SkipAll
    } else if filter.is_some() && is_from_beginning {
        ExpiredReadPolicy::SkipInitial
    } else {
        policy_of_continuation(OperationIndex(watch.expired_through()), watch.expiry_checksum)
    })
}

fn policy_of_continuation(through: OperationIndex, checksum: u64) -> ExpiredReadPolicy {
    if through == OperationIndex(0) {
        ExpiredReadPolicy::REJECT
    } else {
        ExpiredReadPolicy::SkipReported(ReportedExpiry { through, checksum })
    }
}

/// Whether a watch selects subjects of which some have expired, so that more may have by now.
pub(super) fn overlaps_cutoff(watch: &WatchRequest, cutoffs: &ExpiryCutoffs) -> bool {
    let of_subjects = watch.subjects.iter().map(|subject| cutoffs.of_subject(subject));
    let of_prefixes = watch
        .subject_prefixes
        .iter()
        .map(|prefix| cutoffs.highest_overlapping(prefix));
    let highest = of_subjects.chain(of_prefixes).max();
    highest.unwrap_or_else(|| cutoffs.highest()).0 > 0
}
