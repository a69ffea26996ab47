//! Tables of worlds and of the steps that the plan takes in them, one file for each rule.

mod claims;
mod copy;
mod feature_level;
mod fields;
mod formation;
mod growth;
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

use super::*;
use crate::controller::fixture::{CLUSTER_ID, World, first_record, member};
use crate::controller::view::LastStatus;
use crate::controller::view::claim::{ClaimView, GrowthRefusal};
use crate::controller::view::container::Problem;
use crate::resources::Kind;
