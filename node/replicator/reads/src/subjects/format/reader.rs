//! Reads a file. Every block is checked whenever it is read. The footer stays in memory, and so may [some other parts](super::resident).

use std::cmp::Ordering;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_time::UnixMicros;

use super::bloom::BloomProbe;
use super::node::{BTreeInnerNode, BTreeNodeReader, NODE_BYTES_MAX, TIMES_BYTES_MAX};
use super::resident::{ResidentBudget, ResidentParts};
use super::times::{BTreeLeafTimestamps, LENGTH_BYTES};
use super::{
    CHECKSUM_BYTES, FOOTER_BYTES, IndexBlockExtent, IndexFileCoverage, IndexFileFooter, IndexFileReadError,
    checksum,
};
use crate::disk_wait::DiskWait;
use crate::subjects::page::{LatestSubjectOperation, SubjectListPage};
use crate::subjects::range::{LogSearchDirection, LogSearchRange, SubjectMatchVisitor};
use crate::subjects::schedule_keys::{PendingScheduleCandidate, SETTING_TAG};
use crate::subjects::tag_keys::{IndexedTag, TagKeyBound};
use raftlog_model::attributes::SubjectPattern;

/// A page ends early once it has read this many nodes of a file, and [`NODES_PER_SUBJECT`] for each subject that it may have. That happens
/// if few subjects have an operation in its range.
const NODES_MIN: usize = 32;
const NODES_PER_SUBJECT: usize = 2;
/// Asking the filter about more subjects than this costs more than reading their leaf.
const PROBES_PER_LEAF_MAX: usize = 3;
/// The filter becomes resident in pages of this many blocks.
const FILTER_PAGE_BLOCKS: u64 = 256;

/// The bytes of a file.
pub(in crate::subjects) trait IndexByteSource {
    /// False only for a fuzzer, which would never get past a checksum.
    const HAS_CHECKSUMS: bool = true;

    /// Fills the whole buffer.
    fn read(&self, offset: u64, buffer: &mut [u8], wait: DiskWait) -> io::Result<()>;
}

/// An open file.
#[derive(Debug)]
pub(in crate::subjects) struct IndexFileReader<S> {
    source: S,
    bytes: u64,
    footer: IndexFileFooter,
    resident: ResidentParts,
}

impl<S: IndexByteSource> IndexFileReader<S> {
    /// Opens a file of this length.
    pub(in crate::subjects) fn open(source: S, bytes: u64) -> Result<Self, IndexFileReadError> {
        let offset = bytes.checked_sub(FOOTER_BYTES + CHECKSUM_BYTES);
        let at = IndexBlockExtent {
            offset: offset.ok_or(IndexFileReadError::Invalid("length"))?,
            length: FOOTER_BYTES,
        };
        let footer = IndexFileFooter::decode(&block(&source, at, 0, DiskWait::Allowed)?, at.offset)
            .ok_or(IndexFileReadError::Invalid("footer"))?;
        Ok(Self {
            source,
            bytes,
            footer,
            resident: ResidentParts::default(),
        })
    }

    pub(in crate::subjects) fn coverage(&self) -> IndexFileCoverage {
        self.footer.coverage
    }

    /// The length of the file.
    pub(in crate::subjects) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The number of different subjects and tags.
    pub(in crate::subjects) fn subjects(&self) -> u64 {
        self.footer.subjects
    }

    /// Lets parts of the file stay in memory from now on.
    pub(in crate::subjects) fn use_budget(&self, budget: &Arc<ResidentBudget>) {
        self.resident.budget.get_or_init(|| Arc::clone(budget));
    }

    pub(in crate::subjects) fn search(
        &self,
        pattern: &SubjectPattern,
        visitor: &mut impl SubjectMatchVisitor,
        wait: DiskWait,
    ) -> Result<(), IndexFileReadError> {
        if pattern.is_prefix || self.may_have(&pattern.text, wait)? {
            let mut walk = BTreeWalk { wait, ..self.walk() };
            walk.search(self.footer.root, self.footer.height, pattern, visitor)?;
        }
        Ok(())
    }

    pub(in crate::subjects) fn may_have_tag(
        &self,
        tag: &[u8],
        wait: DiskWait,
    ) -> Result<bool, IndexFileReadError> {
        self.may_have(TagKeyBound::new(tag, OperationIndex(0)).prefix(), wait)
    }

