//! Kills an instance while it stores an operation, and compares what it has kept.

use std::{
    os::fd::OwnedFd,
    path::Path,
    time::{Duration, Instant},
};

use rustix::event::{PollFd, PollFlags, Timespec};

use super::{
    instance::{StateMachineInstance, StateMachineLauncher},
    reference::ConformanceBaselineRun,
    report::{ConformanceResultExt as _, ConformanceRule, ConformanceViolation},
};

/// A kill follows one of the first changes of files that an operation causes.
const CHANGES_MAX: u16 = 6;
/// Added to the time for which a kill waits for such a change.
const CHANGE_WAIT: Duration = Duration::from_millis(20);
/// A kill waits for such a change this many times as long as the previous operation took, because the next one may be slower.
const CHANGE_WAIT_FACTOR: u32 = 2;
/// One in this many kills interrupts a batch of [`BATCH_MAX`] operations. The others interrupt a single operation.
const KILLS_PER_BATCH: u16 = 5;
const BATCH_MAX: u64 = 3;
/// Before the first kill, at most this many operations are applied one by one.
const SINGLE_MAX: u64 = 256;

/// The place in which a state machine keeps its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StateMachinePersistence {
    InMemory,
    Stored,
}

pub(super) async fn check(
    instances: &StateMachineLauncher,
    reference: &ConformanceBaselineRun<'_>,
    kills: u16,
) -> Result<StateMachinePersistence, ConformanceViolation> {
    let after_kill =
        |done: anyhow::Result<()>| done.or_violation_when(ConformanceRule::Position, "after a kill,");
    let last = reference.last();
    let mut instance = instances.start().await?;
    // The operations are sent one by one, because the instance may store its state only after a number of batches.
    let applied = reference.follow(&mut instance, last.min(SINGLE_MAX), 1).await;
    applied.or_violation(ConformanceRule::Determinism)?;
    reference
        .finish(&mut instance)
        .await
        .or_violation(ConformanceRule::Determinism)?;
    instance = instance.restart().await.or_violation(ConformanceRule::Position)?;
    if instance.applied == 0 {
        let finished = reference.finish(&mut instance).await;
        finished.or_violation_when(
            ConformanceRule::Position,
            "after a kill, it reports position 0, but",
        )?;
        return Ok(StateMachinePersistence::InMemory);
    }
    check_position(&mut instance, reference, last, last).await?;
    for kill in 0..kills {
        if instance.applied + 1 + BATCH_MAX > last {
            after_kill(reference.finish(&mut instance).await)?;
            instance = instances.start().await?;
        }
        // This operation shows how long one takes.
        let acknowledged = instance.applied + 1;
        after_kill(reference.follow(&mut instance, acknowledged - 1, 1).await)?;
        let began = Instant::now();
        after_kill(reference.replay(&mut instance, acknowledged, 1).await)?;
        let usual = began.elapsed();
        after_kill(reference.follow(&mut instance, acknowledged, 1).await)?;

        let size = if (kill + 1).is_multiple_of(KILLS_PER_BATCH) {
            BATCH_MAX
        } else {
            1
        };
        // Kills take turns: an even one follows a change of files, and an odd one follows a growing part of the usual time.
        let changes = watch(instance.data()).filter(|_| kill % 2 == 0);
        let changes_awaited = kill / 2 % CHANGES_MAX + 1;
        instance.send(reference.batch(acknowledged, acknowledged + size));
        // This blocks, because the timers of the runtime are too coarse. Other threads serve the connection.
        match changes {
            Some(changes) => wait_for(
                &changes,
                changes_awaited,
                usual * CHANGE_WAIT_FACTOR + CHANGE_WAIT,
            ),
            None => std::thread::sleep(usual * u32::from(kill) / u32::from(kills)),
        }
        instance = instance.restart().await.or_violation(ConformanceRule::Position)?;
        check_position(&mut instance, reference, acknowledged, acknowledged + size).await?;
    }
    after_kill(reference.finish(&mut instance).await)?;
    Ok(StateMachinePersistence::Stored)
}

/// Checks the position of an instance that was killed between these operations.
async fn check_position(
    instance: &mut StateMachineInstance<'_>,
    reference: &ConformanceBaselineRun<'_>,
    acknowledged: u64,
    sent: u64,
) -> Result<(), ConformanceViolation> {
    let position = instance.applied;
    let reported = format!("after a kill, it reports position {position}");
    if position > sent {
        return Err(ConformanceViolation(
            ConformanceRule::Position,
            format!("{reported}, but it was sent only {sent} operations"),
        ));
    }
    if position < acknowledged {
        let reported = format!("{reported}, although it had acknowledged operation {acknowledged}");
        // The state tells which rule is broken: durability if it has gone back with the position, and the position if it has not.
        return Err(match reference.finish(instance).await {
            Ok(()) => ConformanceViolation(ConformanceRule::Durability, reported),
            Err(error) => {
                ConformanceViolation(ConformanceRule::Position, format!("{reported}, and then {error}"))
            }
        });
    }
    Ok(())
}

/// Watches the files in a directory; `None` if the host allows no further watch.
#[cfg(target_os = "linux")]
fn watch(directory: &Path) -> Option<OwnedFd> {
    use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

    let changes = inotify::init(CreateFlags::CLOEXEC).ok()?;
    let kinds = WatchFlags::MODIFY | WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO;
    inotify::add_watch(&changes, directory, kinds).ok()?;
    Some(changes)
}

#[cfg(not(target_os = "linux"))]
fn watch(_: &Path) -> Option<OwnedFd> {
    None
}

/// Blocks until files have changed `count` times, or for `limit`.
fn wait_for(changes: &OwnedFd, count: u16, limit: Duration) {
    let end = Instant::now() + limit;
    for _ in 0..count {
        let remaining = Timespec::try_from(end.saturating_duration_since(Instant::now())).unwrap_or_default();
        let ready = rustix::event::poll(&mut [PollFd::new(changes, PollFlags::IN)], Some(&remaining));
        if ready != Ok(1) || rustix::io::read(changes, &mut [0; 1024]).is_err() {
            return;
        }
    }
}
