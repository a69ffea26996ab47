//! The signals that stop a process.

use std::fs;
use std::future::poll_fn;
use std::io;
use std::task::Poll;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

/// The signals that users, terminals and init systems send, and that end a process unless it handles them.
const STOPPING: &[(&str, Signal)] = &[
    ("SIGTERM", Signal::TERM),
    ("SIGINT", Signal::INT),
    ("SIGQUIT", Signal::QUIT),
    ("SIGHUP", Signal::HUP),
    #[cfg(target_os = "linux")]
    ("SIGPWR", Signal::POWER),
    ("SIGUSR1", Signal::USR1),
    ("SIGUSR2", Signal::USR2),
];
/// Signals that a user sends again to end a graceful stop early.
const URGENT: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];
/// The first urgent signal requests a graceful stop, and the second forces the stop.
const URGENT_TO_FORCE: u32 = 2;

/// Receives the signals that stop a process. Signals that arrive before the first call of [`ShutdownSignals::next`] are not lost.
#[derive(Debug)]
pub struct ShutdownSignals {
    listening: Vec<(&'static str, Signal, unix::Signal)>,
    /// Number of urgent signals so far.
    urgent: u32,
}

impl ShutdownSignals {
    /// Starts to listen. Must be called in a tokio runtime. SIGHUP stays ignored if the process was started with `nohup`. The others
    /// are always received, although shells start background jobs with SIGINT and SIGQUIT ignored.
    pub fn listen() -> io::Result<Self> {
        // Without /proc, no signal counts as ignored.
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignores_hangup = ignored(&status) & (1 << (Signal::HUP.as_raw() - 1)) != 0;
        let mut listening = Vec::new();
        for &(name, signal) in STOPPING {
            if signal != Signal::HUP || !ignores_hangup {
                let kind = SignalKind::from_raw(signal.as_raw());
                listening.push((name, signal, unix::signal(kind)?));
            }
        }
        Ok(Self { listening, urgent: 0 })
    }

    /// Waits for the next signal; returns its name.
    pub async fn next(&mut self) -> &'static str {
        let (name, signal) = poll_fn(|context| {
            let mut listening = self.listening.iter_mut();
            let received = listening.find_map(|(name, signal, listener)| {
                listener.poll_recv(context).is_ready().then_some((*name, *signal))
            });
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await;
        self.urgent += u32::from(URGENT.contains(&signal));
        name
    }

    /// Waits until the user forces the stop: until the second SIGTERM, SIGINT or SIGQUIT in all. Others do not count, because a terminal
    /// that closes and init systems send SIGHUP together with another signal, or twice.
    pub async fn forced(&mut self) {
        while self.urgent < URGENT_TO_FORCE {
            self.next().await;
        }
    }
}

/// The signals that this process ignores, as a bit mask, from the content of `/proc/self/status`.
fn ignored(status: &str) -> u64 {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustix::process::{getpid, kill_process};

    use super::*;

    /// One test, because signals reach all listeners in the process.
    #[tokio::test]
    async fn every_stopping_signal_is_received_and_only_a_second_urgent_signal_insists() {
        let mut signals = ShutdownSignals::listen().unwrap();
        let send = |signal| kill_process(getpid(), signal).unwrap();
        // A test that was started by nohup ignores SIGHUP.
        let received: Vec<_> = signals
            .listening
            .iter()
            .map(|(name, signal, _)| (*name, *signal))
            .collect();
        assert!(received.len() + 2 >= STOPPING.len(), "{received:?}");
        for &(name, signal) in &received {
            send(signal);
            assert_eq!(signals.next().await, name);
        }

        let mut signals = ShutdownSignals::listen().unwrap();
        for signal in [Signal::HUP, Signal::TERM, Signal::HUP] {
            if received.iter().any(|(_, listening)| *listening == signal) {
                send(signal);
                signals.next().await;
            }
        }
        let early = tokio::time::timeout(Duration::from_millis(20), signals.forced()).await;
        assert!(early.is_err(), "SIGTERM has arrived once");
        send(Signal::INT);
        signals.forced().await;
    }

    #[test]
    fn ignored_signals_are_read_from_the_status_of_the_process() {
        let nohup = "SigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\nSigCgt:\t0000000000000000\n";
        assert_eq!(ignored(nohup), 0x1001);
        for unknown in ["", "SigIgn:", "SigIgn:\tx"] {
            assert_eq!(ignored(unknown), 0, "{unknown}");
        }
    }
}
