//! Members that are forced to continue as the only voter of a new cluster.

use std::time::Duration;

use raftlog_application::entry::{Payload, PlainOperation};
use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_model::submission::ClientSessionSequence;
use raftlog_raft::message::LogPosition;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::follower::{FollowerFixture, others};
use super::node::{TestNode, corrupt_end_of_log, empty_disk};
use crate::{NodeCoreStatus, NodeInput, NodeRole, OfflineMember, Proposal, ProposalBatch};

/// The disk of a member of three, with three operations. It knows the first to be committed.
fn follower_disk() -> MemoryDisk {
    let mut follower = FollowerFixture::bootstrapped();
    for (payload, commit) in [
        (Payload::Noop, 0),
        (Payload::Operation(operation(1)), 1),
        (Payload::Operation(operation(2)), 2),
        (Payload::Operation(operation(3)), 2),
    ] {
        follower.append(payload, LogIndex(commit));
        follower.node.run(Duration::from_millis(100));
    }
    follower.node.disk
}

fn operation(sequence: u64) -> PlainOperation {
    let stamp = ClientSessionSequence {
        client_id: "client".into(),
        sequence,
        acknowledged_through: 0,
    };
    PlainOperation {
        data: "op".into(),
        session: Some(stamp),
    }
}

fn random() -> ChaCha8Rng {
    ChaCha8Rng::seed_from_u64(5)
}

/// Starts the node of that disk and submits the session's first operation. Returns the index of the operation; 0 if it was rejected.
fn start_and_submit(disk: MemoryDisk) -> (NodeCoreStatus, OperationIndex) {
    let mut node = TestNode::waiting(disk);
    node.run(Duration::from_secs(10));
    assert_eq!(node.stopped, None);
    let proposal = Proposal::plain(7, operation(1));
    node.handle(NodeInput::Submit(ProposalBatch::of([proposal])));
    node.run(Duration::from_secs(1));
    let response = node.responses[&7].as_ref();
    let index = response.map_or(OperationIndex(0), |committed| committed.operation_index);
    (node.status(), index)
}

#[test]
fn forced_member_leads_a_new_cluster_with_the_old_operations() {
    let mut disk = follower_disk();
    let member = OfflineMember::open(&mut disk).unwrap();
    assert_eq!(
        (member.operations, member.committed),
        (OperationIndex(3), OperationIndex(1))
    );
    assert_eq!(
        (member.last, member.sessions),
        (
            LogPosition {
                index: LogIndex(4),
                term: Term(1)
            },
            1
        )
    );
    assert!(!member.suspect && !member.is_recovered());
    let before = member.identity();
    let voter = member.force_new_cluster(&mut disk, &mut random()).unwrap();
    assert!(voter.cluster != before.cluster && voter.member != before.member);
    let (status, index) = start_and_submit(disk.clone());
    assert_eq!(
        (status.cluster_id, status.member_id),
        (Some(voter.cluster), voter.member)
    );
    assert_eq!((status.role, status.is_member), (NodeRole::Leader, true));
    assert_eq!(index, OperationIndex(4), "the old session is forgotten");
    let parent = status.parent.unwrap();
    assert_eq!(
        (parent.cluster, parent.operation_index),
        (before.cluster, OperationIndex(3))
    );
    let members = status.configuration.members();
    assert_eq!(members.len(), 1);
    assert_eq!(
        (members[0].id, &*members[0].client_address),
        (voter.member, "node1:5001")
    );
    let again = OfflineMember::open(&mut disk).unwrap();
    assert!(again.is_recovered(), "it has not started since");
    again.complete(&mut disk).unwrap();
    let (status, _) = start_and_submit(disk);
    assert_eq!(status.cluster_id, Some(voter.cluster));
}

#[test]
fn interrupted_recovery_leaves_the_old_or_the_new_member() {
    let mut seen = [0, 0];
    for steps in 0.. {
        let mut disk = FailingDisk {
            disk: follower_disk(),
            left: u64::MAX,
        };
        let member = OfflineMember::open(&mut disk).unwrap();
        disk.left = steps;
        let is_complete = member.force_new_cluster(&mut disk, &mut random()).is_ok();
        let mut disk = disk.disk;
        let found = OfflineMember::open(&mut disk).unwrap();
        seen[usize::from(found.is_recovered())] += 1;
        if found.is_recovered() {
            let (status, index) = start_and_submit(disk);
            assert_eq!(
                (status.role, index),
                (NodeRole::Leader, OperationIndex(4)),
                "after {steps} steps"
            );
        } else {
            assert_eq!(
                (found.identity(), found.operations),
                (member.identity(), OperationIndex(3)),
                "after {steps} steps"
            );
            let (status, _) = start_and_submit(disk);
            assert_ne!(status.role, NodeRole::Leader, "it is still one of three voters");
        }
        if is_complete {
            break;
        }
    }
    assert!(
        seen.iter().all(|count| *count > 0),
        "both before and after: {seen:?}"
    );
}

#[test]
fn recovery_gives_up_the_corrupt_end_of_the_log() {
    let mut disk = follower_disk();
    corrupt_end_of_log(&mut disk);
    let member = OfflineMember::open(&mut disk).unwrap();
    assert!(member.suspect);
    member.force_new_cluster(&mut disk, &mut random()).unwrap();
    let (status, index) = start_and_submit(disk);
    assert_eq!((status.role, status.waiting_for), (NodeRole::Leader, None));
    assert_eq!(index, member.operations + 1);
}

#[test]
fn directories_without_a_member_are_refused() {
    let rejected = |mut disk: MemoryDisk| OfflineMember::open(&mut disk).unwrap_err().to_string();
    assert!(rejected(empty_disk()).contains("no identity file"));
    let unformed = TestNode::waiting(empty_disk());
    assert!(rejected(unformed.disk).contains("belongs to no cluster"));
    let mut removed = FollowerFixture::bootstrapped();
    removed.configure(others());
    assert!(rejected(removed.node.disk).contains("does not list"));
}

/// A disk whose process dies after this many operations.
pub(super) struct FailingDisk {
    pub(super) disk: MemoryDisk,
    pub(super) left: u64,
}

impl DiskBackend for FailingDisk {
    fn execute(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError> {
        if self.left == 0 {
            return Err(DiskError {
                kind: DiskErrorKind::Failed,
                message: "the process has ended".into(),
            });
        }
        self.left -= 1;
        self.disk.execute(op)
    }
}
