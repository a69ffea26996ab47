//! Restores the data directory of a node from an archive.
//!
//! The directory looks like that of a member that was recovered: its identity refers to the archived cluster, and the next start of the node
//! appends the first entry of the new cluster. The identity is written last. Until then the directory belongs to no node, and a node that finds
//! a log in it refuses it.
//!
//! State machines get the newest snapshot up to the target, and the operations after it to apply. The executors `log`, `http` and `exec`
//! have no state of their own, and must not repeat what the restored operations did outside. For them the directory contains the latest
//! operations, marked as executed, after a snapshot that stands for all earlier operations.

mod buffered;
mod directory;
mod history;
mod target;

use futures::TryStreamExt as _;
use raftlog_raft::ids::{LogIndex, OperationIndex, Term};
use raftlog_raft::{
    ids::{ClusterId, MemberId},
    membership::{Configuration, Member},
    message::LogPosition,
    replicated_state::{Decoder, ReplicatedState},
    session::Sessions,
};
use raftlog_storage::{Disk, snapshots::Manifest as NodeManifest};

use crate::{
    error::Error,
    names::{self, SnapshotName},
    object::{ArchivePosition, Head},
    operations,
    segment::Operation,
    snapshot::{self, Manifest, Metadata, PART_BYTES},
    store::{Contents, Store},
    survey::{Flaw, Survey},
};
use buffered::Buffered;
use directory::Directory;
use target::Choice;
pub use target::Target;

/// A restore that was prepared, and has changed nothing yet.
#[derive(Debug)]
pub struct Restore<'a> {
    store: &'a Store,
    contents: Contents,
    /// The archived cluster.
    pub cluster: u64,
    /// The last operation that is restored.
    pub target: ArchivePosition,
    /// The term of that operation.
    pub term: u64,
    /// When the archiver received it; `None` if it is known from a snapshot only.
    pub received: Option<i64>,
    /// The last operation in the archive.
    pub last: u64,
    /// The target is a time after that of the last operation in the archive.
    pub is_after_end: bool,
    /// One line for each missing or corrupt object that was found, and that this restore does without.
    pub problems: Vec<String>,
    /// The first operation that may be restored for clients to read.
    first: u64,
    /// The newest snapshot up to the target, or else the first after it.
    nearest: Archived,
    /// The replicated state of that snapshot.
    replicated_state: ReplicatedState,
}

/// A snapshot in the archive.
#[derive(Debug)]
struct Archived {
    name: SnapshotName,
    manifest: Manifest,
    metadata: Metadata,
}

/// The identity of the restored node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restored {
    /// The new cluster.
    pub cluster: ClusterId,
    /// Its only voter.
    pub member: MemberId,
}

impl<'a> Restore<'a> {
    /// Finds the target, and all that is needed to restore it.
    pub async fn prepare(store: &'a Store, cluster: u64, target: Target) -> Result<Self, Error> {
        let survey = Survey::of(store, cluster).await?;
        let contents = &survey.contents;
        let no_snapshot = || match survey.flaws.iter().find(|flaw| !flaw.is_in_log) {
            Some(flaw) => flaw
                .error
                .clone()
                .advising("there is no other snapshot: put back a copy of it"),
            None => Error::lasting(format!(
                "{} has no snapshot of cluster {cluster:016x} yet, which lists its members: run 'raftctl archive --to URL --once'",
                store.url()
            )),
        };
        if contents.snapshots.is_empty() {
            return Err(no_snapshot());
        }
        let choice = Choice::new(store, cluster, &survey);
        let (index, chain) = choice.find(target).await?;
        let last = choice.last();
        let before = chain
            .snapshots(&contents.snapshots)
            .rev()
            .filter(|name| name.index <= index);
        let after = contents.snapshots.iter().filter(|name| name.index > index);
        let mut nearest = None;
        for name in before.chain(after) {
            let found = read_snapshot(store, cluster, *name).await.map_err(of_snapshot)?;
            if snapshot::matches_log(store, cluster, contents, found.metadata.place).await? {
                nearest = Some(found);
                break;
            }
        }
        let nearest = nearest.ok_or_else(no_snapshot)?;
        let replicated_state = read_replicated_state(store, cluster, &nearest)
            .await
            .map_err(of_snapshot)?;
        let operation = match survey.head_of(index) {
            Some(_) => read_operation(store, cluster, contents, index).await?,
            None => None,
        };
        let (place, term, received) = match operation {
            Some(operation) => (operation.place, operation.term, Some(operation.received)),
            None if nearest.metadata.place.index == index => {
                (nearest.metadata.place, nearest.metadata.term, None)
            }
            None => return Err(store.missing(cluster, index).advising(operations::REMEDY)),
        };
        Ok(Self {
            store,
            is_after_end: index == last
                && matches!(target, Target::Time(time) if received.is_none_or(|at| at < time)),
            problems: survey.flaws.iter().map(Flaw::describe).collect(),
            contents: survey.contents,
            cluster,
            target: place,
            term,
            received,
            last,
            first: chain.first,
            nearest,
            replicated_state,
        })
    }

