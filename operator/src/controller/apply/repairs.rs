//! Detects objects that another client changes after each repair.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::resources::KubeObjectKind;

/// Repairs in a row before the operator pauses.
const REPAIRS_MAX: u32 = 3;
/// Two repairs count as consecutive only if they are at most this far apart.
const REPAIRS_WITHIN: Duration = Duration::from_mins(1);

/// Recent repairs by object.
#[derive(Debug, Clone, Default)]
pub(super) struct DriftRepairCounter {
    by_object: BTreeMap<(KubeObjectKind, String), (u32, Instant)>,
}

impl DriftRepairCounter {
    /// Counts a repair; returns whether there were too many in a row.
    pub(super) fn is_contested(&mut self, object: &(KubeObjectKind, String), now: Instant) -> bool {
        let (count, at) = self.by_object.entry(object.clone()).or_insert((0, now));
        if now.saturating_duration_since(*at) >= REPAIRS_WITHIN {
            *count = 0;
        }
        *at = now;
        *count = count.saturating_add(1);
        *count > REPAIRS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fourth_repair_in_a_row_is_contested() {
        let mut repairs = DriftRepairCounter::default();
        let object = (KubeObjectKind::Service, "demo".to_owned());
        let start = Instant::now();
        for (seconds, expected) in [
            (0, false),
            (59, false),
            (118, false),
            (177, true),
            (178, true),
            (238, false),
        ] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(repairs.is_contested(&object, now), expected, "after {seconds} s");
        }
    }
}
