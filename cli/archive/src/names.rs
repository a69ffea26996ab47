//! The names of objects, below the URL of the archive.

/// The object that shows whether the store refuses to overwrite.
pub const CHECK: &str = "create-only";
const LOG: &str = "log";
const SNAPSHOTS: &str = "snapshots";
const MANIFEST: &str = "manifest";

/// The object that a name belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Named {
    /// The segment or gap that begins with this operation.
    Log(u64),
    /// The manifest of a snapshot.
    Manifest(SnapshotName),
    /// The data of a snapshot.
    Data(SnapshotName),
}

/// The name of a snapshot. Snapshots of different members at the same operation may have different data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotName {
    /// The last operation in the snapshot.
    pub index: u64,
    /// CRC-32 of its data.
    pub crc: u32,
}

/// The prefix of the objects of a cluster.
pub fn cluster(cluster: u64) -> String {
    format!("{cluster:016x}")
}

/// The segment, or the gap, that begins with this operation.
pub fn log(cluster: u64, first: u64) -> String {
    format!("{cluster:016x}/{LOG}/{first:020}")
}

/// The manifest of a snapshot.
pub fn manifest(cluster: u64, SnapshotName { index, crc }: SnapshotName) -> String {
    format!("{cluster:016x}/{SNAPSHOTS}/{index:020}-{crc:08x}/{MANIFEST}")
}

/// A part of a snapshot's data, which begins at this offset.
pub fn data(cluster: u64, SnapshotName { index, crc }: SnapshotName, offset: u64) -> String {
    format!("{cluster:016x}/{SNAPSHOTS}/{index:020}-{crc:08x}/{offset:020}")
}

/// Reads the name of an object. `None` if no object of this cluster's archive has such a name.
pub fn parse(cluster: u64, name: &str) -> Option<Named> {
    let mut parts = name.split('/').skip(1);
    let named = match (parts.next()?, parts.next()?, parts.next()) {
        (LOG, first, None) => Named::Log(first.parse().ok()?),
        (SNAPSHOTS, snapshot, Some(part)) => {
            let (index, crc) = snapshot.split_once('-')?;
            let name = SnapshotName {
                index: index.parse().ok()?,
                crc: u32::from_str_radix(crc, 16).ok()?,
            };
            if part == MANIFEST {
                Named::Manifest(name)
            } else {
                let _: u64 = part.parse().ok()?;
                Named::Data(name)
            }
        }
        _ => return None,
    };
    let is_canonical = match named {
        Named::Log(first) => name == log(cluster, first),
        Named::Manifest(snapshot) => name == manifest(cluster, snapshot),
        Named::Data(_) => parts.next().is_none(),
    };
    is_canonical.then_some(named)
}

/// The cluster whose prefix this is.
pub fn parse_cluster(directory: &str) -> Option<u64> {
    let id = u64::from_str_radix(directory, 16).ok();
    id.filter(|id| directory == cluster(*id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_they_were_written() {
        let snapshot = SnapshotName { index: 7, crc: 0xab };
        for (name, named) in [
            (log(5, 12), Some(Named::Log(12))),
            (manifest(5, snapshot), Some(Named::Manifest(snapshot))),
            (data(5, snapshot, 9), Some(Named::Data(snapshot))),
            (log(5, 12) + "/x", None),
            (log(5, 12).replace("00012", "0012"), None),
            (log(6, 12), None),
            (CHECK.to_owned(), None),
        ] {
            assert_eq!(parse(5, &name), named, "{name}");
        }
        assert_eq!(parse_cluster(&cluster(5)), Some(5));
        assert_eq!(parse_cluster(CHECK), None);
    }

    #[test]
    fn order_of_names_is_that_of_operations() {
        assert!([9, 10, u64::MAX].map(|first| log(1, first)).is_sorted());
    }
}
