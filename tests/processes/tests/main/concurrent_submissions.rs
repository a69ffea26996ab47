//! Concurrent submissions of the client library, which share messages.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use raftlog_client::{Append, Error, NewOperation, Options as ClientOptions, Selection, Submission};
use std::collections::BTreeMap;
use tokio::task::JoinSet;

const CALLERS: u64 = 64;
const EACH: u64 = 60;

/// On a busy host, the retries of so many callers delay heartbeats by more than the usual election timeout of tests.
async fn start() -> TestCluster {
    TestCluster::start(TestClusterConfig::with_timings("1500ms..2500ms", "100ms").of(3)).await
}

/// Every operation is appended once, however often leaders are killed, and its caller gets its index.
#[test_support::test]
async fn concurrent_submissions_are_appended_once_while_leaders_are_killed() {
    let mut cluster = start().await;
    let client = cluster.client(ClientOptions::default());
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        let client = client.clone();
        callers.spawn(async move {
            let mut responses = Vec::new();
            for number in 0..EACH {
                let operation = format!("{caller}/{number}");
                let submitted = client.submit(Submission::new(operation.clone())).await;
                responses.push((operation, submitted.map(|committed| committed.index)));
            }
            responses
        });
    }
    for committed in [CALLERS * 10, CALLERS * 30] {
        let leader = cluster.leader().await;
        cluster
            .wait_for(leader, "operations to be committed", |status| {
                status.commit_index >= committed
            })
            .await;
        cluster.node(leader).kill().await;
        cluster.leader_among(&cluster.others(&[leader])).await;
        cluster.node(leader).start();
        cluster.wait_until_ready().await;
    }
    let mut responses = BTreeMap::new();
    while let Some(caller) = callers.join_next().await {
        responses.extend(caller.expect("a caller failed"));
    }
    assert_eq!(responses.len() as u64, CALLERS * EACH);
    let highest = responses.values().flatten().max().copied().unwrap_or_default();
    cluster.wait_until_executed(highest).await;
    let log = api::read_log(cluster.replicator_address(1))
        .await
        .expect("the replicator answers");
    let mut appended: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for logged in log {
        let operation = String::from_utf8(logged.data.to_vec()).expect("UTF-8");
        appended.entry(operation).or_default().push(logged.index);
    }
    let mut unknown = Vec::new();
    for (operation, response) in responses {
        let indexes = appended.remove(&operation).unwrap_or_default();
        match response {
            Ok(index) => assert_eq!(indexes, [index], "{operation}"),
            // Only an operation that was sent by itself, without a session, can have an unknown outcome.
            Err(Error::Unknown { message, .. }) if indexes.len() <= 1 => unknown.push(message),
            Err(error) => panic!("{operation}, appended at {indexes:?}: {error}"),
        }
    }
    assert!(unknown.len() <= 4, "{unknown:#?}");
    assert!(appended.is_empty(), "{appended:?}");
}

/// A repeated append that was not recognized would fail at its own condition, or be in the log twice.
#[test_support::test]
async fn concurrent_appends_with_conditions_survive_the_death_of_their_leader() {
    let mut cluster = start().await;
    let client = cluster.client(ClientOptions::default());
    let (progress, mut appended) = tokio::sync::watch::channel(0);
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        let client = client.clone();
        let progress = progress.clone();
        callers.spawn(async move {
            let subject = format!("callers/{caller}");
            let mut indexes = Vec::new();
            for number in 0..EACH / 2 {
                let mut append = Append::new([NewOperation::new("x").subject(&subject)])
                    .unchanged_since(&subject, indexes.last().copied().unwrap_or(0));
                if caller % 2 == 0 {
                    append = append.idempotency_key(format!("{caller}/{number}"));
                }
                indexes.push(client.append(append).await.unwrap().first_index);
                progress.send_modify(|count| *count += 1);
            }
            (subject, indexes)
        });
    }
    drop(progress);
    let leader = cluster.leader().await;
    appended.wait_for(|count| *count >= CALLERS * 5).await.unwrap();
    cluster.node(leader).kill().await;
    let log = client.log();
    for (subject, indexes) in callers.join_all().await {
        let history = log
            .read_selected(Selection::new().subject(&subject))
            .collect()
            .await
            .unwrap();
        let read: Vec<u64> = history
            .operations
            .iter()
            .map(|operation| operation.index)
            .collect();
        assert_eq!(
            (read, history.searched_through),
            (indexes, CALLERS * EACH / 2),
            "{subject}"
        );
    }
}
