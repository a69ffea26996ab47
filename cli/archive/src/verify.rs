//! Reads a whole archive and checks every byte of it.

use futures::{StreamExt as _, stream};
use serde::Serialize;

use crate::{
    consumers,
    contents::ArchiveContents,
    erasures,
    error::{ArchiveError, unless_temporary},
    names::{self, ArchiveLogObjectName, SnapshotObjectName},
    object::{ArchiveObjectHeader, ArchivePosition},
    operations::segments,
    scan::ArchiveScanResult,
    segment::{ArchivedOperation, has_position, position_at},
    snapshot,
    store::ArchiveStore,
};

/// The check begins at most this often, if retention deletes objects during it.
const ATTEMPTS_MAX: usize = 10;
/// Number of the tables of consumers that are read at the same time.
const TABLES_AT_A_TIME: usize = 4;

/// The result for a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ArchiveVerifyReport {
    /// The ID of the cluster, in 16 hexadecimal digits.
    pub cluster: String,
    /// Number of intact operations.
    pub operations: u64,
    /// Number of intact snapshots that belong to the operations.
    pub snapshots: u64,
    /// Whether a cluster can be restored to any operation. An archive without its first snapshot cannot, and yet has no problem.
    pub restorable: bool,
    /// One line for each problem.
    pub problems: Vec<String>,
    /// Number of the problems that are objects which the store does not hand out, as in cold storage, or which have a newer format.
    /// They may be intact.
    pub unavailable: u64,
    /// Number of the operations that are known to have had attributes, and that an archiver of an earlier version has written without them.
    pub without_attributes: u64,
    /// Number of the operations that had expired before they were archived. The archive has holes instead.
    pub expired_operations: u64,
}

/// Checks the archive of a cluster. `seen` is called with the number of bytes of each object. Fails only if the store does.
pub async fn verify(
    store: &ArchiveStore,
    cluster: u64,
    seen: &mut dyn FnMut(u64),
) -> Result<ArchiveVerifyReport, ArchiveError> {
    for _ in 0..ATTEMPTS_MAX {
        let contents = store.contents(cluster).await?;
        let verified = verify_contents(store, &contents, seen).await?;
        // Objects may be missing because retention has deleted them meanwhile.
        if verified.problems.is_empty() || !store.is_shortened(&contents).await? {
            return Ok(verified);
        }
    }
    Err(ArchiveError::temporary(format!(
        "objects in {} are deleted faster than they can be checked: stop the archiver for the check, or raise its --snapshot-every",
        store.url()
    )))
}

async fn verify_contents(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    seen: &mut dyn FnMut(u64),
) -> Result<ArchiveVerifyReport, ArchiveError> {
    let cluster = contents.cluster;
    let mut walk = ArchiveVerifier::new(store, cluster);
    for name in &contents.snapshots {
        match unless_temporary(check_snapshot(store, cluster, *name, seen).await)? {
            Ok(position) => walk.snapshots.push((*name, position)),

            Err(error) => walk.record_unreadable(&error),
        }
    }
    let tables = stream::iter(&contents.tables).map(|name| consumers::read(store, cluster, *name));
    let mut tables = tables.buffered(TABLES_AT_A_TIME);
    while let Some(read) = tables.next().await {
        if let Err(error) = unless_temporary(read)? {
            walk.record_unreadable(&error);
        }
    }
    let rules = erasures::read(store, cluster, contents.rules.stored.values().copied()).await;
    if let Err(error) = unless_temporary(rules)? {
        walk.record_unreadable(&error);
    }
    let mut reads = segments(store, cluster, &contents.log).zip(stream::iter(&contents.log));
    while let Some((read, listed)) = reads.next().await {
        match unless_temporary(read)? {
            Ok(segment) => walk.check_object(listed.name, &segment.head, &segment.operations),
            Err(error) => walk.record_unreadable(&error),
        }
        seen(listed.bytes);
    }
    walk.finish(&ArchiveScanResult::of(store, cluster).await?);
    Ok(walk.verified)
}

async fn check_snapshot(
    store: &ArchiveStore,
    cluster: u64,
    name: SnapshotObjectName,
    seen: &mut dyn FnMut(u64),
) -> Result<ArchivePosition, ArchiveError> {
    let (head, manifest) = snapshot::read_manifest(store, cluster, name).await?;
    snapshot::check(store, cluster, name, &manifest, seen).await?;
    Ok(head.after)
}

