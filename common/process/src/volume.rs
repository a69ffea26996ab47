//! The size of the volume with a directory, and the space that is left on it.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use tokio::sync::watch;

/// The time between two measurements.
const INTERVAL: Duration = Duration::from_secs(5);
/// The time between two measurements with less than [`LOW_SPACE_BYTES`] free. A node stops and resumes appends by them.
const LOW_SPACE_INTERVAL: Duration = Duration::from_millis(250);
/// Writers can use up about this much within [`INTERVAL`].
const LOW_SPACE_BYTES: u64 = 1 << 30;

/// The space of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct VolumeSpace {
    /// Its size in bytes.
    pub bytes: u64,
    /// The bytes that processes without special privileges can still use.
    pub free_bytes: u64,
}

/// A volume that is measured regularly. Clones share the measurements.
#[derive(Debug, Clone, Default)]
pub struct VolumeMonitor {
    shared: Arc<VolumeMonitorInner>,
}

#[derive(Debug, Default)]
struct VolumeMonitorInner {
    /// Absent in tests that need no volume.
    directory: Option<File>,
    space: watch::Sender<VolumeSpace>,
}

impl VolumeMonitor {
    /// Measures the volume with an existing directory, and then regularly on a thread of its own, which a broken volume may
    /// block. The thread ends some time after the last clone was dropped.
    ///
    /// # Errors
    ///
    /// If the directory cannot be opened, or the thread cannot be started.
    pub fn of(directory: &Path) -> io::Result<Self> {
        let shared = Arc::new(VolumeMonitorInner {
            directory: Some(File::open(directory)?),
            space: watch::Sender::default(),
        });
        let volume = Self { shared };
        volume.measure();
        let shared = Arc::downgrade(&volume.shared);
        let space = volume.changes();
        thread::Builder::new().name("volume".into()).spawn(move || {
            loop {
                let is_scarce = space.borrow().free_bytes < LOW_SPACE_BYTES;
                thread::sleep(if is_scarce { LOW_SPACE_INTERVAL } else { INTERVAL });
                let Some(shared) = shared.upgrade() else { return };
                Self { shared }.measure();
            }
        })?;
        Ok(volume)
    }

    /// Measures it now. This may block.
    pub fn measure(&self) {
        let Some(Ok(volume)) = self.shared.directory.as_ref().map(rustix::fs::fstatvfs) else {
            return;
        };
        let now = VolumeSpace {
            bytes: volume.f_blocks.saturating_mul(volume.f_frsize),
            free_bytes: volume.f_bavail.saturating_mul(volume.f_frsize),
        };
        self.shared
            .space
            .send_if_modified(|before| std::mem::replace(before, now) != now);
    }

    /// The last measurement.
    pub fn space(&self) -> VolumeSpace {
        *self.shared.space.borrow()
    }

    /// A receiver of changes, of which the last measurement is the first.
    pub fn changes(&self) -> watch::Receiver<VolumeSpace> {
        let mut changes = self.shared.space.subscribe();
        changes.mark_changed();
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_a_volume_are_measured() {
        let volume = VolumeMonitor::of(Path::new("/dev/shm")).unwrap();
        let VolumeSpace { bytes, free_bytes } = volume.space();
        assert!(bytes > 0 && free_bytes <= bytes, "{free_bytes} of {bytes}");
    }
}
