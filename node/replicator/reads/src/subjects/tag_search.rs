//! Searches one part of the index for a filter with tags.
//!
//! Each tag of an alternative has an ascending list of operations. The lists take turns to skip to the next operation that another has
//! found, so an alternative costs about as much as its rarest tag. The subjects of the filter are one more such list.
//!
//! Operations are named by their distance from the start of the range, so both directions are the same.

use raftlog_model::attributes::{OperationFilter, TagFilter, Tags};
use raftlog_model::ids::OperationIndex;

use super::cutoffs::cutoff_of;
use super::format::IndexFileReadError;
use super::range::{IndexSearchResult, LogSearchRange, NearestSubjectMatchCollector};
use super::searched_part::SearchedPart;
use crate::disk_wait::DiskWait;

/// A search ends early after this many blocks beyond one for each tag, which its alternatives share. Two frequent tags may never occur together.
const BLOCKS_MAX: usize = 512;
/// Each alternative may read this many, also in a search that holds up other tasks.
const BLOCKS_IN_PLACE_MAX: usize = 6;
/// A block of the list of subjects has this many operations.
const SUBJECT_BLOCK_OPERATIONS: usize = 256;
/// The list of subjects is not used if a block takes a look at more matches than this. A wide prefix has them in no order.
const SUBJECT_MATCHES_EXAMINED_MAX: u64 = 4_096;

/// Finds up to `count` matches at the start of a range within the part. The result may end before the range does, also with fewer.
pub(super) fn search_tags(
    part: SearchedPart<'_>,
    filter: &OperationFilter,
    mut range: LogSearchRange,
    count: usize,
) -> Result<IndexSearchResult, IndexFileReadError> {
    let mut distances = Vec::new();
    for tags in filter.tags().into_iter().flat_map(TagFilter::alternatives) {
        let search = TagAlternativeSearch {
            part,
            filter,
            range,
            blocks: 0,
        };
        let mut reach = search.run(tags, count, &mut distances)?;
        distances.sort_unstable();
        distances.dedup();
        reach = distances.get(count - 1).map_or(reach, |last| reach.min(*last));
        distances.retain(|distance| *distance <= reach);
        range = range.up_to(reach);
    }
    Ok(IndexSearchResult {
        reached: range.at(u64::MAX),
        indexes: Some(distances.into_iter().map(|distance| range.at(distance)).collect()),
    })
}

/// The block of a list that a search has read last.
#[derive(Default)]
struct PostingBlock {
    /// They descend, so that the next is the last.
    distances: Vec<u64>,
    /// The block describes the operations before this one.
    end: u64,
}

impl PostingBlock {
    fn set(&mut self, range: LogSearchRange, reached: OperationIndex) {
        self.distances.sort_unstable_by(|one, other| other.cmp(one));
        self.end = range.distance(reached) + 1;
    }

    /// The first operation from `next` on that may be in the list. If it is `next`, it is in the list.
    fn skip_to(&mut self, next: u64) -> u64 {
        while self.distances.pop_if(|distance| *distance < next).is_some() {}
        self.distances.last().copied().unwrap_or(self.end)
    }
}

struct TagAlternativeSearch<'a> {
    part: SearchedPart<'a>,
    filter: &'a OperationFilter,
    range: LogSearchRange,
    /// The number of blocks of tags that were read.
    blocks: usize,
}

impl TagAlternativeSearch<'_> {
    /// Adds up to `count` matches to `found`. Returns the distance through which these are all.
    fn run(mut self, tags: Tags<'_>, count: usize, found: &mut Vec<u64>) -> Result<u64, IndexFileReadError> {
        let last = self.range.last - self.range.first;
        for tag in tags.keys() {
            if !self.part.may_have_tag(tag)? {
                return Ok(last);
            }
        }
        let mut lists: Vec<_> = tags.keys().map(|tag| (tag, PostingBlock::default())).collect();
        let mut subjects = self.filter.names_subjects().then(PostingBlock::default);
        let alternatives = self.filter.tags().map_or(1, |tags| tags.alternatives().len());
        let blocks_max = lists.len()
            + match self.part.wait {
                DiskWait::Allowed => (BLOCKS_MAX / alternatives).max(BLOCKS_IN_PLACE_MAX),
                DiskWait::Forbidden => BLOCKS_IN_PLACE_MAX,
            };
        let full = found.len().saturating_add(count);
        let mut next = 0;
        while next <= last && found.len() < full && self.blocks < blocks_max {
            // The keys of tags have their subjects, so the list of subjects only saves time, once a tag has turned out to be frequent.
            if self.blocks > lists.len() {
                next = self.skip_by_subjects(&mut subjects, next)?;
            }
            let candidate = next;
            for (tag, block) in &mut lists {
                if next <= last {
                    next = self.skip_by_tag(tag, block, next)?;
                }
            }
            if next == candidate && next <= last {
                found.push(next);
                next += 1;
            }
        }
        Ok(last.min(next - 1))
    }

    fn skip_by_tag(
        &mut self,
        tag: &[u8],
        block: &mut PostingBlock,
        next: u64,
    ) -> Result<u64, IndexFileReadError> {
        if next >= block.end {
            self.blocks += 1;
            block.distances.clear();
            let cutoffs = self.part.cutoffs;
            let highest_cutoff = cutoffs.highest();
            let reached = self
                .part
                .tag_block(tag, self.range.starting_at(next), |index, subject| {
                    let is_kept = index > highest_cutoff || index > cutoff_of(cutoffs, subject);
                    if is_kept && self.filter.matches_subject(subject) {
                        block.distances.push(self.range.distance(index));
                    }
                })?;
            block.set(self.range, reached);
        }
        Ok(block.skip_to(next))
    }

    fn skip_by_subjects(
        &self,
        subjects: &mut Option<PostingBlock>,
        next: u64,
    ) -> Result<u64, IndexFileReadError> {
        if let Some(block) = subjects.as_mut().filter(|block| next >= block.end) {
            let mut nearest =
                NearestSubjectMatchCollector::new(self.range.starting_at(next), SUBJECT_BLOCK_OPERATIONS)
                    .examining_at_most(SUBJECT_MATCHES_EXAMINED_MAX);
            self.part.visit_subjects(self.filter.patterns(), &mut nearest)?;
            let IndexSearchResult { reached, indexes } = nearest.into_result();
            if let Some(indexes) = indexes {
                block.distances = indexes.into_iter().map(|it| self.range.distance(it)).collect();
                block.set(self.range, reached);
            } else {
                *subjects = None;
            }
        }
        Ok(subjects.as_mut().map_or(next, |block| block.skip_to(next)))
    }
}
