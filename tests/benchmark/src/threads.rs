//! The threads of a process: their CPU time, and the cores on which they may run.

use std::{fs, io, time::Duration};

use rustix::{
    process::Pid,
    thread::{CpuSet, sched_getaffinity, sched_setaffinity},
};

#[derive(Debug)]
pub(crate) struct Thread {
    pub(crate) id: Pid,
    pub(crate) name: String,
    pub(crate) cpu: Duration,
}

/// The threads of a process, without those that end meanwhile.
pub(crate) fn of(process: Pid) -> io::Result<Vec<Thread>> {
    let tasks = fs::read_dir(format!("/proc/{process}/task"))?.flatten();
    let threads = tasks.filter_map(|task| {
        let read = |name| fs::read_to_string(task.path().join(name)).ok();
        let id = Pid::from_raw(task.file_name().to_str()?.parse().ok()?)?;
        Some(Thread {
            id,
            name: if id == process {
                "main".to_owned()
            } else {
                read("comm")?.trim().to_owned()
            },
            cpu: Duration::from_nanos(read("schedstat")?.split(' ').next()?.parse().ok()?),
        })
    });
    Ok(threads.collect())
}

/// Restricts all threads of a process to these cores, like `taskset --all-tasks`.
pub(crate) fn pin(process: Pid, cores: &[usize]) -> io::Result<()> {
    let mut set = CpuSet::new();
    for &core in cores {
        set.set(core);
    }
    for thread in of(process)? {
        match sched_setaffinity(Some(thread.id), &set) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The cores on which this thread may run.
pub(crate) fn cores() -> io::Result<Vec<usize>> {
    let set = sched_getaffinity(None)?;
    Ok((0..CpuSet::MAX_CPU).filter(|&core| set.is_set(core)).collect())
}