    /// Restores no operations that only clients would read.
    pub fn omit_history(&mut self) {
        self.first = self.target.index + 1;
    }

    /// The members of the archived cluster.
    pub fn members(&self) -> &Configuration {
        &self.replicated_state.configuration
    }

    /// Whether the restored operations are applied again, by a state machine.
    pub fn is_replayed(&self) -> bool {
        self.nearest.manifest.executor == "state-machine"
    }

    /// The newest snapshot up to the target.
    fn base(&self) -> Option<&Archived> {
        Some(&self.nearest).filter(|snapshot| snapshot.metadata.place.index <= self.target.index)
    }

    /// Writes the data directory of `node`, which must be empty. `seen` is called with the length of each object that was read.
    pub async fn write(
        &self,
        disk: &mut dyn Disk,
        node: Member,
        random: &mut dyn rand::Rng,
        seen: &mut dyn FnMut(u64),
    ) -> Result<Restored, Error> {
        let restored = Restored {
            cluster: ClusterId::random(random),
            member: MemberId::random(random),
        };
        let mut disk = Buffered::new(disk);
        let mut directory = Directory::create(&mut disk, restored.member)?;
        let after = self.log_begins_after(directory.volume_bytes()?);
        if self.is_replayed() {
            if let Some(base) = self.base() {
                self.copy_snapshot(&mut directory, base, seen).await?;
            }
            self.copy_operations(&mut directory, after, seen).await?;
        } else {
            self.write_executed(&mut directory, after).await?;
            directory.begin_executed(self.target.index);
            self.copy_operations(&mut directory, after, seen).await?;
            directory.end_executed(self.target)?;
        }
        let parent = ClusterId::new(self.cluster)
            .ok_or_else(|| Error::lasting("the archive belongs to no cluster: its cluster ID is 0"))?;
        directory.finish(restored, parent, node)?;
        Ok(restored)
    }

    /// The operation after which the restored log begins.
    fn log_begins_after(&self, volume_bytes: u64) -> u64 {
        if self.is_replayed() {
            return self.start().index;
        }
        let log = self.contents.covering(&(self.first..=self.target.index));
        history::begins_after(log, self.target.index, volume_bytes)
    }

    /// Writes a snapshot of an executor without state after the operation `index`, if there is such an operation.
    async fn write_executed(&self, directory: &mut Directory<'_>, index: u64) -> Result<(), Error> {
        let (at, term) = match index {
            0 => return Ok(()),
            _ if index == self.target.index => (self.target, self.term),
            _ => read_operation(self.store, self.cluster, &self.contents, index)
                .await?
                .map(|operation| (operation.place, operation.term))
                .ok_or_else(|| {
                    self.store
                        .missing(self.cluster, index)
                        .advising(operations::REMEDY)
                })?,
        };
        let last = LogPosition {
            index: LogIndex(index),
            term: Term(term),
        };
        let members = self.replicated_state.configuration.members().to_vec();
        let replicated_state = ReplicatedState {
            operation_index: OperationIndex(index),
            running_hash: at.running_hash,
            executed_through: OperationIndex(index),
            configuration: Configuration::new(LogIndex(0), members),
            sessions: Sessions::default(),
            parent: None,
            ..self.replicated_state.clone()
        };
        // These executors have the same short state after all operations: it consists of their kind.
        let state_bytes = self.nearest.metadata.state_bytes;
        let place = (self.cluster, self.nearest.name);
        let part = snapshot::read_part(self.store, place, &self.nearest.manifest, 0)
            .await
            .map_err(of_snapshot)?;
        let state = usize::try_from(state_bytes)
            .ok()
            .and_then(|length| part.get(..length));
        let mut data = state.unwrap_or_default().to_vec();
        replicated_state.encode(&mut data);
        let metadata = Metadata {
            place: at,
            term,
            state_bytes,
            cluster: self.cluster,
            member: directory.member().get(),
        };
        let manifest = directory::manifest(
            last,
            metadata.encode(),
            (data.len() as u64, crc32fast::hash(&data)),
        );
        let mut receiving = directory.receive(manifest)?;
        receiving.push(&data)?;
        receiving.finish()
    }

