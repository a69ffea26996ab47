//! Records how long each test of a binary takes, in `target/PROFILE/test-times/BINARY.txt`, the slowest first.

use std::cmp::Reverse;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use std::{fs, io};

static TIMES: Mutex<Vec<(Duration, String)>> = Mutex::new(Vec::new());

pub(crate) fn record(test: String, time: Duration) {
    TIMES
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .push((time, test));
}

/// Writes the times of this run. A failure to do so fails no test.
pub(crate) fn write() {
    let mut times = TIMES.lock().unwrap_or_else(PoisonError::into_inner);
    if times.is_empty() {
        return;
    }
    times.sort_by_key(|(time, _)| Reverse(*time));
    let lines = times
        .iter()
        .map(|(time, test)| format!("{:7.2} s {test}\n", time.as_secs_f64()));
    if let Err(error) = write_file(&lines.collect::<String>()) {
        eprintln!("cannot record the times of the tests: {error}");
    }
}

fn write_file(text: &str) -> io::Result<()> {
    let binary = std::env::current_exe()?;
    let directory = crate::cargo::profile_directory().join("test-times");
    fs::create_dir_all(&directory)?;
    let name = binary.file_name().unwrap_or_default();
    fs::write(directory.join(name).with_extension("txt"), text)
}
