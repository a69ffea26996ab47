//! Small file systems for tests of full and stalled disks.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::requirements;

/// A mounted file system, which is unmounted when this is dropped.
#[derive(Debug)]
pub struct TestVolume {
    directory: tempfile::TempDir,
    /// The image file of a disk that can be frozen.
    _image: Option<tempfile::NamedTempFile>,
}

/// A frozen disk, which completes no writes until this is dropped.
#[derive(Debug)]
pub struct FrozenDiskGuard {
    freezer: Child,
}

impl TestVolume {
    /// Mounts a file system of `mebibytes`. Like the other constructors, it skips the test if this process may not mount.
    pub fn mount(mebibytes: u32) -> Self {
        Self::mount_with(&format!("size={mebibytes}m,mode=0755"))
    }

    /// Mounts a file system of `mebibytes` for each node.
    pub fn mount_each(nodes: u32, mebibytes: u32) -> BTreeMap<u32, Self> {
        (1..=nodes).map(|node| (node, Self::mount(mebibytes))).collect()
    }

    /// Mounts a file system that cannot be written to, not even by root.
    pub fn mount_read_only() -> Self {
        Self::mount_with("size=1m,ro")
    }

    /// Mounts a disk of `mebibytes` that can be frozen: an ext4 in a file.
    pub fn mount_disk(mebibytes: u32) -> Self {
        let volume = Self::mount_file_system("ext4", mebibytes);
        requirements::binary("fsfreeze");
        volume
    }

    /// Mounts a file system of this type in a file.
    pub fn mount_file_system(kind: &str, mebibytes: u32) -> Self {
        requirements::root("mount a file system");
        let tool = format!("mkfs.{kind}");
        requirements::binary(&tool);
        let image = tempfile::NamedTempFile::new().expect("cannot make a file for a disk");
        let bytes = u64::from(mebibytes) << 20;
        image.as_file().set_len(bytes).expect("cannot make a sparse file");
        let path = image
            .path()
            .to_str()
            .expect("temporary files have plain names")
            .to_owned();
        run(&tool, &["-q", &path]).expect("a file system can be made in a file");
        Self::mount_from(&["-t", kind, "-o", "loop", &path], Some(image))
    }

    /// Freezes the disk, so that no write completes. The disk also thaws when this process has ended, because processes
    /// that wait for a frozen disk cannot be killed.
    pub fn freeze(&self) -> FrozenDiskGuard {
        let script = r#"fsfreeze --freeze "$0" && echo frozen && cat; fsfreeze --unfreeze "$0""#;
        let mut freezer = Command::new("sh")
            .args(["-c", script])
            .arg(self.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("cannot run sh");
        let mut said = String::new();
        let stdout = freezer.stdout.take().expect("stdout is piped");
        BufReader::new(stdout)
            .read_line(&mut said)
            .expect("sh can be read");
        assert_eq!(said, "frozen\n", "fsfreeze failed on {}", self.path().display());
        FrozenDiskGuard { freezer }
    }

    fn mount_with(options: &str) -> Self {
        Self::mount_from(&["-t", "tmpfs", "-o", options, "raftlog-test"], None)
    }

    fn mount_from(arguments: &[&str], image: Option<tempfile::NamedTempFile>) -> Self {
        requirements::root("mount a file system");
        let directory = tempfile::tempdir().expect("cannot make a directory to mount on");
        let location = directory
            .path()
            .to_str()
            .expect("temporary directories have plain names");
        if let Err(why) = run("mount", &[arguments, &[location]].concat()) {
            if why.contains("unknown filesystem type") {
                requirements::unsupported("the kernel lacks the file system");
            }
            requirements::skip(&format!("mount failed: {why}"));
        }
        Self {
            directory,
            _image: image,
        }
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Fills the file system, except for less than `spare` bytes.
    pub fn fill(&self, spare: usize) {
        fill(self.path(), spare);
    }

    /// Changes the size of a volume of [`TestVolume::mount`].
    pub fn resize(&self, mebibytes: u32) {
        let location = self.path().display().to_string();
        let options = format!("remount,size={mebibytes}m");
        run("mount", &["-o", &options, &location]).expect("a tmpfs can be resized");
    }

    /// Frees the space that [`TestVolume::fill`] took.
    pub fn free_space(&self) {
        free_space(self.path());
    }
}

/// Runs a command, and waits for its end.
fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    let ended = Command::new(program).args(arguments).output();
    let ended = ended.map_err(|error| format!("cannot run {program}: {error}"))?;
    if ended.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&ended.stderr).trim().to_owned())
    }
}

/// The directories of volumes, by node number.
pub fn directories(volumes: &BTreeMap<u32, TestVolume>) -> BTreeMap<u32, PathBuf> {
    let directory = |(&node, volume): (&u32, &TestVolume)| (node, volume.path().to_owned());
    volumes.iter().map(directory).collect()
}

/// Fills the file system of `directory`, except for less than `spare` bytes.
///
/// # Panics
/// When the directory cannot be written to.
pub fn fill(directory: &Path, spare: usize) {
    let mut file = File::options()
        .append(true)
        .create(true)
        .open(filler_file(directory))
        .expect("cannot make the ballast");
    let mut chunk = vec![0xbb; 1 << 20];
    loop {
        match file.write(&chunk) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                if chunk.len() <= spare.max(1) {
                    return;
                }
                chunk.truncate(chunk.len() / 2);
            }
            Err(error) => panic!("cannot fill {}: {error}", directory.display()),
        }
    }
}

/// Frees the space that [`fill`] took.
///
/// # Panics
/// When nothing was filled.
pub fn free_space(directory: &Path) {
    fs::remove_file(filler_file(directory)).expect("cannot remove the ballast");
}

/// Bytes that the files of a directory take on disk.
///
/// # Panics
/// When it cannot be listed.
pub fn used(directory: &Path) -> u64 {
    let files = fs::read_dir(directory).expect("the directory is there");
    // A file may be removed meanwhile.
    let sizes = files.filter_map(|file| file.and_then(|file| file.metadata()).ok());
    sizes.map(|file| file.blocks() * 512).sum()
}

/// The files of a directory with their sizes on disk, for error messages.
///
/// # Panics
/// When it cannot be listed.
pub fn files(directory: &Path) -> BTreeMap<PathBuf, u64> {
    let files = fs::read_dir(directory).expect("the directory is there").flatten();
    let sized = files.filter_map(|file| Some((file.path(), file.metadata().ok()?.blocks() * 512)));
    sized.collect()
}

fn filler_file(directory: &Path) -> PathBuf {
    directory.join("ballast")
}

impl Drop for FrozenDiskGuard {
    fn drop(&mut self) {
        // The script thaws the disk at the end of its stdin.
        drop(self.freezer.stdin.take());
        let thawed = self.freezer.wait();
        if !thawed.is_ok_and(|status| status.success()) {
            eprintln!("could not thaw a disk");
        }
    }
}

impl Drop for TestVolume {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg("--lazy").arg(self.path()).status();
        if !unmounted.is_ok_and(|status| status.success()) {
            eprintln!("could not unmount {}", self.path().display());
        }
    }
}
