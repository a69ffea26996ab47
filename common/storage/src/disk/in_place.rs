//! Lets files on btrfs be overwritten in place.
//!
//! The log preallocates space, so that it can be written to on a full volume. That requires that a file keeps its
//! blocks when they are overwritten. btrfs writes changed blocks elsewhere instead, unless the file has the
//! attribute `C` of `chattr`, which only an empty file can get. The file then has no checksums of btrfs. The log and the
//! snapshots have their own.

use std::fs::File;

use rustix::fs::fstatfs;
#[cfg(target_os = "linux")]
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

/// `f_type` of btrfs.
const BTRFS: u64 = 0x9123_683e;

/// Whether files in this directory are only overwritten in place with the attribute.
pub(super) fn needs_attribute(directory: &File) -> bool {
    fstatfs(directory).is_ok_and(|volume| u64::try_from(volume.f_type) == Ok(BTRFS))
}

/// Sets the attribute of an empty file. Without it, the file can be used as well until the volume is full.
#[cfg(target_os = "linux")]
pub(super) fn set_attribute(empty: &File) {
    let _ = ioctl_getflags(empty).and_then(|flags| ioctl_setflags(empty, flags | IFlags::NOCOW));
}

/// Whether a file has the attribute.
#[cfg(target_os = "linux")]
pub(super) fn has_attribute(file: &File) -> bool {
    ioctl_getflags(file).is_ok_and(|flags| flags.contains(IFlags::NOCOW))
}

#[cfg(not(target_os = "linux"))]
pub(super) fn set_attribute(_: &File) {}

#[cfg(not(target_os = "linux"))]
pub(super) fn has_attribute(_: &File) -> bool {
    false
}