    /// Reads one leaf, as `SearchedPart::tag_block` describes.
    pub(in crate::subjects) fn tag_block(
        &self,
        tag: &[u8],
        range: LogSearchRange,
        wait: DiskWait,
        mut take: impl FnMut(OperationIndex, &[u8]),
    ) -> Result<OperationIndex, IndexFileReadError> {
        let start = TagKeyBound::new(tag, range.at(0));
        let index_of = |key: &[u8]| {
            IndexedTag::decode(key)
                .filter(|it| it.tag == tag)
                .map(|it| it.index)
        };
        let mut walk = BTreeWalk { wait, ..self.walk() };
        let mut at = self.footer.root;
        // The operation of the tag that precedes the leaf.
        let mut previous = None;
        for _ in 0..self.footer.height {
            let node = walk.inner_node(at)?;
            let (child, before) = node
                .child_for(start.as_bytes())
                .ok_or(IndexFileReadError::Invalid("node"))?;
            previous = before.map_or(previous, index_of);
            at = child.at;
        }
        let mut leaf = walk.node(at)?;
        leaf.skip_below(start.prefix())?;
        // The last operation of the tag in the range, if the next leaf may have more.
        let mut unfinished = None;
        while let Some(index) = leaf.next_operation()? {
            match start.subject_of(&leaf.subject) {
                Some(_) if index < range.first => {}
                Some(subject) if index <= range.last => {
                    take(index, subject);
                    unfinished = Some(index);
                }
                _ => {
                    unfinished = None;
                    break;
                }
            }
        }
        Ok(match range.direction {
            LogSearchDirection::Forward => unfinished.unwrap_or(range.last),
            LogSearchDirection::Backward => previous.map_or(range.first, |it| {
                it.saturating_add(1).clamp(range.first, range.last)
            }),
        })
    }

    pub(in crate::subjects) fn list(&self, page: &mut SubjectListPage) -> Result<(), IndexFileReadError> {
        self.walk().list(self.footer.root, self.footer.height, &[], page)
    }

    /// Goes through the keys in ascending order, from `start` until the visitor breaks.
    pub(in crate::subjects) fn visit_keys(
        &self,
        start: &[u8],
        visit: &mut impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), IndexFileReadError> {
        self.walk()
            .visit_keys(self.footer.root, self.footer.height, start, visit)
            .map(|_| ())
    }

    /// Whether it lists the setting of a schedule. If not, only the root is read.
    pub(in crate::subjects) fn has_settings(&self) -> Result<bool, IndexFileReadError> {
        let mut is_found = false;
        self.visit_keys(SETTING_TAG, &mut |_: &[u8]| {
            is_found = true;
            ControlFlow::Break(())
        })?;
        Ok(is_found)
    }

    /// Marks the candidates whose subject has a later operation here. Their subjects ascend strictly.
    pub(in crate::subjects) fn mark_superseded(
        &self,
        candidates: &mut [PendingScheduleCandidate],
    ) -> Result<(), IndexFileReadError> {
        let highest = self.coverage().last.index;
        self.walk()
            .mark_superseded(self.footer.root, self.footer.height, highest, candidates)
    }