/// Compares each object with its predecessor, and with the snapshots.
struct ArchiveVerifier<'a> {
    store: &'a ArchiveStore,
    cluster: u64,
    /// The snapshots after the last object, which have yet to be compared.
    snapshots: Vec<(SnapshotObjectName, ArchivePosition)>,
    /// The end of the last object, unless it is corrupt.
    last: Option<ArchivePosition>,
    verified: ArchiveVerifyReport,
}

impl<'a> ArchiveVerifier<'a> {
    fn new(store: &'a ArchiveStore, cluster: u64) -> Self {
        Self {
            store,
            cluster,
            snapshots: Vec::new(),
            last: None,
            verified: ArchiveVerifyReport {
                cluster: format!("{cluster:016x}"),
                operations: 0,
                snapshots: 0,
                restorable: false,
                problems: Vec::new(),
                unavailable: 0,
                without_attributes: 0,
                expired_operations: 0,
            },
        }
    }

    fn record_unreadable(&mut self, error: &ArchiveError) {
        self.verified.unavailable += u64::from(error.is_unavailable() || error.is_newer_format());
        self.record_problem(error.to_string());
    }

    fn record_problem(&mut self, problem: String) {
        self.verified.problems.push(problem);
        self.last = None;
    }

    /// Checks the archive as a whole.
    fn finish(&mut self, survey: &ArchiveScanResult) {
        let chains = survey.chains();
        let snapshots = &survey.contents.snapshots;
        self.verified.snapshots += self.snapshots.len() as u64;
        let plain = survey.plain_from(survey.attributes_from().unwrap_or(u64::MAX));
        self.verified.without_attributes = plain.map(|range| range.end() - range.start() + 1).sum();
        self.verified.restorable = chains.iter().any(|chain| chain.restorable(snapshots).is_some());
        if self.verified.problems.is_empty() {
            self.verified
                .problems
                .extend(survey.defects.iter().map(|defect| defect.error.to_string()));
        }
        if !self.verified.problems.is_empty() {
            return;
        }
        let mut starts = chains.iter().skip(1).map(|next| next.first);
        for chain in &chains {
            // The replicators may have dropped more operations before the chain reached its snapshot.
            let possible = chain.first - 1..starts.next().unwrap_or(u64::MAX);
            // The first snapshot of a new archive may still be on its way.
            if chain.first > 1 && !snapshots.iter().any(|name| possible.contains(&name.index)) {
                self.record_problem(format!(
                    "{}/snapshots in {} has no snapshot for the operations from {} on: a manifest or an earlier segment is missing",
                    names::cluster(self.cluster), self.store.url(), chain.first
                ));
            }
        }
    }

    fn check_object(
        &mut self,
        name: ArchiveLogObjectName,
        head: &ArchiveObjectHeader,
        operations: &[ArchivedOperation],
    ) {
        let ArchiveObjectHeader { before, after, .. } = *head;
        if let Some(last) = self.last
            && !last.agrees_with(before)
        {
            self.record_problem(self.store.discontinuous(last, head, name).to_string());
        }
        self.last = Some(after);
        for operation in operations {
            self.verified.operations += u64::from(!operation.is_hole());
            let expired = &mut self.verified.expired_operations;
            *expired = expired.saturating_add(operation.expired_operations);
        }
        self.compare_snapshots(head, operations);
    }

    /// Compares the snapshots up to the end of an object with the positions of operations. A snapshot between them belongs to no chain: another archiver
    /// took it while a gap was written.
    fn compare_snapshots(&mut self, head: &ArchiveObjectHeader, operations: &[ArchivedOperation]) {
        let count = self
            .snapshots
            .partition_point(|(name, _)| name.index <= head.after.index);
        for (name, position) in self.snapshots.drain(..count) {
            match position_at(head, operations, position.index) {
                Some(known) if known.agrees_with(position) => self.verified.snapshots += 1,
                Some(known) => {
                    let manifest = names::manifest(self.cluster, name);
                    let why = format!(
                        "it has {}, and operation {} has {}",
                        position.hashes(),
                        position.index,
                        known.hashes()
                    );
                    let problem = self.store.corrupt(&manifest, &why).to_string();
                    self.verified.problems.push(problem);
                }
                None => self.verified.snapshots += u64::from(has_position(head, operations, position)),
            }
        }
    }
}
