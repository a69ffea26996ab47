//! Loads an identity file of arbitrary bytes. A valid identity must survive being stored and loaded again.
//!
//! The whole input is the file. It is loaded twice: as it is, and with a valid CRC.

use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DataFileName, DiskBackend};

const FILE: DataFileName = DataFileName::named("identity");
const VOLUME_BYTES: u64 = 1 << 20;

/// The entry point of this fuzz target.
pub fn identity(data: &[u8]) {
    check_identity(data);
    let mut with_crc = data.to_vec();
    with_crc.extend_from_slice(format!("crc = {:08x}\n", crc32fast::hash(data)).as_bytes());
    check_identity(&with_crc);
}

fn check_identity(file: &[u8]) {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    disk.overwrite(FILE, 0, file);
    let Ok(Some(identity)) = DataDirectoryIdentity::load(&mut disk) else {
        return;
    };
    if disk.execute(&identity.store()).is_err() {
        return;
    }
    let again = DataDirectoryIdentity::load(&mut disk);
    assert!(
        matches!(&again, Ok(Some(again)) if *again == identity),
        "{again:?} instead of {identity:?}"
    );
}
