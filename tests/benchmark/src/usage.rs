//! Reads the CPU time, memory and writes of processes from `/proc` (see proc(5)).

use std::{fs, iter::Sum, time::Duration};

use anyhow::{Context as _, Result};

use crate::statistics::to_f64;

/// CPU time and memory of one or more processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResourceUsage {
    /// CPU time of all threads, including those that have ended.
    pub(crate) cpu: Duration,
    /// Sum of the peaks of resident memory.
    peak_bytes: u64,
    pub(crate) open_files: u64,
}

impl ResourceUsage {
    pub(crate) fn of_process(id: u32) -> Result<Self> {
        let stat = read(&format!("{id}/stat"))?;
        let status = read(&format!("{id}/status"))?;
        let cpu = cpu_in(&stat, rustix::param::clock_ticks_per_second());
        Ok(Self {
            cpu: cpu.with_context(|| format!("/proc/{id}/stat contains no CPU time: {stat}"))?,
            peak_bytes: peak_in(&status).with_context(|| format!("/proc/{id}/status contains no VmHWM"))?,
            open_files: fs::read_dir(format!("/proc/{id}/fd"))?.count() as u64,
        })
    }

    pub(crate) fn peak_mebibytes(self) -> f64 {
        to_f64(self.peak_bytes) / to_f64(1 << 20)
    }
}

impl Sum for ResourceUsage {
    fn sum<I: Iterator<Item = Self>>(each: I) -> Self {
        each.fold(Self::default(), |sum, usage| Self {
            cpu: sum.cpu + usage.cpu,
            peak_bytes: sum.peak_bytes + usage.peak_bytes,
            open_files: sum.open_files + usage.open_files,
        })
    }
}

/// The CPU time of all processes on this host, including the time that a hypervisor took for other guests.
pub(crate) fn host_cpu_time() -> Result<Duration> {
    busy_in(&read("stat")?, rustix::param::clock_ticks_per_second())
        .context("/proc/stat contains no CPU time")
}

/// The bytes that a process has caused to be written to disks. Sockets and file systems in memory do not count.
pub(crate) fn written_bytes(id: u32) -> Result<u64> {
    read(&format!("{id}/io"))?
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes: ")?.parse::<u64>().ok())
        .with_context(|| format!("/proc/{id}/io contains no write_bytes"))
}

fn read(file: &str) -> Result<String> {
    fs::read_to_string(format!("/proc/{file}")).with_context(|| format!("cannot read /proc/{file}"))
}

/// Parses the first line: user, nice, system, idle, I/O wait, interrupts, soft interrupts, stolen. User includes the time of guests.
fn busy_in(stat: &str, ticks_per_second: u64) -> Option<Duration> {
    let mut words = stat.lines().next()?.split_whitespace();
    (words.next()? == "cpu").then_some(())?;
    let ticks: Vec<u64> = words
        .take(8)
        .map(|word| word.parse().ok())
        .collect::<Option<_>>()?;
    let [user, nice, system, _idle, _waiting, interrupts, soft, stolen] = ticks.try_into().ok()?;
    let busy = [user, nice, system, interrupts, soft, stolen].iter().sum();
    duration_of(busy, ticks_per_second)
}

fn duration_of(ticks: u64, ticks_per_second: u64) -> Option<Duration> {
    let milliseconds = ticks.checked_mul(1000)?.checked_div(ticks_per_second)?;
    Some(Duration::from_millis(milliseconds))
}

/// The sum of fields 14 and 15, `utime` and `stime`. The name of the process precedes them in brackets, and may contain any character.
fn cpu_in(stat: &str, ticks_per_second: u64) -> Option<Duration> {
    let (_, after_name) = stat.rsplit_once(") ")?;
    let mut fields = after_name.split(' ').skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    duration_of(user.checked_add(system)?, ticks_per_second)
}

fn peak_in(status: &str) -> Option<u64> {
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kibibytes: u64 = peak.trim().strip_suffix(" kB")?.parse().ok()?;
    kibibytes.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_parsed_after_any_process_name() {
        let stat = "7 (a) b) (c) S 1 7 7 0 -1 4194304 100 0 0 0 250 75 9 9 20 0 4 0 1000 1 1";
        assert_eq!(cpu_in(stat, 100), Some(Duration::from_millis(3250)));
        for bad in ["", "7 (a) S 1", "7 (a) S 1 7 7 0 -1 4194304 100 0 0 0 x 75"] {
            assert_eq!(cpu_in(bad, 100), None, "{bad}");
        }
        assert_eq!(cpu_in(stat, 0), None);
    }

    #[test]
    fn idle_and_waiting_time_is_not_busy() {
        let stat = "cpu  100 20 30 5000 400 1 2 47 9 0\ncpu0 50 10 15 2500 200 0 1 20 9 0\n";
        assert_eq!(busy_in(stat, 100), Some(Duration::from_secs(2)));
        for bad in [
            "",
            "cpu",
            "cpu 1 2 3",
            "cpu 1 2 3 4 5 6 7 x",
            "intr 1 2 3 4 5 6 7 8",
        ] {
            assert_eq!(busy_in(bad, 100), None, "{bad}");
        }
        assert!(host_cpu_time().unwrap() > Duration::ZERO);
    }

    #[test]
    fn peak_memory_is_converted_from_kibibytes() {
        assert_eq!(
            peak_in("VmPeak:\t 9 kB\nVmHWM:\t    1234 kB\nVmRSS:\t 1 kB\n"),
            Some(1_263_616)
        );
        assert_eq!(peak_in("VmRSS:\t 1 kB\n"), None);
    }

    #[test]
    fn usage_of_this_process_is_available() {
        let usage = ResourceUsage::of_process(std::process::id()).unwrap();
        assert!(usage.peak_bytes > 100_000, "{usage:?}");
        let sum: ResourceUsage = [usage, usage].into_iter().sum();
        assert_eq!(sum.peak_bytes, 2 * usage.peak_bytes);
    }
}
