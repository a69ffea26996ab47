//! Suspends a follower repeatedly.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

use crate::plan::Follower;

/// Period of suspension and execution for [`Follower::Runs`]: shorter than the heartbeat interval, and longer than an fsync.
const PERIOD: Duration = Duration::from_millis(100);
/// Duration of suspension, and of execution, for [`Follower::Lags`].
const LAG: Duration = Duration::from_secs(1);

/// Suspends a process group repeatedly. The group continues when this is dropped.
#[derive(Debug)]
pub(crate) struct Disturbance {
    group: Pid,
    suspended: Duration,
    running: Duration,
}

impl Disturbance {
    /// Returns `None` if the follower is not suspended.
    pub(crate) fn new(group: Pid, follower: Follower) -> Option<Self> {
        let (suspended, running) = match follower {
            Follower::Well => return None,
            Follower::Runs(percent) => {
                let running = PERIOD * u32::from(percent.min(100)) / 100;
                (PERIOD.saturating_sub(running), running)
            }
            Follower::Lags => (LAG, LAG),
        };
        let is_disturbed = !suspended.is_zero();
        is_disturbed.then_some(Self {
            group,
            suspended,
            running,
        })
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(&self) {
        loop {
            self.signal(Signal::STOP);
            tokio::time::sleep(self.suspended).await;
            self.signal(Signal::CONT);
            tokio::time::sleep(self.running).await;
        }
    }

    fn signal(&self, signal: Signal) {
        // An error means that the process has ended, which is reported after the measurement.
        let _ = kill_process_group(self.group, signal);
    }
}

impl Drop for Disturbance {
    fn drop(&mut self) {
        self.signal(Signal::CONT);
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::process::CommandExt as _, process::Command, time::Instant};

    use super::*;
    use test_support::process::is_stopped;

    #[tokio::test]
    async fn process_is_suspended_and_continues_at_the_end() {
        let mut child = Command::new("/bin/sleep")
            .arg("3600")
            .process_group(0)
            .spawn()
            .unwrap();
        let group = Pid::from_raw(child.id().try_into().unwrap()).unwrap();
        assert!(Disturbance::new(group, Follower::Well).is_none());
        assert!(Disturbance::new(group, Follower::Runs(100)).is_none());
        let disturbance = Disturbance::new(group, Follower::Runs(1)).unwrap();
        assert_eq!(disturbance.suspended, Duration::from_millis(99));
        let id = child.id();
        let suspended = async {
            while !is_stopped(id) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            () = disturbance.run() => {}
            () = suspended => {}
        }
        drop(disturbance);
        let deadline = Instant::now() + Duration::from_secs(10);
        while is_stopped(id) {
            assert!(Instant::now() < deadline, "the process is still suspended");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        child.kill().unwrap();
        child.wait().unwrap();
    }
}
