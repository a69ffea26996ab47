//! Logs whose first segments are dropped, on a simulated disk.

mod corruption;
mod crashes;
mod full_disk;
mod records;

use std::collections::BTreeMap;

use bytes::Bytes;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DataFileName, DiskBackend, Wal, WalAppend, WalRecoveryReport, WalReplayItem};

use crate::log::{VOLUME_BYTES, drive, options};
use crate::numbered::NumberedTestRecord;

const LOG_START: DataFileName = DataFileName::named("log-start");

/// The result of all visits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ReplayedWalContent {
    records: BTreeMap<u64, NumberedTestRecord>,
    state: Option<Bytes>,
}

impl ReplayedWalContent {
    fn add(&mut self, visit: WalReplayItem<NumberedTestRecord>) {
        match visit {
            WalReplayItem::State(state) => self.state = Some(state),
            WalReplayItem::Truncate(from) => {
                self.records.split_off(&from);
            }
            WalReplayItem::Record(record) => {
                self.records.insert(record.index, record);
            }
        }
    }

    fn beyond(mut self, through: u64) -> Self {
        self.records = self.records.split_off(&(through + 1));
        self
    }
}

struct OpenedTestWal {
    wal: Wal<NumberedTestRecord>,
    recovery: WalRecoveryReport,
    content: ReplayedWalContent,
}

fn open(disk: &mut dyn DiskBackend) -> Result<OpenedTestWal, String> {
    let mut content = ReplayedWalContent::default();
    let (wal, recovery) = Wal::open(disk, options(), &mut |visit| {
        content.add(visit);
        Ok(())
    })
    .map_err(|error| error.to_string())?;
    assert_eq!(recovery.state, content.state);
    let first = content.records.first_key_value().map_or(0, |(index, _)| *index);
    assert_eq!(recovery.first_index, first);
    assert!(first == 0 || recovery.compacted_through == 0 || first == recovery.compacted_through + 1);
    let next = (first..)
        .zip(content.records.keys())
        .all(|(expected, found)| expected == *found);
    assert!(next, "indexes are dense");
    assert_eq!(
        (wal.first_index(), wal.last_index(), wal.compacted_through()),
        (first, recovery.last_index, recovery.compacted_through)
    );
    Ok(OpenedTestWal {
        wal,
        recovery,
        content,
    })
}

fn numbered(index: u64, bytes: usize) -> NumberedTestRecord {
    let mut data = vec![0; bytes];
    data[..8].copy_from_slice(&index.to_le_bytes());
    NumberedTestRecord {
        index,
        data: data.into(),
    }
}

fn append(wal: &mut Wal<NumberedTestRecord>, bytes: usize) {
    wal.append(WalAppend {
        records: vec![numbered(wal.last_index() + 1, bytes)],
        ..WalAppend::default()
    });
}

/// Four segments with records of 50 kB. The only state is in the first segment.
fn four_segments() -> (MemoryDisk, Wal<NumberedTestRecord>) {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let mut wal = open(&mut disk).expect("it opens").wal;
    wal.append(WalAppend {
        state: Some(Bytes::from_static(b"term 7")),
        ..WalAppend::default()
    });
    while wal.segments() < 4 {
        append(&mut wal, 50_000);
        drive(&mut wal, &mut disk);
    }
    append(&mut wal, 50_000);
    drive(&mut wal, &mut disk);
    (disk, wal)
}
