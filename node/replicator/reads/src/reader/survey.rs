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
    /// Returns the groups, and the last operation that the survey covers. Without groups, the caller has to read the log up to there.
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
        // Operations that were dropped meanwhile may be missing from the index.
        self.first_readable_from(from, filter.as_ref())?;
        let operations = survey.reached.since(from) + 1;
        // Operations without a subject match the absence of a filter, but the index lacks them.
        let is_whole = filter.is_some() || survey.matches == operations;
        let groups_max = operations.div_ceil(OPERATIONS_PER_GROUP_MIN);
        let Some(groups) = survey
            .groups
            .filter(|it| is_whole && it.len() as u64 <= groups_max)
        else {
            return Ok((None, survey.reached));
        };
        let groups = stream::iter(groups).map(|(name, extent)| self.with_time(name, extent));
        let groups: Vec<_> = groups.buffered(FETCHES_MAX).try_collect().await?;
        Ok((groups.into_iter().collect(), survey.reached))
    }

    /// `None` if the group's first operation has expired meanwhile.
    async fn with_time(
        &self,
        name: String,
        extent: IndexedPrefixExtent,
    ) -> Result<Option<SurveyedGroup>, LogReadError> {
        let (first, last) = extent.ends.expect("a group has an operation");
        let operation = self.fetch(first, first, 1).await?.pop_if(|it| !it.is_hole());
        Ok(operation
            .and_then(|it| it.attributes)
            .map(|attributes| SurveyedGroup {
                name,
                first,
                time: attributes.time,
                last,
                count: extent.operations,
            }))
    }
}
