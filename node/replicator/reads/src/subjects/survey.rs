//! A **survey** tells which groups of subjects have operations in a range, and how many, without reading them.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_model::ids::OperationIndex;

use super::cutoffs::IndexedPrefixExtent;
use super::range::{SubjectMatchVisitor, is_log_faster};
use super::{
    IndexShutdownError, LogSearchDirection, LogSearchRange, OperationFilter, SubjectIndex, SubjectIndexGap,
    in_slot,
};
use crate::disk_wait::DiskWait;

/// A survey is abandoned once it has found more groups than this.
const GROUPS_MAX: usize = 4_096;

/// The result of a survey, which may end before its range does.
#[derive(Debug)]
pub(crate) struct IndexSurvey {
    /// The result describes the operations from the start of the range up to and including this.
    pub(crate) reached: OperationIndex,
    /// The number of matches, including those that are in no group.
    pub(crate) matches: u64,
    /// By their names. `None` if the caller has to read the log: the index has a gap or would be slower, or there are too many groups.
    pub(crate) groups: Option<BTreeMap<String, IndexedPrefixExtent>>,
}

struct GroupCollector<F> {
    range: LogSearchRange,
    group_of: F,
    groups: BTreeMap<String, IndexedPrefixExtent>,
    matches: u64,
    examined: u64,
    is_abandoned: bool,
}

impl SubjectIndex {
    /// Surveys the part of the index at the start of a range of committed operations, for a filter without tags.
    pub(crate) async fn survey(
        &self,
        filter: OperationFilter,
        range: LogSearchRange,
        group_of: impl Fn(&str) -> Option<&str> + Send + 'static,
    ) -> Result<IndexSurvey, IndexShutdownError> {
        assert!(filter.tags().is_none(), "a survey sees only subjects");
        self.0.loaded().await?;
        let shared = Arc::clone(&self.0);
        let survey = move || {
            let surveyed = shared.in_part(range, DiskWait::Allowed, |part, range| {
                let mut collector = GroupCollector::new(range, group_of);
                part.visit_subjects(filter.patterns(), &mut collector)?;
                Ok(collector.into_survey())
            });
            surveyed.unwrap_or_else(|SubjectIndexGap { reached }| IndexSurvey {
                reached,
                matches: 0,
                groups: None,
            })
        };
        in_slot(&self.0.counts, survey).await
    }
}

impl<F> GroupCollector<F> {
    fn new(range: LogSearchRange, group_of: F) -> Self {
        Self {
            range,
            group_of,
            groups: BTreeMap::new(),
            matches: 0,
            examined: 0,
            is_abandoned: false,
        }
    }

    fn into_survey(self) -> IndexSurvey {
        IndexSurvey {
            reached: self.range.last,
            matches: self.matches,
            groups: (!self.is_abandoned).then_some(self.groups),
        }
    }
}

impl<F: Fn(&str) -> Option<&str>> SubjectMatchVisitor for GroupCollector<F> {
    fn direction(&self) -> LogSearchDirection {
        LogSearchDirection::Forward
    }

    fn wants(&mut self, first: OperationIndex, last: OperationIndex) -> bool {
        self.is_abandoned |= is_log_faster(self.examined, self.range.last - self.range.first);
        !self.is_abandoned && self.range.within(first, last).is_some()
    }

    fn offer(&mut self, subject: &[u8], ascending: &[OperationIndex]) {
        self.examined += 1;
        let within = self.range.select(ascending);
        if within.is_empty() {
            return;
        }
        self.matches += within.len() as u64;
        let Ok(text) = str::from_utf8(subject) else {
            self.is_abandoned = true;
            return;
        };
        let Some(name) = (self.group_of)(text) else {
            return;
        };
        if let Some(extent) = self.groups.get_mut(name) {
            extent.offer(subject, within);
        } else if self.groups.len() < GROUPS_MAX {
            let extent = self.groups.entry(name.to_owned()).or_default();
            extent.offer(subject, within);
        } else {
            self.is_abandoned = true;
        }
    }
}
