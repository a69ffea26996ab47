//! Describes a range of the log by its groups of subjects. It asks the index, and reads only the first operation of each group.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::selection::SurveyedGroup;

use super::OperationReader;
use crate::committed::LogReadError;
use crate::subjects::{IndexedPrefixExtent, LogSearchDirection, LogSearchRange, OperationFilter};

/// Reading the first operation of a group takes about as long as scanning this many. With fewer for each group, a survey saves nothing.
const OPERATIONS_PER_GROUP_MIN: u64 = 32;
/// Maximum number of these reads at a time.
const FETCHES_MAX: usize = 4;

impl OperationReader {
    /// Surveys the matches of a filter without tags, from `from` up to the committed operation `to`. Tombstones are among them. `group_of`
    /// returns the name of a subject's group, or `None` to leave the subject out.
    ///
    /// Returns the groups, and the last operation that the survey covers. Without groups, the caller has to read the log up to there, which
    /// also reports operations that are dropped or damaged.
    pub async fn survey(
        &self,
        filter: Option<OperationFilter>,
        from: OperationIndex,
        to: OperationIndex,
        group_of: impl Fn(&str) -> Option<&str> + Send + 'static,
    ) -> Result<(Option<Vec<SurveyedGroup>>, OperationIndex), LogReadError> {
        let range = LogSearchRange::new(from, to, LogSearchDirection::Forward).expect("a survey has a range");
        let patterns = filter.clone().unwrap_or_else(OperationFilter::any_subject);
        let survey = self.index.survey(patterns, range, group_of).await;
        let survey = survey.map_err(|_| LogReadError::Stopping)?;
        // Operations that were dropped may be missing from the index.
        let is_kept = self.first_readable_from(from, filter.as_ref()).is_ok();
        let operations = survey.reached.since(from) + 1;
        // Operations without a subject match the absence of a filter, but the index lacks them.
        let is_whole = is_kept && (filter.is_some() || survey.matches == operations);
        let groups_max = operations.div_ceil(OPERATIONS_PER_GROUP_MIN);
        let Some(groups) = survey
            .groups
            .filter(|it| is_whole && it.len() as u64 <= groups_max)
        else {
            return Ok((None, survey.reached));
        };
        let groups = stream::iter(groups).map(|(name, extent)| self.with_time(name, extent));
        let groups = groups.buffered(FETCHES_MAX).map(|group| group.ok_or(()));
        Ok((groups.try_collect().await.ok(), survey.reached))
    }

    /// `None` if the group's first operation cannot be read, or has expired meanwhile.
    async fn with_time(&self, name: String, extent: IndexedPrefixExtent) -> Option<SurveyedGroup> {
        let (first, last) = extent.ends.expect("a group has an operation");
        let operation = self
            .fetch(first, first, 1)
            .await
            .ok()?
            .pop_if(|it| !it.is_hole())?;
        Some(SurveyedGroup {
            name,
            first,
            time: operation.attributes?.time,
            last,
            count: extent.operations,
        })
    }
}
