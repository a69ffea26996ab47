//! The report of a restore on the operations that the executor `http` or `exec` had not delivered.

use raftlog_archive::{
    delivery::{ArchivedDeliveryState, DeliveryExecutorKind},
    restore::ArchiveRestore,
};
use serde::Serialize;

/// The restored operations that may not have been delivered.
#[derive(Serialize)]
pub(super) struct UndeliveredOperations {
    executor: &'static str,
    from_index: u64,
    /// The archive has a record of the executor's progress. Otherwise `from_index` is 1.
    recorded: bool,
    /// The command that delivers them. It has a placeholder for the destination, which may contain a secret and is not archived.
    command: String,
    /// All of this for people, in one line.
    #[serde(skip)]
    pub(super) message: String,
}

/// `None` if no operation is left to deliver.
pub(super) fn undelivered(restore: &ArchiveRestore<'_>) -> Option<UndeliveredOperations> {
    let (executor, delivery) = restore.delivery?;
    let (from_index, recorded) = match delivery {
        ArchivedDeliveryState::Complete => return None,
        ArchivedDeliveryState::Before(first) => (first, true),
        ArchivedDeliveryState::Unknown => (1, false),
    };
    let kind = executor.kind();
    let last = restore.target.index;
    let after = restore.history_after();
    let start = if from_index > after {
        from_index.to_string()
    } else {
        "first".to_owned()
    };
    // A consumer that exists ignores --start, so the name must differ from that of an earlier restore.
    let name = format!("undelivered-{from_index}-{last}");
    let command = match executor {
        DeliveryExecutorKind::Http => format!("raftctl deliver {name} --start {start} --http-url URL"),
        DeliveryExecutorKind::Exec => format!("raftctl deliver {name} --start {start} -- COMMAND"),
    };
    // The archive does not have the executor's flags, so the advice names those that the receiver may rely on.
    let form = match executor {
        DeliveryExecutorKind::Http => "and its --batch if it had one",
        DeliveryExecutorKind::Exec => "and give a command for single operations if it had --exec-mode lines",
    };
    let why = if recorded {
        format!("the executor {kind} had not finished them when the archiver last asked")
    } else {
        format!("the archive does not record how far the executor {kind} had got")
    };
    let missing = if from_index > after {
        String::new()
    } else {
        format!(
            ". The new cluster may lack those up to {after}: 'raftctl archive read --from URL' prints what the archive has of them"
        )
    };
    let message = format!(
        "operations from {from_index} to {last} may not have been delivered, and count as executed: {why}. To deliver them, run \
         '{command}' with the destination and the credentials of the executor. Add --order log unless it had --parallel, {form}{missing}"
    );
    Some(UndeliveredOperations {
        executor: kind,
        from_index,
        recorded,
        command,
        message,
    })
}

/// One line about the delivery, whether it is complete or not; `None` for other executors.
pub(super) fn summary(restore: &ArchiveRestore<'_>) -> Option<String> {
    let kind = restore.delivery?.0.kind();
    let complete = || format!("the executor {kind} had finished all restored operations");
    Some(undelivered(restore).map_or_else(complete, |undelivered| undelivered.message))
}
