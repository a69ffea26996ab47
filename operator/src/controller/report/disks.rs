//! Reports volumes that are filling. A volume is reported from 80 percent on, and again only after it has fallen below 75 percent.

use std::collections::BTreeMap;

use raftlog_health::member;

use crate::controller::view::pod::ObservedKubePod;
use crate::crd::status::{DiskStatus, MemberStatus, RaftClusterStatus};

/// A volume counts as filling once this percentage of it is used.
const FILLING_PERCENT: i64 = 80;
/// A filling volume has enough free space again below this use.
const RECOVERED_PERCENT: i64 = 75;

/// Reason of the Event about a filling volume.
pub const DISK_FILLING: &str = "DiskFilling";

/// The use of volumes by node number. A node that does not report it has that of the last status.
pub fn disks(pods: &BTreeMap<u32, ObservedKubePod>, last: &RaftClusterStatus) -> BTreeMap<u32, DiskStatus> {
    let of_pod = |(node, pod): (&u32, &ObservedKubePod)| {
        let last = last_disk(&last.members, *node);
        let used = pod.node.as_ref().and_then(member::disk_percent).map(i64::from);
        let disk = used.map(|used_percent| {
            let threshold = if last.is_some_and(|last| last.filling) {
                RECOVERED_PERCENT
            } else {
                FILLING_PERCENT
            };
            DiskStatus {
                used_percent,
                filling: used_percent >= threshold,
            }
        });
        Some((*node, disk.or(last)?))
    };
    pods.iter().filter_map(of_pod).collect()
}

fn last_disk(members: &[MemberStatus], node: u32) -> Option<DiskStatus> {
    members
        .iter()
        .filter(|member| member.node == node)
        .find_map(|member| member.disk)
}

/// The use of the fullest volume, as the status shows it.
pub fn fullest(disks: &BTreeMap<u32, DiskStatus>) -> Option<String> {
    let fullest = disks.values().map(|disk| disk.used_percent).max()?;
    Some(format!("{fullest}%"))
}

/// Describes filling volumes; none if there are none.
pub fn warning<'a>(pods: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let pods: Vec<&str> = pods.into_iter().collect();
    (!pods.is_empty()).then(|| {
        format!(
            "more than {FILLING_PERCENT} % of the volume is in use in {}: raise spec.storage.size in time, as a cluster accepts no \
             submissions once the disks of a majority are full; VolumeNearlyFull says whether the volume grows by itself",
            pods.join(", ")
        )
    })
}

/// Describes volumes that are filling now and were not in the last status.
pub fn new_warning(last: &RaftClusterStatus, status: &RaftClusterStatus) -> Option<String> {
    let is_new = |member: &&MemberStatus| {
        let was_filling = last_disk(&last.members, member.node).is_some_and(|disk| disk.filling);
        !was_filling && member.disk.is_some_and(|disk| disk.filling)
    };
    let new = status.members.iter().filter(is_new);
    warning(new.filter_map(|member| member.pod.as_deref()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::fixture::RaftClusterFixture;

    fn member(pod: &str, disk: Option<DiskStatus>) -> MemberStatus {
        MemberStatus {
            node: 2,
            pod: Some(pod.into()),
            disk,
            ..MemberStatus::default()
        }
    }

    fn status(disk: Option<DiskStatus>) -> RaftClusterStatus {
        RaftClusterStatus {
            members: vec![member("demo-1", disk)],
            ..RaftClusterStatus::default()
        }
    }

    #[test]
    fn a_volume_is_reported_from_80_percent_until_it_is_below_75() {
        let mut last = status(None);
        for (free, percent, filling, is_new) in [
            (Some(21), 79, false, false),
            (Some(20), 80, true, true),
            (Some(25), 75, true, false),
            (None, 75, true, false),
            (Some(26), 74, false, false),
            (Some(21), 79, false, false),
            (Some(0), 100, true, true),
        ] {
            let mut world = RaftClusterFixture::formed(3);
            world.status(2, |status| {
                (status.disk_bytes, status.disk_free_bytes) = free.map_or((0, 0), |free| (100, free));
            });
            let disks = disks(&world.observed.pods, &last);
            let expected = DiskStatus {
                used_percent: percent,
                filling,
            };
            assert_eq!(disks, BTreeMap::from([(2, expected)]), "{free:?}");
            assert_eq!(fullest(&disks), Some(format!("{percent}%")));
            let next = status(disks.get(&2).copied());
            assert_eq!(new_warning(&last, &next).is_some(), is_new, "{free:?}");
            last = next;
        }
    }
}
