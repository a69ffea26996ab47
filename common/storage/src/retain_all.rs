//! Remembers an explicit `--retain-all` in a data directory. The empty file `retain-all` records it, and needs no space on a full disk.
//!
//! A process without the flag keeps everything too, unless its replicator has a cap. The flag also overrules a cap, and has a member
//! refuse to begin its history later.

use std::fmt;

use bytes::Bytes;

use crate::disk::{DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome};

pub(crate) const FILE: DataFileName = DataFileName::named("retain-all");

/// Whether a process has `--retain-all`, according to its flags and its data directory.
#[derive(Debug, Clone, Copy)]
pub struct RetainAllSetting {
    flag: Option<bool>,
    is_remembered: bool,
}

/// A warning about the setting. Its text is printed after the name of the process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RetainAllWarning {
    /// The flags have ended the setting.
    Ended,
    /// The disk has no space to record the setting.
    NotRemembered(DiskError),
}

impl RetainAllSetting {
    /// Reads the directory, and changes nothing. `flag` is `None` if the flags say nothing about retention.
    pub fn load(disk: &mut dyn DiskBackend, flag: Option<bool>) -> Result<Self, DiskError> {
        let files = match disk.execute(&DiskIoOp::List)? {
            DiskOpOutcome::Files(files) => files,
            other => unreachable!("expected files, not {other:?}"),
        };
        let name = FILE.to_string();
        let is_remembered = files.iter().any(|file| file.name == name);
        Ok(Self { flag, is_remembered })
    }

    /// Whether the flags give the setting, or say nothing while the directory has it.
    pub fn is_on(self) -> bool {
        self.flag.unwrap_or(self.is_remembered)
    }

    /// Records the setting for later starts. Call it once the directory is known to belong to this process: a start that is rejected must
    /// not end the setting of another member.
    pub fn store(self, disk: &mut dyn DiskBackend) -> Result<Option<RetainAllWarning>, DiskError> {
        match (self.flag, self.is_remembered) {
            (Some(false), true) => {
                disk.execute(&DiskIoOp::Remove { file: FILE })?;
                Ok(Some(RetainAllWarning::Ended))
            }
            (Some(true), false) => match remember(disk) {
                Err(error) if error.kind == DiskErrorKind::Full => {
                    Ok(Some(RetainAllWarning::NotRemembered(error)))
                }
                remembered => remembered.map(|()| None),
            },
            (None, _) | (Some(false), false) | (Some(true), true) => Ok(None),
        }
    }
}

/// Gives the setting to a process that starts in this directory, unless its flags end it.
pub fn remember(disk: &mut dyn DiskBackend) -> Result<(), DiskError> {
    let data = Bytes::new();
    disk.execute(&DiskIoOp::Replace { file: FILE, data }).map(drop)
}

impl fmt::Display for RetainAllWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ended => f.write_str(
                "ends --retain-all, as its flags say: from now on, a cap of the replicator drops old operations",
            ),
            Self::NotRemembered(error) => write!(
                f,
                "cannot record --retain-all in its data directory: {error}; free space on the volume, and keep the flag at the next start"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulated::MemoryDisk;

    fn start(disk: &mut MemoryDisk, flag: Option<bool>) -> (bool, Option<RetainAllWarning>) {
        let setting = RetainAllSetting::load(disk, flag).unwrap();
        (setting.is_on(), setting.store(disk).unwrap())
    }

    #[test]
    fn setting_lasts_until_a_flag_ends_it_even_without_space() {
        let mut disk = MemoryDisk::new(0);
        for (step, (flag, expected)) in [
            (None, (false, None)),
            (Some(false), (false, None)),
            (Some(true), (true, None)),
            (None, (true, None)),
            (None, (true, None)),
            (Some(true), (true, None)),
            (Some(false), (false, Some(RetainAllWarning::Ended))),
            (None, (false, None)),
        ]
        .into_iter()
        .enumerate()
        {
            assert_eq!(start(&mut disk, flag), expected, "start {step}");
        }
    }

    #[test]
    fn process_starts_if_not_even_an_empty_file_fits() {
        let mut disk = MemoryDisk::new(0);
        disk.fail_next(DiskErrorKind::Full);
        let started = start(&mut disk, Some(true));
        assert!(
            matches!(started, (true, Some(RetainAllWarning::NotRemembered(_)))),
            "{started:?}"
        );
    }
}
