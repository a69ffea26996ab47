//! Describes the executor of a node in a line.

use raftlog_health::member;
use raftlog_proto::v1::{ExecutorStatus, NodeStatus, RestoreProgress};

use crate::terminal::text;

/// Describes anything unusual about its executor as the end of a line; empty if there is nothing.
pub(crate) fn remark(status: &NodeStatus) -> String {
    member::executor(status).map_or_default(remark_on)
}

fn remark_on(executor: &ExecutorStatus) -> String {
    let on_leader = if executor.on_leader {
        "; executes on the leader"
    } else {
        ""
    };
    format!("{on_leader}{}{}", parked_remark(executor), problem(executor))
}

fn parked_remark(executor: &ExecutorStatus) -> String {
    let Some(parked) = executor.parking.as_ref().filter(|parked| parked.operations > 0) else {
        return String::new();
    };
    let full = if parked.full { ", and no room for more" } else { "" };
    format!("; {} parked{full}", text::count(parked.operations, "operation"))
}

fn problem(executor: &ExecutorStatus) -> String {
    if let Some(restore) = &executor.restore {
        return format!(
            "; executor restores index {}: {}",
            restore.index,
            percent(restore)
        );
    }
    let skipped = match executor.skipped_operations {
        0 => String::new(),
        count => format!("; executor skipped {}", text::count(count, "operation")),
    };
    let Some(failure) = &executor.failure else {
        return skipped;
    };
    let at = match failure.index {
        0 => String::new(),
        index => format!(" at index {index}"),
    };
    let attempts = text::count(failure.attempts, "attempt");
    let state = if executor.stopped { "stopped" } else { "fails" };
    format!(
        "{skipped}; executor {state}{at} after {attempts}: {}",
        failure.message
    )
}

fn percent(restore: &RestoreProgress) -> String {
    let hundredths = restore
        .received_bytes
        .saturating_mul(100)
        .checked_div(restore.total_bytes);
    format!("{} %", hundredths.unwrap_or(100))
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::ExecutorFailure;

    use super::*;

    #[test]
    fn remark_describes_problems() {
        let failure = |index, attempts| ExecutorFailure {
            index,
            message: "no".into(),
            attempts,
            ..ExecutorFailure::default()
        };
        let restore = RestoreProgress {
            index: 7,
            received_bytes: 1 << 30,
            total_bytes: 4 << 30,
        };
        for (failure, restore, expected) in [
            (None, None, ""),
            (
                Some(failure(4, 1)),
                None,
                "; executor fails at index 4 after 1 attempt: no",
            ),
            (Some(failure(0, 3)), None, "; executor fails after 3 attempts: no"),
            (None, Some(restore), "; executor restores index 7: 25 %"),
        ] {
            let view = ExecutorStatus {
                failure,
                restore,
                ..ExecutorStatus::default()
            };
            assert_eq!(remark_on(&view), expected);
            let on_leader = ExecutorStatus {
                on_leader: true,
                ..view
            };
            assert_eq!(
                remark_on(&on_leader),
                format!("; executes on the leader{expected}")
            );
        }
        for (failure, stopped, skipped_operations, expected) in [
            (None, false, 1, "; executor skipped 1 operation"),
            (
                Some(failure(4, 2)),
                false,
                3,
                "; executor skipped 3 operations; executor fails at index 4 after 2 attempts: no",
            ),
            (
                Some(failure(4, 2)),
                true,
                0,
                "; executor stopped at index 4 after 2 attempts: no",
            ),
        ] {
            let view = ExecutorStatus {
                failure,
                stopped,
                skipped_operations,
                ..ExecutorStatus::default()
            };
            assert_eq!(remark_on(&view), expected);
        }
    }
}
