//! Reads the groups of a consumer that have pending operations, for `consumer groups`, `erase` and the web UI.

use std::collections::BTreeMap;

use raftlog_client::{Client, Error};
use raftlog_proto::v1::{Group, ListGroupsRequest, ListGroupsResponse};
use raftlog_time::UnixMicros;

/// The largest page of the leader.
const PAGE_GROUPS: u32 = 10_000;

/// Reads pages until it has `limit` groups whose oldest pending operation is after the index `after`. A group that has made progress between
/// two pages is in both, and the later entry counts.
pub(crate) async fn list(
    client: &Client,
    name: &str,
    after: u64,
    limit: usize,
) -> Result<ListGroupsResponse, Error> {
    let mut by_name = BTreeMap::new();
    let mut next = Some(after);
    while let Some(after_index) = next.filter(|_| by_name.len() < limit) {
        let missing = u32::try_from(limit - by_name.len()).unwrap_or(u32::MAX);
        let request = ListGroupsRequest {
            name: name.to_owned(),
            after_index,
            limit: missing.min(PAGE_GROUPS),
        };
        let page = client.list_groups(request).await?;
        next = continuation(&page, after_index);
        by_name.extend(page.groups.into_iter().map(|group| (group.name.clone(), group)));
    }
    let mut groups: Vec<Group> = by_name.into_values().collect();
    groups.sort_by_key(|group| group.oldest_pending_index);
    Ok(ListGroupsResponse {
        groups,
        more: next.is_some(),
    })
}

/// The index after which the list continues, if this page began after the index `after`; `None` at its end.
pub(crate) fn continuation(page: &ListGroupsResponse, after: u64) -> Option<u64> {
    let last = page.groups.last()?.oldest_pending_index;
    (page.more && last > after).then_some(last)
}

/// The age of the oldest pending operation of a group; `None` if its time is not known.
pub(crate) fn age_milliseconds(group: &Group, now: UnixMicros) -> Option<u64> {
    let time = Some(group.oldest_pending_time_micros).filter(|time| *time > 0)?;
    u64::try_from((now - UnixMicros(time)).as_millis()).ok()
}
