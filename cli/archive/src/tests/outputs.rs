//! A restore keeps the number of a state machine's outputs, so the new cluster continues with the next.

use raftlog_model::attributes::SubmitterIdentity;
use raftlog_model::feature::FeatureLevel;

use super::attributes::{cluster, prepare, replay};
use super::{MockArchiveSource, archive, store, store_snapshot};
use crate::restore::RestoreTarget;

/// The operations from 23 on are outputs.
fn emitting(operations: u64) -> MockArchiveSource {
    let mut emitting = cluster(operations, 8, "state-machine");
    let mut hash = 0;
    for operation in &mut emitting.log {
        let Some(attributes) = &mut operation.attributes else {
            continue;
        };
        if operation.position.index >= 23 {
            attributes.submitter = SubmitterIdentity::state_machine();
        }
        hash = attributes.expected_hash(hash);
        attributes.hash = hash;
        operation.position.attributes_hash = hash;
    }
    emitting
}

#[tokio::test]
async fn outputs_are_counted_from_a_snapshot_with_or_without_their_feature_level() {
    let (_, store) = store();
    for index in [20, 27] {
        archive(&emitting(index), &store).await;
        store_snapshot(&emitting(index), &store).await;
    }
    archive(&emitting(30), &store).await;
    for (target, outputs) in [(22, 0), (26, 4), (27, 5), (30, 8)] {
        let (_, state) = replay(&prepare(&store, RestoreTarget::Index(target)).await).await;
        assert_eq!(state.outputs, outputs, "at operation {target}");
        assert!(outputs == 0 || state.feature_level == FeatureLevel::OUTPUTS);
    }
}
