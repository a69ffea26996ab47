//! Validates the conditions of a submission, and sorts them into those on single subjects and those with a filter.

use std::fmt::Display;

use raftlog_application::proposal::CONDITIONS_MAX;
use raftlog_core::{AppendCondition, FilterCondition};
use raftlog_model::attributes::{FILTERS_MAX, OperationFilter, TAG_ALTERNATIVES_MAX, check_subject};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1;
use tonic::Status;

use crate::grpc::operation::invalid;

#[derive(Debug, Default)]
pub(super) struct CheckedConditions {
    pub(super) of_subjects: Vec<AppendCondition>,
    pub(super) of_filters: Vec<FilterCondition>,
}

impl CheckedConditions {
    pub(super) fn new(conditions: Vec<v1::Condition>) -> Result<Self, Status> {
        let total = |count: fn(&v1::Condition) -> usize| conditions.iter().map(count).sum::<usize>();
        for (count, what, max) in [
            (conditions.len(), "conditions", CONDITIONS_MAX),
            (
                total(|it| it.subjects.len() + it.prefixes.len()),
                "subjects and prefixes in the lists of its conditions",
                FILTERS_MAX,
            ),
            (
                total(|it| it.tags.len()),
                "alternatives of tags in its conditions",
                TAG_ALTERNATIVES_MAX,
            ),
        ] {
            if count > max {
                return Err(invalid(format!(
                    "the submission has {count} {what}; the maximum is {max}"
                )));
            }
        }
        let mut checked = Self::default();
        for (condition, number) in conditions.into_iter().zip(1..) {
            checked.add(condition, number)?;
        }
        Ok(checked)
    }

    fn add(&mut self, condition: v1::Condition, number: usize) -> Result<(), Status> {
        let fault =
            |why: &dyn Display| invalid(format!("condition {number} of the submission is invalid: {why}"));
        let unchanged_since = OperationIndex(condition.unchanged_since);
        let of_subject = |subject| AppendCondition {
            subject,
            unchanged_since,
        };
        let filter = OperationFilter::of_request(&condition.subjects, &condition.prefixes, &condition.tags)
            .map_err(|why| fault(&why))?;
        match (condition.subject.is_empty(), filter, condition.all) {
            (false, None, false) => {
                check_subject(&condition.subject).map_err(|why| fault(&why))?;
                self.of_subjects.push(of_subject(condition.subject));
            }
            (true, Some(_), false) if condition.prefixes.is_empty() && condition.tags.is_empty() => {
                self.of_subjects
                    .extend(condition.subjects.into_iter().map(of_subject));
            }
            (true, filter @ Some(_), false) | (true, filter @ None, true) => {
                self.of_filters
                    .push(FilterCondition::new(filter, unchanged_since));
            }
            (true, None, false) => {
                return Err(invalid(format!(
                    "condition {number} of the submission needs a subject; or subjects, prefixes or tags; or all"
                )));
            }
            _ => {
                return Err(fault(
                    &"give only one of these: subject; or subjects, prefixes and tags; or all",
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Words are `subject`, `all`, or the name of a list with the number of its texts.
    fn check(conditions: &[&str]) -> Result<(usize, usize), String> {
        let condition = |words: &&str| {
            let list = |name: &str| {
                let count = words
                    .split(' ')
                    .find_map(|word| word.strip_prefix(name)?.parse().ok());
                (0..count.unwrap_or(0))
                    .map(|number: u8| format!("t{number}"))
                    .collect()
            };
            let has = |name| words.split(' ').any(|word| word == name);
            v1::Condition {
                subject: if has("subject") { "s" } else { "" }.to_owned(),
                unchanged_since: 0,
                subjects: list("subjects="),
                prefixes: list("prefixes="),
                tags: list("tags="),
                all: has("all"),
            }
        };
        let checked = CheckedConditions::new(conditions.iter().map(condition).collect());
        let checked = checked.map_err(|status| status.message().to_owned())?;
        Ok((checked.of_subjects.len(), checked.of_filters.len()))
    }

    #[test]
    fn only_tags_prefixes_and_all_need_a_search() {
        assert_eq!(check(&["subject", "subjects=64"]), Ok((65, 0)));
        assert_eq!(check(&["subjects=63 prefixes=1", "tags=64", "all"]), Ok((0, 3)));
    }

    #[test]
    fn ambiguous_conditions_and_totals_beyond_the_limits_are_refused() {
        for (conditions, expected) in [
            (&[""][..], "needs a subject"),
            (
                &["all", "subject tags=1"],
                "condition 2 of the submission is invalid: give only one",
            ),
            (&["all prefixes=1"], "give only one"),
            (&["tags=32", "tags=33"], "65 alternatives"),
            (&["subjects=32", "prefixes=33"], "65 subjects and prefixes"),
            (&["all"; 65], "65 conditions"),
        ] {
            let message = check(conditions).unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
    }
}
