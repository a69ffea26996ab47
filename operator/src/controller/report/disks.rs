//! Reports volumes that are filling. A volume is reported while its node says so, which one of 0.5.0 never does. It is also reported
//! from 80 percent on, and again only after it has fallen below 75 percent.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_health::member;

use super::condition::VOLUME_NEARLY_FULL;
use crate::controller::view::pod::ObservedKubePod;
use crate::crd::status::{DiskStatus, MemberStatus, RaftClusterStatus};

/// A volume counts as filling once this percentage of it is used.
const FILLING_PERCENT: i64 = 80;
/// A filling volume has enough free space again below this use.
const RECOVERED_PERCENT: i64 = 75;

/// The time that is left is reported as the next of these, so that a message seldom changes when the estimate does.
const TIMES_LEFT: [(Duration, &str); 9] = [
    (Duration::from_mins(10), "10 minutes"),
    (Duration::from_hours(1), "an hour"),
    (Duration::from_hours(3), "3 hours"),
    (Duration::from_hours(6), "6 hours"),
    (Duration::from_hours(12), "12 hours"),
    (Duration::from_hours(24), "a day"),
    (Duration::from_hours(2 * 24), "2 days"),
    (Duration::from_hours(4 * 24), "4 days"),
    (Duration::from_hours(7 * 24), "a week"),
];

/// The two remedies besides larger volumes.
pub const NEED_LESS_SPACE: &str = "to need less space, let old events expire with spec.expire, or cap the history with spec.replicator.retention";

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
                filling: used_percent >= threshold
                    || pod.node.as_ref().and_then(member::filling_volume).is_some(),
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

/// Says how little space these pods have: by the time until the first is full, if its node knows that.
pub fn shortage(pods: &[&ObservedKubePod]) -> String {
    let names: Vec<&str> = pods.iter().map(|pod| pod.name.as_str()).collect();
    let names = names.join(", ");
    let mut statuses = pods.iter().filter_map(|pod| pod.node.as_ref());
    let times = statuses
        .clone()
        .filter_map(|status| member::filling_volume(status)?.seconds_left);
    if let Some(left) = times.min().map(Duration::from_secs) {
        let time = match TIMES_LEFT.iter().find(|(limit, _)| left <= *limit) {
            Some((_, time)) => format!("within {time}"),
            None => "in more than a week".to_owned(),
        };
        return format!("at the present rate, the volume is full {time} in {names}");
    }
    if statuses.all(|status| member::disk_percent(status).map(i64::from) >= Some(RECOVERED_PERCENT)) {
        format!("more than {FILLING_PERCENT} % of the volume is in use in {names}")
    } else {
        format!("little space is left in {names}")
    }
}

/// The message of the condition `VolumeNearlyFull`, if a volume is filling now and was not in the last status.
pub fn new_warning(last: &RaftClusterStatus, status: &RaftClusterStatus) -> Option<String> {
    let is_new = |member: &MemberStatus| {
        let was_filling = last_disk(&last.members, member.node).is_some_and(|disk| disk.filling);
        !was_filling && member.disk.is_some_and(|disk| disk.filling)
    };
    let mut conditions = status.conditions.iter();
    let condition = conditions.find(|condition| condition.type_ == VOLUME_NEARLY_FULL);
    let message = || condition.map_or_default(|condition| condition.message.clone());
    status.members.iter().any(is_new).then(message)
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
