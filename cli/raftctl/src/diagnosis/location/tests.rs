//! Tests how far an operation is found to have come, and the words for that.

use raftlog_proto::v1::{ExecutionOutcomes, OutcomeRun};

use super::*;
use crate::fixture::{
    changed, executor, failure, leaderless, leaderless_with, replicator, unreachable, with,
};

#[test]
fn operation_is_found() {
    let kept_from = |first_index| GetLogStatusResponse {
        cluster_id: 0xc1,
        first_index,
        commit_index: 10,
        ..GetLogStatusResponse::default()
    };
    let appended = |node| changed(node, |view| (view.last_index, view.persisted_index) = (11, 11));
    let stuck = || {
        with([executor(5, |view| view.failure = Some(failure(9)))])
            .into_iter()
            .map(|mut node| {
                let view = node.status.as_mut().unwrap();
                replicator(view).executed_index = if view.node == 5 { 8 } else { 10 };
                node
            })
            .collect::<Vec<_>>()
    };
    let letter = DeadLetterSummary {
        index: 3,
        attempts: 2,
        error: "no such account".to_owned(),
    };
    for (index, nodes, first_index, letter, state, words) in [
        (
            3,
            with([]),
            1,
            None,
            OperationLifecycleStage::Executed,
            &["executed on nodes 1, 2, 3, 4 and 5"][..],
        ),
        (
            3,
            with([]),
            4,
            None,
            OperationLifecycleStage::Executed,
            &["--retain"],
        ),
        (
            3,
            with([]),
            1,
            Some(letter),
            OperationLifecycleStage::Skipped,
            &["dead letters: no such account", "2 attempts"],
        ),
        (
            10,
            with([]),
            1,
            None,
            OperationLifecycleStage::Committed,
            &["no replicator has executed it", "has not finished it"],
        ),
        (
            9,
            stuck(),
            1,
            None,
            OperationLifecycleStage::PartlyExecuted,
            &["Node 5 waits: executor fails at index 9", "status 503"],
        ),
        (
            11,
            with([appended(1), appended(2)]),
            1,
            None,
            OperationLifecycleStage::Appended,
            &["2 of 5 voters hold it", "needs 3"],
        ),
        (
            12,
            with([]),
            1,
            None,
            OperationLifecycleStage::NotAppended,
            &["last operation of the cluster has index 10"],
        ),
        (
            3,
            vec![],
            0,
            None,
            OperationLifecycleStage::Unknown,
            &["Nothing is known"],
        ),
    ] {
        let logs = if nodes.is_empty() {
            vec![]
        } else {
            vec![kept_from(first_index)]
        };
        let location = locate(index, &ClusterHealth::new(&nodes), &logs, letter);
        assert_eq!(location.state, state, "{location:?}");
        assert_eq!(
            serde_json::to_value(location.state).unwrap(),
            location.state.name()
        );
        for word in words {
            assert!(location.text.contains(word), "{}", location.text);
        }
    }
}

#[test]
fn members_that_do_not_answer_may_know_more() {
    let down = |nodes: std::ops::RangeInclusive<u32>| nodes.map(unreachable);
    let minority = |last_index| {
        let behind = leaderless_with(1, |view| view.last_index = last_index);
        with(down(2..=5).chain([behind]))
    };
    let majority = with(down(4..=5).chain((1..=3).map(leaderless)));
    let logs = [GetLogStatusResponse {
        cluster_id: 0xc1,
        first_index: 1,
        commit_index: 10,
        ..GetLogStatusResponse::default()
    }];
    for (index, nodes, state, words) in [
        (
            11,
            minority(10),
            OperationLifecycleStage::Unknown,
            "up to index 10, and are no majority",
        ),
        (
            11,
            minority(11),
            OperationLifecycleStage::Appended,
            "not known to be committed",
        ),
        (
            11,
            majority,
            OperationLifecycleStage::NotAppended,
            "has not been appended",
        ),
        (
            11,
            with(down(1..=5)),
            OperationLifecycleStage::Unknown,
            "Nothing is known",
        ),
        (
            3,
            with(down(1..=5)),
            OperationLifecycleStage::Committed,
            "unknown whether it was executed",
        ),
        (
            10,
            with(down(5..=5)),
            OperationLifecycleStage::Committed,
            "no member that answers has executed",
        ),
    ] {
        let location = locate(index, &ClusterHealth::new(&nodes), &logs, None);
        assert_eq!(location.state, state, "{location:?}");
        assert!(location.text.contains(words), "{location:?}");
    }
}

#[test]
fn operation_is_executed_only_where_a_replicator_says_so() {
    // A letter for each node: executed, skipped, elsewhere, or unknown.
    for (letters, on_leader, may_skip, state, skipped, words) in [
        (
            "x----",
            true,
            true,
            OperationLifecycleStage::Executed,
            Some(false),
            "executed on node 1.",
        ),
        (
            "?x---",
            true,
            true,
            OperationLifecycleStage::Executed,
            Some(false),
            "executed on node 2.",
        ),
        (
            "-s---",
            true,
            true,
            OperationLifecycleStage::Skipped,
            Some(true),
            "skipped on node 2",
        ),
        (
            "?----",
            true,
            true,
            OperationLifecycleStage::OutcomeUnknown,
            None,
            "unknown whether",
        ),
        (
            "?----",
            true,
            false,
            OperationLifecycleStage::Executed,
            Some(false),
            "unknown by which",
        ),
        (
            "xxxxs",
            false,
            true,
            OperationLifecycleStage::Skipped,
            Some(true),
            "only on nodes 1, 2, 3 and 4",
        ),
        (
            "xxxx?",
            false,
            true,
            OperationLifecycleStage::Executed,
            None,
            "on node 5 is unknown",
        ),
        (
            "?????",
            false,
            true,
            OperationLifecycleStage::OutcomeUnknown,
            None,
            "unknown whether",
        ),
    ] {
        let nodes = with((1..).zip(letters.chars()).map(|(node, letter)| {
            let outcome = match letter {
                'x' => ExecutionOutcome::Executed,
                's' => ExecutionOutcome::Skipped,
                '-' => ExecutionOutcome::Elsewhere,
                _ => ExecutionOutcome::Unspecified,
            };
            let runs = vec![OutcomeRun {
                first_index: 1,
                outcome: outcome.into(),
            }];
            let outcomes = Some(ExecutionOutcomes {
                runs,
                may_skip,
                may_park: false,
            });
            executor(node, |view| {
                view.on_leader = on_leader;
                view.outcomes = outcomes;
            })
        }));
        let location = locate(3, &ClusterHealth::new(&nodes), &[], None);
        assert_eq!(
            (location.state, location.skipped),
            (state, skipped),
            "{location:?}"
        );
        assert!(location.text.contains(words), "{location:?}");
    }
}
