//! Processes, as `/proc` describes them (proc(5)), and signals for them: slim images have no `kill` binary.

use std::{fs, io};

use rustix::process::Pid;
pub use rustix::process::Signal;

/// Sends a signal to a process.
pub fn signal(id: impl Into<u64>, signal: Signal) -> io::Result<()> {
    Ok(rustix::process::kill_process(pid(id.into())?, signal)?)
}

/// Sends a signal to the process group that this process leads, as a terminal does.
pub fn signal_group(leader: u32, signal: Signal) -> io::Result<()> {
    Ok(rustix::process::kill_process_group(pid(leader.into())?, signal)?)
}

fn pid(id: u64) -> io::Result<Pid> {
    let pid = i32::try_from(id).ok().and_then(Pid::from_raw);
    pid.ok_or_else(|| io::Error::other(format!("{id} is no ID of a process")))
}

/// Returns the children of a process, with their states.
pub fn children(parent: u32) -> Vec<(u32, char)> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let children = entries.filter_map(|entry| {
        let id: u32 = entry.file_name().to_str()?.parse().ok()?;
        let (state, its_parent) = state_and_parent(id.into())?;
        (its_parent == parent).then_some((id, state))
    });
    children.collect()
}

/// Returns the state of a process, such as `S` (sleeping) or `Z` (zombie); `None` if there is no such process.
pub fn state(id: impl Into<u64>) -> Option<char> {
    state_and_parent(id.into()).map(|(state, _)| state)
}

/// Whether a process runs. A zombie does not.
pub fn is_running(id: impl Into<u64>) -> bool {
    state(id).is_some_and(|state| state != 'Z')
}

/// Whether all threads of a process are stopped. They keep running for a moment after SIGSTOP was sent.
pub fn is_stopped(id: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{id}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let mut states = threads.filter_map(|thread| state(thread.file_name().to_str()?.parse::<u32>().ok()?));
    states.all(|state| state == 'T')
}

fn state_and_parent(id: u64) -> Option<(char, u32)> {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    // The name before the state may contain spaces and parentheses.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    let state = fields.next()?.chars().next()?;
    Some((state, fields.next()?.parse().ok()?))
}

/// Whether this process ignores SIGHUP, and so do the processes that it starts.
pub fn ignores_hangup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // Signal 1 is the lowest bit.
    mask.is_some_and(|mask| mask & 1 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wait::eventually_within;
    use std::process::Command;
    use std::time::Duration;

    #[test]
    fn a_child_is_a_zombie_until_its_parent_waits_for_it() {
        let mut child = Command::new("sleep")
            .arg("60")
            .spawn()
            .expect("sleep can be started");
        let id = child.id();
        assert!(is_running(id));
        assert!(children(std::process::id()).iter().any(|(found, _)| *found == id));
        child.kill().expect("it can be killed");
        eventually_within(Duration::from_secs(10), "the end of the child", || {
            let found = state(id);
            (found == Some('Z'))
                .then_some(())
                .ok_or_else(|| format!("{found:?}"))
        });
        assert!(!is_running(id));
        child.wait().expect("it can be waited for");
        assert_eq!(state(id), None);
    }
}
