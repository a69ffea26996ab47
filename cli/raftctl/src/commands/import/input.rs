//! The operations that are read, and not yet known to be in the log.

use std::{cell::RefCell, collections::VecDeque};

use raftlog_client::{APPEND_OPERATIONS_MAX, Error};
use raftlog_proto::OPERATION_BYTES_MAX;
use tokio::sync::mpsc;

use super::{operation::ImportOperation, progress::ImportProgress, reader::ImportInputBatch};

pub(super) struct ImportInputBuffer<'a> {
    parts: mpsc::Receiver<ImportInputBatch>,
    /// It holds at most one submission and one part.
    waiting: VecDeque<ImportOperation>,
    /// The number of operations in the window.
    window_length: usize,
    end: Option<Result<(), Error>>,
    progress: &'a RefCell<ImportProgress>,
}

impl<'a> ImportInputBuffer<'a> {
    pub(super) fn new(
        parts: mpsc::Receiver<ImportInputBatch>,
        progress: &'a RefCell<ImportProgress>,
    ) -> Self {
        Self {
            parts,
            waiting: VecDeque::new(),
            window_length: 0,
            end: None,
            progress,
        }
    }

    /// Waits for an operation, which stays the next until it is consumed. Returns `None` at the end, and fails at a bad line.
    pub(super) async fn next(&mut self) -> Result<Option<&ImportOperation>, Error> {
        while self.waiting.is_empty() {
            if let Some(end) = &self.end {
                return end.clone().map(|()| None);
            }
            let part = self.parts.recv().await;
            self.add(part.expect("the reader's last part has an end"));
        }
        Ok(self.waiting.front())
    }

    /// Makes a window of the next operations, as far as they have arrived and fit into one submission.
    pub(super) fn extend_window(&mut self) {
        let mut count = 0;
        let mut bytes = 0;
        while count < APPEND_OPERATIONS_MAX {
            if let Some(operation) = self.waiting.get(count) {
                bytes += operation.bytes();
                if bytes > OPERATION_BYTES_MAX {
                    break;
                }
                count += 1;
            } else if let Ok(part) = self.parts.try_recv() {
                self.add(part);
            } else {
                break;
            }
        }
        self.window_length = count;
    }

    pub(super) fn window(&mut self) -> &mut [ImportOperation] {
        &mut self.waiting.make_contiguous()[..self.window_length]
    }

    pub(super) fn consume(&mut self, count: usize) {
        self.waiting.drain(..count);
        self.window_length -= count;
    }

    fn add(&mut self, part: ImportInputBatch) {
        self.progress.borrow_mut().record_read(&part);
        self.waiting.extend(part.operations);
        self.end = part.end;
    }
}
