//! Finds the processes of containers that run on this host, as with kind.

use std::fs;

use test_support::process::{Signal, signal};

/// Returns the processes that have all these environment variables, given as `NAME=VALUE`.
pub fn processes(variables: &[&str]) -> Vec<u32> {
    let Ok(entries) = fs::read_dir("/proc") else {
        return Vec::new();
    };
    let numbers = entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    numbers.filter(|number| has(*number, variables)).collect()
}

fn has(process: u32, variables: &[&str]) -> bool {
    let environment = fs::read(format!("/proc/{process}/environ")).unwrap_or_default();
    let given: Vec<&[u8]> = environment.split(|byte| *byte == 0).collect();
    !given.is_empty()
        && variables
            .iter()
            .all(|variable| given.contains(&variable.as_bytes()))
}

/// Returns the processes with a name in the pod of another process. The containers of a pod share a network.
pub fn in_same_pod(process: u32, name: &str) -> Vec<u32> {
    let network = |process: u32| fs::read_link(format!("/proc/{process}/ns/net")).ok();
    let own = network(process);
    let named =
        |other: &u32| fs::read_to_string(format!("/proc/{other}/comm")).is_ok_and(|comm| comm.trim() == name);
    let others = processes(&[]).into_iter();
    others
        .filter(|other| own.is_some() && network(*other) == own && named(other))
        .collect()
}

/// Kills a process, like a crash.
pub fn kill(process: u32) -> Result<(), String> {
    signal(process, Signal::KILL).map_err(|error| format!("cannot kill process {process}: {error}"))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_process_is_found_by_its_environment_variables_and_killed() {
        let unique = format!("{}", std::process::id());
        let mut child = Command::new("cat")
            .env("CONTAINERS_TEST_A", &unique)
            .env("CONTAINERS_TEST_B", "b")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // The kernel shows name and environment of a new process only after `spawn` has returned. An echo proves that it runs.
        let mut input = child.stdin.take().unwrap();
        input.write_all(b"x").unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let ours = format!("CONTAINERS_TEST_A={unique}");
        assert_eq!(processes(&[&ours, "CONTAINERS_TEST_B=b"]), [child.id()]);
        assert!(processes(&[&ours, "CONTAINERS_TEST_B=c"]).is_empty());
        assert!(in_same_pod(std::process::id(), "cat").contains(&child.id()));
        assert!(!in_same_pod(std::process::id(), "cats").contains(&child.id()));
        kill(child.id()).unwrap();
        assert!(!child.wait().unwrap().success());
    }
}