    async fn copy_snapshot(
        &self,
        directory: &mut Directory<'_>,
        base: &Archived,
        seen: &mut dyn FnMut(u64),
    ) -> Result<(), Error> {
        let Manifest {
            last_log_index: index,
            last_log_term: term,
            bytes,
            crc,
            ..
        } = base.manifest;
        let manifest: NodeManifest = directory::manifest(
            LogPosition {
                index: LogIndex(index),
                term: Term(term),
            },
            base.metadata.encode(),
            (bytes, crc),
        );
        let mut receiving = directory.receive(manifest)?;
        let mut parts = snapshot::parts(self.store, (self.cluster, base.name), &base.manifest);
        while let Some(part) = parts.try_next().await.map_err(of_snapshot)? {
            receiving.push(&part)?;
            seen(part.len() as u64);
        }
        receiving.finish()
    }

    /// The position of the base, or else the start of the log.
    fn start(&self) -> ArchivePosition {
        self.base()
            .map_or(ArchivePosition::default(), |base| base.metadata.place)
    }

    /// Length of the objects that [`Restore::write`] reads at most.
    pub fn bytes(&self) -> u64 {
        let after = self.start().index.min(self.log_begins_after(u64::MAX));
        let log = self.contents.covering(&(after + 1..=self.target.index));
        let base = self.base().filter(|_| self.is_replayed());
        let base = base.map_or(0, |base| base.manifest.bytes);
        log.iter()
            .map(|listed| listed.bytes)
            .fold(base, u64::saturating_add)
    }

    /// Checks that the operations lead from the base to the target, and appends those that follow `after`.
    async fn copy_operations(
        &self,
        directory: &mut Directory<'_>,
        after: u64,
        seen: &mut dyn FnMut(u64),
    ) -> Result<(), Error> {
        let mut take = |head: &Head, mut operations: Vec<Operation>| {
            operations.retain(|operation| operation.place.index > after);
            if !operations.is_empty() {
                directory.append(operations)?;
            }
            seen(head.object_bytes());
            Ok(())
        };
        let (start, log) = (self.start(), (self.cluster, &self.contents));
        operations::read(
            self.store,
            log,
            start.index.min(after) + 1..=self.target.index,
            Some(start).filter(|start| start.index <= after),
            &mut take,
        )
        .await
    }
}

fn of_snapshot(error: Error) -> Error {
    error.advising(snapshot::REMEDY)
}

async fn read_snapshot(store: &Store, cluster: u64, name: SnapshotName) -> Result<Archived, Error> {
    let (head, manifest) = snapshot::read_manifest(store, cluster, name).await?;
    let corrupt = |why| store.corrupt(&names::manifest(cluster, name), why);
    let metadata =
        snapshot::metadata(&manifest).ok_or_else(|| corrupt("its metadata are of another version"))?;
    if metadata.place != head.after || metadata.place.index > manifest.last_log_index {
        return Err(corrupt("its metadata are those of another snapshot"));
    }
    Ok(Archived {
        name,
        manifest,
        metadata,
    })
}

/// Reads the end of a snapshot, which is its replicated state.
async fn read_replicated_state(
    store: &Store,
    cluster: u64,
    base: &Archived,
) -> Result<ReplicatedState, Error> {
    let mut decoder = Decoder::new(LogIndex(base.manifest.last_log_index));
    let begins = usize::try_from(base.metadata.state_bytes).unwrap_or(usize::MAX);
    for number in begins / PART_BYTES..base.manifest.parts.len() {
        let mut part = snapshot::read_part(store, (cluster, base.name), &base.manifest, number).await?;
        let before = begins.saturating_sub(number * PART_BYTES).min(part.len());
        decoder.push(part.split_off(before));
    }
    decoder.finish().map_err(|error| {
        let name = names::manifest(cluster, base.name);
        store.corrupt(&name, &format!("its replicated state is {error}"))
    })
}

/// Reads an operation. `None` if it is in a gap, or before all segments.
async fn read_operation(
    store: &Store,
    cluster: u64,
    contents: &Contents,
    index: u64,
) -> Result<Option<Operation>, Error> {
    let Some(listed) = contents.containing(index) else {
        return Ok(None);
    };
    let read = store.read_segment(cluster, listed.first).await;
    let (_, operations) = read.map_err(|error| error.advising(operations::REMEDY))?;
    Ok(operations
        .into_iter()
        .find(|operation| operation.place.index == index))
}
