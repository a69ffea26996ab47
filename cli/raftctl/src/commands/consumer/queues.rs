//! Lists the queues of a consumer, and drops their operations.

use std::collections::BTreeMap;

use raftlog_client::{Client, Error};
use raftlog_proto::v1::{ListQueuesRequest, Queue, QueueState};

use crate::terminal::{failure::CliError, text::count};

/// The maximum number of queues of a consumer, so that only long subjects and errors need a second page.
const PAGE_QUEUES: u32 = 10_000;

/// Reads all pages. A queue that has made progress between two pages is in both, and the later entry counts.
pub(super) async fn list(client: &Client, mut request: ListQueuesRequest) -> Result<Vec<Queue>, Error> {
    request.limit = PAGE_QUEUES;
    let mut by_subject = BTreeMap::new();
    loop {
        let page = client.list_queues(request.clone()).await?;
        let last = page.queues.last().map(|queue| queue.index);
        by_subject.extend(
            page.queues
                .into_iter()
                .map(|queue| (queue.subject.clone(), queue)),
        );
        match last.filter(|last| page.more && *last > request.after_index) {
            Some(last) => request.after_index = last,
            None => break,
        }
    }
    let mut queues: Vec<Queue> = by_subject.into_values().collect();
    queues.sort_by_key(|queue| queue.index);
    Ok(queues)
}

/// Drops the operations that have failed. Returns their number, and a line for a reader.
pub(super) async fn drop_failed(
    client: &Client,
    name: &str,
    indexes: Vec<u64>,
) -> Result<(u32, String), CliError> {
    let given = indexes.len();
    // After the drop, the queue has another index.
    let leased = first_leased(client, name, &indexes).await;
    let dropped = client.drop_operations(name, indexes).await?;
    let mut line = summary(name, dropped, given, "has failed");
    if let Some(index) = leased {
        line += &format!(
            "\nA worker has the lease of operation {index}, and its queue waits for that attempt; if the handler hangs, run `raftctl \
             consumer drop {name} {index} --force`"
        );
    }
    Ok((dropped, line))
}

/// Drops the operations that have failed or are leased, and ends their leases. Returns their number, and a line for a reader.
pub(super) async fn drop_by_force(
    client: &Client,
    name: &str,
    indexes: Vec<u64>,
) -> Result<(u32, String), CliError> {
    let given = indexes.len();
    let dropped = client.force_drop_operations(name, indexes).await?;
    Ok((dropped, summary(name, dropped, given, "has failed or is leased")))
}

/// The first of these operations with which a running lease begins. It is only for a hint, so an error counts as none.
async fn first_leased(client: &Client, name: &str, indexes: &[u64]) -> Option<u64> {
    let request = ListQueuesRequest {
        name: name.to_owned(),
        state: QueueState::Leased.into(),
        ..ListQueuesRequest::default()
    };
    let leased = list(client, request).await.ok()?;
    leased
        .iter()
        .map(|queue| queue.index)
        .find(|index| indexes.contains(index))
}

fn summary(name: &str, dropped: u32, given: usize, condition: &str) -> String {
    let mut line = format!("Dropped {}", count(dropped.into(), "operation"));
    if (dropped as usize) < given {
        line += &format!(
            " of {given}: only the next operation of a queue that {condition} can be dropped; see `raftctl consumer queues {name}`"
        );
    }
    line
}
