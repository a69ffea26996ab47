//! Writes a file. Apart from the filter, only one node of each level is in memory.

use std::io::{self, Write};

use raftlog_model::ids::OperationIndex;
use raftlog_time::UnixMicros;

use super::bloom::BloomFilter;
use super::node::{BTreeChildRef, BTreeNodeBuilder};
use super::{CHECKSUM_BYTES, IndexBlockExtent, IndexFileCoverage, IndexFileFooter, checksum};
use crate::subjects::tag_keys::filtered_text;

/// A file that is being written.
pub(in crate::subjects) struct IndexFileWriter<W> {
    out: W,
    coverage: IndexFileCoverage,
    offset: u64,
    /// The leaf first.
    levels: Vec<BTreeNodeBuilder>,
    filter: BloomFilter,
    subjects: u64,
    /// The last text that was added to the filter.
    subject: Vec<u8>,
}

impl<W: Write> IndexFileWriter<W> {
    /// `subjects` is an estimate of their number, for the size of the filter.
    pub(in crate::subjects) fn new(out: W, coverage: IndexFileCoverage, subjects: u64) -> Self {
        Self {
            out,
            coverage,
            offset: 0,
            levels: vec![BTreeNodeBuilder::default()],
            filter: BloomFilter::new(subjects),
            subjects: 0,
            subject: Vec::new(),
        }
    }

    /// Adds an operation. They come in ascending order of their subjects, and then of their indexes.
    pub(in crate::subjects) fn add(
        &mut self,
        subject: &[u8],
        index: OperationIndex,
        time: Option<UnixMicros>,
    ) -> io::Result<()> {
        if let Some(text) = filtered_text(subject).filter(|text| *text != self.subject) {
            self.filter.add(text);
            self.subjects += 1;
            text.clone_into(&mut self.subject);
        }
        self.levels[0].add_operation(subject, index, time);
        let mut level = 0;
        while self.levels[level].is_full() {
            self.close(level)?;
            level += 1;
        }
        Ok(())
    }

    pub(in crate::subjects) fn finish(mut self) -> io::Result<W> {
        let mut height = 0;
        while height + 1 < self.levels.len() {
            self.close(height)?;
            height += 1;
        }
        let root = std::mem::take(&mut self.levels[height]);
        let footer = IndexFileFooter {
            coverage: self.coverage,
            subjects: self.subjects,
            height: height as u64,
            root: self.node(&root)?,
            filter_blocks: self.filter.blocks().len() as u64,
        };
        for block in std::mem::replace(&mut self.filter, BloomFilter::new(0)).blocks() {
            self.block(block)?;
        }
        let footer = footer.encode();
        self.out.write_all(&footer)?;
        self.out.write_all(&checksum(&footer, 0))?;
        Ok(self.out)
    }

    /// Writes the node of a level, unless it is empty, and adds it to its parent.
    fn close(&mut self, level: usize) -> io::Result<()> {
        let node = std::mem::take(&mut self.levels[level]);
        let Some((lowest, highest)) = node.indexes else {
            return Ok(());
        };
        let at = self.node(&node)?;
        if level + 1 == self.levels.len() {
            self.levels.push(BTreeNodeBuilder::default());
        }
        self.levels[level + 1].add_child(&node.subject, BTreeChildRef { lowest, highest, at });
        Ok(())
    }

    fn node(&mut self, node: &BTreeNodeBuilder) -> io::Result<IndexBlockExtent> {
        let times = &node.times.bytes;
        if times.iter().any(|byte| *byte != 0) {
            let length = u16::try_from(times.len()).expect("a few KiB").to_le_bytes();
            self.block(times)?;
            self.out.write_all(&length)?;
            self.offset += length.len() as u64;
        }
        self.block(&node.bytes)
    }

    fn block(&mut self, content: &[u8]) -> io::Result<IndexBlockExtent> {
        let offset = self.offset;
        let length = content.len() as u64;
        self.out.write_all(content)?;
        self.out
            .write_all(&checksum(content, self.coverage.seed(offset)))?;
        self.offset += length + CHECKSUM_BYTES;
        Ok(IndexBlockExtent { offset, length })
    }
}
