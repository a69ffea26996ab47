//! Tables of cluster states and of the steps that the plan takes in them, one file for each rule.

mod access;
mod claims;
mod copy;
mod feature_level;
mod fields;
mod formation;
mod growth;
mod hibernation;
mod history;
mod labels;
mod lost_volumes;
mod members;
mod quorum;
mod restart;
mod restore;
mod state_machine;
mod template;
mod terminating;
mod tls;

use raftlog_proto::v1::Role;
use serde_json::{Value, json};

use super::*;
use crate::controller::fixture::{CLUSTER_ID, RaftClusterFixture, first_record, member};
use crate::controller::view::LastWrittenStatus;
use crate::controller::view::claim::{ObservedVolumeClaim, VolumeGrowthRejection};
use crate::controller::view::container::PodProblem;
use crate::resources::KubeObjectKind;
use crate::resources::record::OperatorClusterRecord;
