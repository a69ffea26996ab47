//! Measures the speed of the log on the disk of a directory, compared with the disk itself.
//!
//! `cargo run --release -p raftlog-application --example measure -- DIRECTORY [MEBIBYTES]` creates a new directory in DIRECTORY, and
//! removes it at the end. It prints the p50, p99 and maximum latency of an `fdatasync` of a single sector in an
//! existing part of a file, and of an append of 256 bytes until it is persisted. Then it prints how long it takes to
//! open a log of the given size (default 1024 MiB).

use std::error::Error;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftlog_application::entry::{LogEntry, Payload, PlainOperation};
use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_storage::{DiskBackend, FileSystemDiskBackend, Wal, WalAppend, WalOptions, WalReplayItem};

const ROUNDS: u64 = 2000;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let directory = PathBuf::from(arguments.next().ok_or("usage: measure DIRECTORY [MEBIBYTES]")?);
    let mebibytes: u64 = arguments.next().map_or(Ok(1024), |text| text.parse())?;
    let directory = directory.join(format!("measure-{}", std::process::id()));
    fs::create_dir(&directory)?;
    let measured = measure(&directory, mebibytes);
    fs::remove_dir_all(&directory)?;
    measured
}

fn measure(directory: &Path, mebibytes: u64) -> Result<(), Box<dyn Error>> {
    print("fdatasync of 512 B", measure_raw_fsync(&directory.join("bare"))?);
    print("append of 256 B", measure_appends(&directory.join("appends"))?);
    print("fdatasync of 512 B", measure_raw_fsync(&directory.join("bare"))?);
    measure_open(&directory.join("opening"), mebibytes << 20)
}

fn print(label: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let at = |share: usize| times.get(times.len() * share / 1000).copied().unwrap_or_default();
    println!(
        "{label:20} p50 {:9.1?}  p99 {:9.1?}  max {:9.1?}",
        at(500),
        at(990),
        at(999)
    );
}

fn measure_raw_fsync(path: &Path) -> Result<Vec<Duration>, Box<dyn Error>> {
    fs::write(path, vec![0; 4 << 20])?;
    let file = fs::OpenOptions::new().write(true).open(path)?;
    file.sync_all()?;
    let mut times = Vec::new();
    for round in 0..ROUNDS {
        let start = Instant::now();
        file.write_all_at(&[1; 512], round * 512)?;
        file.sync_data()?;
        times.push(start.elapsed());
    }
    Ok(times)
}

fn entry(log_index: u64, bytes: usize) -> LogEntry {
    let payload = Payload::Operation(PlainOperation {
        data: Bytes::from(vec![b'x'; bytes]),
        session: None,
    });
    LogEntry {
        log_index: LogIndex(log_index),
        term: Term(1),
        operation_index: OperationIndex(log_index),
        running_hash: 0,
        payload,
    }
}

fn measure_appends(directory: &Path) -> Result<Vec<Duration>, Box<dyn Error>> {
    let mut disk = FileSystemDiskBackend::open(directory)?;
    let (mut wal, _) = Wal::open(&mut disk, WalOptions::new(1), &mut |_| Ok(()))?;
    drive(&mut wal, &mut disk)?;
    let mut times = Vec::new();
    for index in 1..=ROUNDS {
        let start = Instant::now();
        let ticket = wal.append(WalAppend {
            records: vec![entry(index, 256)],
            ..WalAppend::default()
        });
        let (id, op) = wal.next_op().ok_or("an append has something to write")?;
        let result = disk.execute(&op);
        wal.complete(id, result)?;
        times.push(start.elapsed());
        assert!(!wal.is_pending(), "append {ticket} is persisted");
        // Preallocation does not delay persisted records, only the next append.
        drive(&mut wal, &mut disk)?;
    }
    Ok(times)
}

fn measure_open(directory: &Path, bytes: u64) -> Result<(), Box<dyn Error>> {
    let mut disk = FileSystemDiskBackend::open(directory)?;
    let (mut wal, _) = Wal::<LogEntry>::open(&mut disk, WalOptions::new(1), &mut |_| Ok(()))?;
    let start = Instant::now();
    while wal.disk_bytes() < bytes {
        let next = wal.last_index().0 + 1;
        let records = (next..next + 256).map(|index| entry(index, 1000)).collect();
        wal.append(WalAppend {
            records,
            ..WalAppend::default()
        });
        drive(&mut wal, &mut disk)?;
    }
    let written = wal.disk_bytes() >> 20;
    let spent = start.elapsed();
    println!("{:20} {written} MiB in {spent:.2?}", "written");
    drop(wal);
    let start = Instant::now();
    let mut records = 0_u64;
    let (_, recovery) = Wal::<LogEntry>::open(&mut disk, WalOptions::new(1), &mut |visit| {
        records += u64::from(matches!(visit, WalReplayItem::Record(_)));
        Ok(())
    })?;
    println!(
        "{:20} {} MiB, {records} records in {:.2?}",
        "opened",
        recovery.bytes >> 20,
        start.elapsed()
    );
    println!("{:20} {}", "resident", resident());
    Ok(())
}

/// The peak resident memory, if the system reports it.
fn resident() -> String {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    line.map_or_else(|| "unknown".to_owned(), |value| value.trim().to_owned())
}

fn drive(wal: &mut Wal<LogEntry>, disk: &mut FileSystemDiskBackend) -> Result<(), Box<dyn Error>> {
    while let Some((id, op)) = wal.next_op() {
        let result = disk.execute(&op);
        wal.complete(id, result)?;
    }
    Ok(())
}
