//! Measures how long a majority of concurrent fsyncs takes.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{Barrier, mpsc},
    thread,
    time::{Duration, Instant},
};

use crate::latency::LatencyHistogram;

/// Maximum number of rounds, and the maximum time for them.
const ROUNDS: u32 = 300;
const ROUNDS_FOR: Duration = Duration::from_secs(3);
/// Rounds before the measurement.
const ROUNDS_WARM_UP: u32 = 10;
const WRITE_BYTES: usize = 512;

/// Directories that were created, innermost first. Dropping this removes those that are empty.
struct DirectoryCleanupGuard(Vec<PathBuf>);

impl DirectoryCleanupGuard {
    /// Creates `directory` and its missing parents.
    fn create(directory: &Path) -> io::Result<Self> {
        let missing = directory
            .ancestors()
            .take_while(|path| !path.as_os_str().is_empty() && !path.exists());
        let created = Self(missing.map(Path::to_owned).collect());
        std::fs::create_dir_all(directory)?;
        Ok(created)
    }
}

impl Drop for DirectoryCleanupGuard {
    fn drop(&mut self) {
        for directory in &self.0 {
            // This fails if another process has put files there meanwhile.
            let _ = std::fs::remove_dir(directory);
        }
    }
}

/// The median time until a majority of `disks` concurrent fsyncs has completed, in microseconds.
pub(crate) fn measure(disks: usize, directory: &Path) -> io::Result<f64> {
    let _created = DirectoryCleanupGuard::create(directory)?;
    let scratch = tempfile::Builder::new()
        .prefix("raftlog-floor-")
        .tempdir_in(directory)?;
    let files: Vec<File> = (0..disks)
        .map(|disk| preallocated(scratch.path().join(format!("disk-{disk}"))))
        .collect::<io::Result<_>>()?;
    let latencies = rounds(&files)?;
    drop(files);
    scratch.close()?;
    Ok(latencies.summary().p50)
}

fn rounds(files: &[File]) -> io::Result<LatencyHistogram> {
    let latencies = LatencyHistogram::new();
    // The threads of the disks, and this thread.
    let barrier = Barrier::new(files.len() + 1);
    let stop_at = Instant::now() + ROUNDS_FOR;
    thread::scope(|scope| {
        let (done, syncs) = mpsc::channel::<io::Result<(Instant, Instant)>>();
        let mut orders = Vec::new();
        for file in files {
            let (order, rounds) = mpsc::channel::<u32>();
            orders.push(order);
            let done = done.clone();
            let barrier = &barrier;
            scope.spawn(move || {
                for round in rounds {
                    barrier.wait();
                    let started = Instant::now();
                    let synced = write_and_sync(file, round).map(|()| (started, Instant::now()));
                    let _ = done.send(synced);
                }
            });
        }
        for round in 0..ROUNDS {
            if Instant::now() > stop_at {
                break;
            }
            for order in &orders {
                let _ = order.send(round);
            }
            barrier.wait();
            let times = syncs.iter().take(files.len()).collect::<io::Result<Vec<_>>>()?;
            if round >= ROUNDS_WARM_UP
                && let Some(latency) = majority_latency(times)
            {
                latencies.record(latency);
            }
        }
        Ok::<(), io::Error>(())
    })?;
    Ok(latencies)
}

/// The smallest majority of `members`.
pub(crate) fn majority(members: usize) -> usize {
    members / 2 + 1
}

/// The time from the first start until a majority has ended.
fn majority_latency(times: Vec<(Instant, Instant)>) -> Option<Duration> {
    let position = majority(times.len()) - 1;
    let first = times.iter().map(|(started, _)| *started).min()?;
    let mut ends: Vec<Instant> = times.into_iter().map(|(_, ended)| ended).collect();
    ends.sort_unstable();
    ends.get(position).map(|end| end.duration_since(first))
}

/// Creates a file whose blocks are already written, so that an fsync does not flush metadata.
fn preallocated(path: PathBuf) -> io::Result<File> {
    let file = OpenOptions::new().create_new(true).write(true).open(path)?;
    for round in 0..ROUNDS {
        file.write_all_at(&[0; WRITE_BYTES], offset(round))?;
    }
    file.sync_all()?;
    Ok(file)
}

fn write_and_sync(file: &File, round: u32) -> io::Result<()> {
    file.write_all_at(&[0xa5; WRITE_BYTES], offset(round))?;
    file.sync_data()
}

fn offset(round: u32) -> u64 {
    u64::from(round) * WRITE_BYTES as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_latency_is_measured_from_the_first_start() {
        let start = Instant::now();
        let at = |milliseconds| start + Duration::from_millis(milliseconds);
        let times = vec![
            (at(2), at(30)),
            (at(0), at(50)),
            (at(1), at(10)),
            (at(3), at(20)),
            (at(4), at(40)),
        ];
        assert_eq!(majority_latency(times.clone()), Some(Duration::from_millis(30)));
        assert_eq!(
            majority_latency(times.into_iter().take(3).collect()),
            Some(Duration::from_millis(30))
        );
        assert_eq!(
            majority_latency(vec![(at(0), at(1))]),
            Some(Duration::from_millis(1))
        );
        assert_eq!(majority_latency(vec![]), None);
    }

    #[test]
    fn majority_is_more_than_half() {
        assert_eq!([1, 2, 3, 4, 5, 7].map(majority), [1, 2, 2, 3, 3, 4]);
    }

    #[test]
    fn only_created_and_empty_directories_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let inner = directory.path().join("a/b");
        drop(DirectoryCleanupGuard::create(&inner).unwrap());
        assert!(!directory.path().join("a").exists());
        std::fs::create_dir(directory.path().join("a")).unwrap();
        drop(DirectoryCleanupGuard::create(&inner).unwrap());
        assert!(directory.path().join("a").exists() && !inner.exists());
        let created = DirectoryCleanupGuard::create(&inner).unwrap();
        std::fs::write(inner.join("file"), "").unwrap();
        drop(created);
        assert!(inner.join("file").exists(), "files of other processes remain");
    }
}
