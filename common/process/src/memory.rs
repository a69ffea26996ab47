//! The memory limit that a container runtime or systemd has set for this process.

use std::path::Path;

/// The lowest limit of this process's control group and its ancestors, in bytes. `None` if there is none, or it cannot be read.
pub fn limit() -> Option<u64> {
    limit_in(|path| std::fs::read_to_string(path).ok())
}

fn limit_in(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    groups
        .lines()
        .filter_map(|line| limit_of_group(line, &read))
        .min()
}

/// A line is `ID:CONTROLLERS:PATH`. It names no controllers with cgroup v2, where a group without a limit has `max` in place of a number.
fn limit_of_group(line: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let (_, rest) = line.split_once(':')?;
    let (controllers, group) = rest.split_once(":/")?;
    let (root, file) = match controllers {
        "" => ("/sys/fs/cgroup", "memory.max"),
        "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        _ => return None,
    };
    let files = Path::new(group)
        .ancestors()
        .map(|group| Path::new(root).join(group).join(file));
    files.filter_map(|file| read(&file)?.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_on_the_path_of_the_group_counts() {
        for (groups, expected) in [
            ("0::/\n", None),
            ("0::/slice/unit\n", Some(100)),
            ("5:cpu,cpuacct:/slice\n4:memory:/docker/a1\n0::/\n", Some(300)),
            ("nonsense", None),
        ] {
            let files = [
                ("/proc/self/cgroup", groups),
                ("/sys/fs/cgroup/memory.max", "max\n"),
                ("/sys/fs/cgroup/slice/memory.max", "100\n"),
                ("/sys/fs/cgroup/slice/unit/memory.max", "200\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "300\n"),
            ];
            let read = |path: &Path| Some(files.iter().find(|file| Path::new(file.0) == path)?.1.to_owned());
            assert_eq!(limit_in(read), expected, "{groups}");
        }
    }
}
