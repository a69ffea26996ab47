//! Paces the checks of a wait that may take days, and says what it waits for.

use std::time::{Duration, Instant};

/// The pause between two checks is this part of the time so far, within the two limits.
const PAUSE_DIVISOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The shortest time before a line of progress.
const NOTE_INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct ErasurePoller {
    began: Instant,
    limit: Duration,
    noted_at: Instant,
    noted: String,
}

impl ErasurePoller {
    pub(super) fn up_to(limit: Duration) -> Self {
        let began = Instant::now();
        Self {
            began,
            limit,
            noted_at: began,
            noted: String::new(),
        }
    }

    /// Pauses before the next check. Returns false if the time is up.
    pub(super) async fn pause(&mut self, awaited: String) -> bool {
        let elapsed = self.began.elapsed();
        let Some(left) = self.limit.checked_sub(elapsed) else {
            return false;
        };
        if awaited != self.noted && self.noted_at.elapsed() >= NOTE_INTERVAL {
            eprintln!("raftctl: waiting for {awaited}");
            self.noted = awaited;
            self.noted_at = Instant::now();
        }
        tokio::time::sleep((elapsed / PAUSE_DIVISOR).clamp(PAUSE_MIN, PAUSE_MAX).min(left)).await;
        true
    }
}
