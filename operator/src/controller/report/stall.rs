//! Detects that writes wait for stalled disks. A single slow fsync also counts as a stall, so it has to last.

use std::collections::BTreeMap;
use std::time::Instant;

use raftlog_proto::v1::Member;

use super::debounce::Debounce;
use crate::controller::view::pod::PodView;
use crate::controller::view::raft::Raft;

/// Since when writes have waited.
#[derive(Debug, Clone, Default)]
pub struct Stall {
    debounce: Debounce<()>,
}

impl Stall {
    /// The names of the voters' pods with a stalled disk, if the others have been no majority for a while.
    pub fn update(&mut self, pods: &BTreeMap<u32, PodView>, raft: &Raft<'_>, now: Instant) -> Option<String> {
        let stalled = |member: &Member| {
            let pod = pods.get(&member.node)?;
            pod.node.as_ref()?.disk_stalled.then_some(pod.name.as_str())
        };
        let names: Vec<&str> = raft.voters().filter_map(stalled).collect();
        let writing = raft
            .voters()
            .filter(|member| raft.is_live(member.member_id) && stalled(member).is_none());
        let writes_wait = !names.is_empty() && writing.count() <= raft.voters().count() / 2;
        self.debounce.update(writes_wait.then_some(()), now)?;
        Some(names.join(", "))
    }
}