    /// Whether a node of this height, with operations up to `highest`, has to be read for these candidates.
    fn may_supersede(
        &self,
        height: u64,
        highest: OperationIndex,
        candidates: &[PendingScheduleCandidate],
    ) -> Result<bool, IndexFileReadError> {
        let uses_filter = height == 0 && candidates.len() <= PROBES_PER_LEAF_MAX;
        for candidate in candidates {
            if candidate.depends_on(highest)
                && (!uses_filter || self.may_have(&candidate.subject, DiskWait::Allowed)?)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(in crate::subjects) fn entries(&self) -> Result<IndexEntryCursor<'_, S>, IndexFileReadError> {
        let mut entries = IndexEntryCursor {
            walk: self.walk(),
            path: Vec::new(),
            times: BTreeLeafTimestamps::default(),
            index: OperationIndex(0),
            time: None,
        };
        entries.enter(self.footer.root)?;
        entries.advance()?;
        Ok(entries)
    }

    fn may_have(&self, subject: &[u8], wait: DiskWait) -> Result<bool, IndexFileReadError> {
        let probe = BloomProbe::new(subject, self.footer.filter_blocks);
        let is_set = |block: &[u8]| probe.is_set(block.first_chunk().expect("a whole block was read"));
        let extent_of = |block| self.footer.filter_block(block).expect("the footer was checked");
        let at = extent_of(probe.block);
        let first = probe.block - probe.block % FILTER_PAGE_BLOCKS;
        let start = extent_of(first).offset;
        let within_page = |offset: u64| usize::try_from(offset - start).expect("a few KiB");
        if let Some(page) = self.resident.filter_pages.get(start) {
            return Ok(is_set(&page[within_page(at.offset)..]));
        }
        let blocks = first..self.footer.filter_blocks.min(first + FILTER_PAGE_BLOCKS);
        let page_bytes = within_page(extent_of(blocks.end).offset);
        if !self.resident.has_room(page_bytes) {
            return Ok(is_set(&self.block(at, wait)?));
        }
        let mut page = vec![0; page_bytes];
        self.source.read(start, &mut page, wait)?;
        for block in blocks.map(extent_of) {
            let bytes =
                &page[within_page(block.offset)..within_page(block.offset + block.length + CHECKSUM_BYTES)];
            check::<S>(bytes, block, self.footer.coverage.seed(block.offset))?;
        }
        let page = Arc::new(page);
        self.resident
            .offer(&self.resident.filter_pages, start, &page, page_bytes);
        Ok(is_set(&page[within_page(at.offset)..]))
    }

    fn block(&self, at: IndexBlockExtent, wait: DiskWait) -> Result<Vec<u8>, IndexFileReadError> {
        block(&self.source, at, self.footer.coverage.seed(at.offset), wait)
    }

    /// The times of the leaf at this offset. Damaged times cannot be told from absent times, and the log has them too.
    fn times(&self, leaf: u64) -> Result<BTreeLeafTimestamps, IndexFileReadError> {
        let longest = (TIMES_BYTES_MAX + LENGTH_BYTES) as u64 + CHECKSUM_BYTES;
        let offset = leaf.saturating_sub(longest);
        let mut before = vec![0; usize::try_from(leaf - offset).expect("a few KiB")];
        self.source.read(offset, &mut before, DiskWait::Allowed)?;
        let checked = || {
            let (rest, length) = before.split_last_chunk()?;
            let (rest, found) = rest.split_last_chunk()?;
            let start = rest.len().checked_sub(u16::from_le_bytes(*length).into())?;
            let content = &rest[start..];
            let seed = self.footer.coverage.seed(offset + start as u64);
            (!S::HAS_CHECKSUMS || *found == checksum(content, seed)).then(|| content.to_vec())
        };
        Ok(BTreeLeafTimestamps::new(checked().unwrap_or_default()))
    }

    fn walk(&self) -> BTreeWalk<'_, S> {
        BTreeWalk {
            reader: self,
            bytes_left: self.bytes,
            nodes: 0,
            wait: DiskWait::Allowed,
        }
    }
}

fn block<S: IndexByteSource>(
    source: &S,
    at: IndexBlockExtent,
    seed: u64,
    wait: DiskWait,
) -> Result<Vec<u8>, IndexFileReadError> {
    if at.length > NODE_BYTES_MAX {
        return Err(IndexFileReadError::Invalid("length of a block"));
    }
    let mut bytes = vec![0; usize::try_from(at.length + CHECKSUM_BYTES).expect("a few KiB")];
    source.read(at.offset, &mut bytes, wait)?;
    let length = check::<S>(&bytes, at, seed)?;
    bytes.truncate(length);
    Ok(bytes)
}

/// Checks a block with its checksum, and returns the length of its content.
fn check<S: IndexByteSource>(
    bytes: &[u8],
    at: IndexBlockExtent,
    seed: u64,
) -> Result<usize, IndexFileReadError> {
    let (content, found) = bytes.split_last_chunk().expect("a checksum was read");
    if S::HAS_CHECKSUMS && *found != checksum(content, seed) {
        return Err(IndexFileReadError::Checksum(at.offset));
    }
    Ok(content.len())
}

