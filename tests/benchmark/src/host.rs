//! Describes the host of the measurements.

use std::{fs, io, path::Path};

/// The properties of this host that affect the results.
#[derive(Clone, Debug)]
pub(crate) struct HostInfo {
    cores: usize,
    cpu: String,
    memory_bytes: u64,
    kernel: String,
    /// The file system of the data directory.
    file_system: String,
}

impl HostInfo {
    /// Describes this host and the file system of `directory`. Unavailable values are `unknown`.
    pub(crate) fn describe(directory: &Path) -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let unknown = || "unknown".to_owned();
        Self {
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            cpu: field(&read("/proc/cpuinfo"), "model name").unwrap_or_else(unknown),
            memory_bytes: memory_in(&read("/proc/meminfo")).unwrap_or_default(),
            kernel: Some(read("/proc/sys/kernel/osrelease").trim().to_owned())
                .filter(|kernel| !kernel.is_empty())
                .unwrap_or_else(unknown),
            file_system: file_system(directory).ok().flatten().unwrap_or_else(unknown),
        }
    }

    /// Describes the host in one line.
    pub(crate) fn summary(&self) -> String {
        format!(
            "{} cores of {}, {} MiB of memory, Linux {}, data on {}",
            self.cores,
            self.cpu,
            self.memory_bytes >> 20,
            self.kernel,
            self.file_system
        )
    }
}

/// Finds the value in a line `NAME : VALUE`.
fn field(text: &str, name: &str) -> Option<String> {
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    fields.find_map(|(key, value)| (key.trim() == name).then(|| value.trim().to_owned()))
}

fn memory_in(meminfo: &str) -> Option<u64> {
    let kibibytes: u64 = field(meminfo, "MemTotal")?.strip_suffix(" kB")?.parse().ok()?;
    kibibytes.checked_mul(1024)
}

fn file_system(directory: &Path) -> io::Result<Option<String>> {
    let mounts = fs::read_to_string("/proc/self/mounts")?;
    Ok(file_system_in(&mounts, &fs::canonicalize(directory)?))
}

/// The type of the innermost mount that contains `directory`. Of two mounts at the same path, the later mount hides the
/// other.
fn file_system_in(mounts: &str, directory: &Path) -> Option<String> {
    mounts
        .lines()
        .filter_map(|line| {
            let mut words = line.split(' ').skip(1);
            let path = Path::new(words.next()?);
            let kind = words.next()?;
            directory
                .starts_with(path)
                .then(|| (path.components().count(), kind.to_owned()))
        })
        .max_by_key(|(depth, _)| *depth)
        .map(|(_, kind)| kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn innermost_mount_determines_the_file_system() {
        let mounts = "/dev/a / ext4 rw 0 0\ntmpfs /tmp tmpfs rw 0 0\n/dev/b /tmp/x xfs rw 0 0\n/dev/c /tmp/x btrfs rw 0 0\n";
        for (directory, expected) in [
            ("/home/user", "ext4"),
            ("/tmp/y", "tmpfs"),
            ("/tmpfile", "ext4"),
            ("/tmp/x/data", "btrfs"),
        ] {
            assert_eq!(
                file_system_in(mounts, Path::new(directory)).as_deref(),
                Some(expected),
                "{directory}"
            );
        }
        assert_eq!(file_system_in("", Path::new("/")), None);
    }

    #[test]
    fn fields_are_found_by_name() {
        let text = "CPU\t: 0\nmodel name\t: A CPU @ 2: fast\n";
        assert_eq!(field(text, "model name").as_deref(), Some("A CPU @ 2: fast"));
        assert_eq!(field(text, "model"), None);
        assert_eq!(memory_in("MemTotal:       2048 kB\n"), Some(2 << 20));
    }

    #[test]
    fn this_machine_can_be_described() {
        let machine = HostInfo::describe(Path::new("."));
        assert!(
            machine.cores > 0 && machine.file_system != "unknown",
            "{machine:?}"
        );
        assert!(!machine.summary().contains('\n'));
    }
}
