//! Lists subjects in byte order, each with its latest operation within a range of the log.
//!
//! Every part of the index offers its subjects to one [`Page`], from the start of the page until it is beyond its end. So the cost depends
//! on the size of the page and on the number of parts, and not on how many subjects or operations they have.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use raftlog_raft::ids::OperationIndex;
use raftlog_time::UnixMicros;

use super::parts::{Located, Part};
use super::{NotLookedUp, Shared, SubjectIndex};

/// The latest operation of a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Latest {
    pub(crate) index: OperationIndex,
    /// `None` if only the log can tell.
    pub(crate) time: Option<UnixMicros>,
}

/// The first subjects with a prefix that come after a text.
#[derive(Debug, Clone)]
pub(crate) struct Page {
    prefix: Vec<u8>,
    after: Vec<u8>,
    pub(super) limit: usize,
    /// Only these operations count.
    pub(super) operations: RangeInclusive<OperationIndex>,
    /// At most `limit`, and none after `end`.
    pub(crate) subjects: BTreeMap<Vec<u8>, Latest>,
    /// Set if the list may go on after this subject, which is above `after` and has the prefix. It only decreases.
    pub(crate) end: Option<Vec<u8>>,
}

impl Page {
    pub(crate) fn new(
        prefix: &str,
        after: &str,
        limit: usize,
        operations: RangeInclusive<OperationIndex>,
    ) -> Self {
        assert!(limit > 0, "a page has a subject");
        Self {
            prefix: prefix.into(),
            after: after.into(),
            limit,
            operations,
            subjects: BTreeMap::new(),
            end: None,
        }
    }

    /// No lower subject is in the page.
    pub(super) fn start(&self) -> &[u8] {
        self.prefix.as_slice().max(&self.after)
    }

    pub(super) fn begins_after(&self, subject: &[u8]) -> bool {
        *subject <= *self.after || *subject < *self.prefix
    }

    /// For a subject after which the page does not begin.
    pub(super) fn ends_before(&self, subject: &[u8]) -> bool {
        !subject.starts_with(&self.prefix) || self.end.as_deref().is_some_and(|end| subject > end)
    }

    /// Takes an operation of a subject after which the page does not begin.
    pub(super) fn offer(&mut self, subject: &[u8], latest: Latest) {
        if !self.operations.contains(&latest.index) || self.ends_before(subject) {
            return;
        }
        match self.subjects.get_mut(subject) {
            Some(held) if held.index < latest.index => *held = latest,
            Some(_) => {}
            None => {
                self.subjects.insert(subject.to_vec(), latest);
            }
        }
        if self.subjects.len() > self.limit {
            self.subjects.pop_last();
            self.end = self.subjects.last_key_value().map(|(last, _)| last.clone());
        }
    }

    /// Leaves the subjects after this one to the next page. The page must not begin after it.
    pub(super) fn end_with(&mut self, subject: &[u8]) {
        if !self.ends_before(subject) {
            self.subjects.retain(|held, _| **held <= *subject);
            self.end = Some(subject.to_vec());
        }
    }
}

impl SubjectIndex {
    /// Fills an empty page, whose operations are committed.
    pub(crate) async fn list(&self, page: Page) -> Result<Page, NotLookedUp> {
        let through = *page.operations.end();
        let list = move |shared: &Shared| shared.list(page.clone());
        self.without_gaps(&self.0.searches, through, list).await
    }
}

impl Shared {
    /// `None` if the page depends on a gap. The oldest part comes first: it is the largest, so it sets an early end for the others.
    fn list(&self, mut page: Page) -> Option<Page> {
        let mut next = *page.operations.start();
        while page.operations.contains(&next) {
            let part = match self.parts().locate(next) {
                Located::Head(table) => {
                    table.list(&mut page);
                    break;
                }
                Located::Gap(..) => return None,
                Located::Sealed(part) => part,
            };
            match &part {
                Part::Table(table) => table.list(&mut page),
                Part::File(file) => {
                    let listed = file.reader.list(&mut page);
                    listed.map_err(|damaged| self.damaged(file, &damaged)).ok()?;
                }
            }
            next = part.last() + 1;
        }
        Some(page)
    }
}