/// One pass through the tree.
struct BTreeWalk<'a, S> {
    reader: &'a IndexFileReader<S>,
    /// A pass reads no node twice, so this limit ends it even if the nodes refer to each other in a cycle.
    bytes_left: u64,
    /// The number of nodes that were read.
    nodes: usize,
    wait: DiskWait,
}

impl<S: IndexByteSource> BTreeWalk<'_, S> {
    fn node(&mut self, at: IndexBlockExtent) -> Result<BTreeNodeReader, IndexFileReadError> {
        let bytes = self.reader.block(at, self.wait)?;
        self.count(at)?;
        Ok(BTreeNodeReader::new(bytes))
    }

    fn count(&mut self, node: IndexBlockExtent) -> Result<(), IndexFileReadError> {
        let left = self
            .bytes_left
            .checked_sub(node.length.saturating_add(CHECKSUM_BYTES));
        self.bytes_left = left.ok_or(IndexFileReadError::Invalid("tree"))?;
        self.nodes += 1;
        Ok(())
    }

    fn inner_node(&mut self, at: IndexBlockExtent) -> Result<Arc<BTreeInnerNode>, IndexFileReadError> {
        let resident = &self.reader.resident;
        if let Some(node) = resident.nodes.get(at.offset) {
            self.count(at)?;
            return Ok(node);
        }
        let node = Arc::new(BTreeInnerNode::decode(self.node(at)?)?);
        resident.offer(&resident.nodes, at.offset, &node, node.bytes());
        Ok(node)
    }

    fn visit_keys(
        &mut self,
        at: IndexBlockExtent,
        height: u64,
        start: &[u8],
        visit: &mut impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, IndexFileReadError> {
        let mut node = self.node(at)?;
        let Some(below) = height.checked_sub(1) else {
            while node.next_operation()?.is_some() {
                if *node.subject >= *start && visit(&node.subject).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            return Ok(ControlFlow::Continue(()));
        };
        while let Some(child) = node.next_child()? {
            if *node.subject >= *start && self.visit_keys(child.at, below, start, visit)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn mark_superseded(
        &mut self,
        at: IndexBlockExtent,
        height: u64,
        highest: OperationIndex,
        candidates: &mut [PendingScheduleCandidate],
    ) -> Result<(), IndexFileReadError> {
        if !self.reader.may_supersede(height, highest, candidates)? {
            return Ok(());
        }
        let mut node = self.node(at)?;
        let Some(below) = height.checked_sub(1) else {
            return mark_in_leaf(node, candidates);
        };
        let mut passed = 0_usize;
        while passed < candidates.len()
            && let Some(child) = node.next_child()?
        {
            let rest = &mut candidates[passed..];
            let count = rest.partition_point(|candidate| *candidate.subject <= *node.subject);
            let within = &mut rest[..count];
            self.mark_superseded(child.at, below, child.highest, within)?;
            // The last subject of a child may continue in the next.
            passed += within.partition_point(|candidate| *candidate.subject < *node.subject);
        }
        Ok(())
    }

    /// Offers the subjects below a node. `before` is the subject of the entry that precedes them in the file.
    fn list(
        &mut self,
        at: IndexBlockExtent,
        height: u64,
        before: &[u8],
        page: &mut SubjectListPage,
    ) -> Result<(), IndexFileReadError> {
        let mut node = self.node(at)?;
        let Some(below) = height.checked_sub(1) else {
            return list_leaf(node, self.reader.times(at.offset)?, page);
        };
        let (first, last) = page.operations.clone().into_inner();
        let mut before = before.to_vec();
        while let Some(child) = node.next_child()? {
            let is_omitted = page.omits_as_schedule(&before) && page.omits_as_schedule(&node.subject);
            if !is_omitted && !page.begins_after(&node.subject) {
                if before == node.subject && child.highest <= last {
                    // The child has a single subject, so a subject with many operations is passed without reading them.
                    let latest = LatestSubjectOperation {
                        index: child.highest,
                        time: None,
                    };
                    page.offer(&node.subject, latest);
                } else if child.lowest <= last && child.highest >= first {
                    self.list(child.at, below, &before, page)?;
                }
                if self.nodes > NODES_MIN + NODES_PER_SUBJECT * page.limit {
                    page.end_with(&node.subject);
                }
                if page.ends_before(&node.subject) {
                    break;
                }
            }
            before.clone_from(&node.subject);
        }
        Ok(())
    }

    fn search(
        &mut self,
        at: IndexBlockExtent,
        height: u64,
        pattern: &SubjectPattern,
        visitor: &mut impl SubjectMatchVisitor,
    ) -> Result<(), IndexFileReadError> {
        let Some(below) = height.checked_sub(1) else {
            let mut node = self.node(at)?;
            node.skip_below(&pattern.text)?;
            while let Some(index) = node.next_operation()? {
                if !pattern.matches(&node.subject) {
                    break;
                }
                if index > visitor.cutoff_of(&node.subject) {
                    visitor.offer(&node.subject, &[index]);
                }
            }
            return Ok(());
        };
        let mut children = self.inner_node(at)?.children_for(pattern);
        // The nearest operations of a subject come first, and rule out its other children.
        if visitor.direction() == LogSearchDirection::Backward {
            children.reverse();
        }
        for child in children {
            if visitor.wants(child.lowest, child.highest) {
                self.search(child.at, below, pattern, visitor)?;
            }
        }
        Ok(())
    }
}

fn mark_in_leaf(
    mut leaf: BTreeNodeReader,
    candidates: &mut [PendingScheduleCandidate],
) -> Result<(), IndexFileReadError> {
    let mut current = leaf.next_operation()?;
    for candidate in candidates {
        while let Some(index) = current {
            match leaf.subject.as_slice().cmp(&candidate.subject) {
                Ordering::Less => {}
                Ordering::Equal => candidate.compare_with(index),
                Ordering::Greater => break,
            }
            current = leaf.next_operation()?;
        }
    }
    Ok(())
}

/// Offers the latest operation of each subject of a leaf.
fn list_leaf(
    mut leaf: BTreeNodeReader,
    mut times: BTreeLeafTimestamps,
    page: &mut SubjectListPage,
) -> Result<(), IndexFileReadError> {
    let mut subject = Vec::new();
    let mut latest = None;
    while let Some(index) = leaf.next_operation()? {
        let time = times.take();
        if leaf.subject != subject {
            if page.begins_after(&leaf.subject) {
                continue;
            }
            if let Some(latest) = latest.take() {
                page.offer(&subject, latest);
            }
            if page.ends_before(&leaf.subject) {
                return Ok(());
            }
            subject.clone_from(&leaf.subject);
        }
        if index <= *page.operations.end() {
            latest = Some(LatestSubjectOperation { index, time });
        }
    }
    if let Some(latest) = latest {
        page.offer(&subject, latest);
    }
    Ok(())
}

/// Goes through the operations of a file, in the order of their subjects and indexes.
pub(in crate::subjects) struct IndexEntryCursor<'a, S> {
    walk: BTreeWalk<'a, S>,
    /// From the root to the current leaf; empty at the end.
    path: Vec<BTreeNodeReader>,
    /// The times of the current leaf.
    times: BTreeLeafTimestamps,
    index: OperationIndex,
    time: Option<UnixMicros>,
}

impl<S: IndexByteSource> IndexEntryCursor<'_, S> {
    /// `None` at the end.
    pub(in crate::subjects) fn current(&self) -> Option<(&[u8], OperationIndex)> {
        self.path.last().map(|leaf| (&*leaf.subject, self.index))
    }

    /// The time of the current operation, if the file has it.
    pub(in crate::subjects) fn time(&self) -> Option<UnixMicros> {
        self.time
    }

    fn is_in_leaf(&self) -> bool {
        self.path.len() as u64 > self.walk.reader.footer.height
    }

    fn enter(&mut self, at: IndexBlockExtent) -> Result<(), IndexFileReadError> {
        self.path.push(self.walk.node(at)?);
        if self.is_in_leaf() {
            self.times = self.walk.reader.times(at.offset)?;
        }
        Ok(())
    }

    pub(in crate::subjects) fn advance(&mut self) -> Result<(), IndexFileReadError> {
        loop {
            let is_leaf = self.is_in_leaf();
            let Some(node) = self.path.last_mut() else {
                return Ok(());
            };
            if is_leaf && let Some(index) = node.next_operation()? {
                self.index = index;
                self.time = self.times.take();
                return Ok(());
            }
            if !is_leaf && let Some(child) = node.next_child()? {
                self.enter(child.at)?;
            } else {
                self.path.pop();
            }
        }
    }
}
