//! Finds the copies that earlier runs have appended, in the order of the input, among the operations of other writers.

use std::collections::VecDeque;

use raftlog_client::{Error, LoggedOperation, OperationLog, Selection, Watch};

use super::operation::Operation;

/// The meaning of a stub with the subject of the input's first operation. For later operations, such a stub always matches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stubs {
    /// Nothing shows that the input was imported before, so the stub is that of another operation.
    Differ,
    /// The cluster remembers the import, so its first copy may be erased.
    Match,
}

pub(super) struct Search {
    log: OperationLog,
    /// The copy of the input's next operation is not before this index.
    next_index: u64,
    read: Option<Watch>,
    /// The rest of the read's last batch.
    received: VecDeque<LoggedOperation>,
    /// The operation before `next_index` is not the last of its submission.
    is_in_submission: bool,
}

impl Search {
    pub(super) fn new(log: OperationLog) -> Self {
        Self {
            log,
            next_index: 1,
            read: None,
            received: VecDeque::new(),
            is_in_submission: false,
        }
    }

    pub(super) fn next_index(&self) -> u64 {
        self.next_index
    }

    /// Passes over the operations that this run has appended.
    pub(super) fn continue_at(&mut self, index: u64) {
        assert!(
            self.read.is_none(),
            "a run appends only after its search has ended"
        );
        self.next_index = index;
    }

    /// The copy of the input's next operation; `None` if the log ends without one.
    pub(super) async fn find(
        &mut self,
        wanted: &Operation,
        stubs: Stubs,
    ) -> Result<Option<LoggedOperation>, Error> {
        let found = if wanted.is_first {
            self.find_first(wanted, stubs).await
        } else {
            self.find_next(wanted).await
        };
        found.map_err(|error| match error {
            Error::NoLongerHeld { .. } => dropped(wanted.line),
            error => error,
        })
    }

    /// Searches all that the cluster still holds, by the index of subjects if possible.
    async fn find_first(
        &mut self,
        wanted: &Operation,
        mut stubs: Stubs,
    ) -> Result<Option<LoggedOperation>, Error> {
        let mut selection = Selection::new();
        if !wanted.subject.is_empty() {
            selection = selection.subject(&wanted.subject);
        }
        let mut from = 1;
        let mut read = self.log.read_selected(selection.clone().from_index(from));
        loop {
            match read.next().await {
                Ok(Some(batch)) => {
                    for logged in batch.operations {
                        if wanted.has_copy(&logged) || (stubs == Stubs::Match && wanted.has_stub(&logged)) {
                            self.pass(&logged);
                            return Ok(Some(logged));
                        }
                    }
                }
                Ok(None) => {
                    self.next_index = read.searched_through().unwrap_or(0).saturating_add(1).max(from);
                    return Ok(None);
                }
                Err(Error::NoLongerHeld { first_index, .. }) if first_index > from => {
                    // The copy may be among the dropped operations, so a stub proves nothing.
                    stubs = Stubs::Differ;
                    from = first_index;
                    read = self.log.read_selected(selection.clone().from_index(from));
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn find_next(&mut self, wanted: &Operation) -> Result<Option<LoggedOperation>, Error> {
        loop {
            while let Some(logged) = self.received.pop_front() {
                self.pass(&logged);
                if wanted.has_copy(&logged) || wanted.has_stub(&logged) {
                    return Ok(Some(logged));
                }
            }
            let rest = Selection::new().from_index(self.next_index);
            let read = self.read.get_or_insert_with(|| self.log.read_selected(rest));
            if let Some(batch) = read.next().await? {
                self.received = batch.operations.into();
                continue;
            }
            self.read = None;
            // Names protect only the beginnings of submissions, so the search must not end within one. The next read has its rest.
            if !std::mem::take(&mut self.is_in_submission) {
                return Ok(None);
            }
        }
    }

    fn pass(&mut self, logged: &LoggedOperation) {
        self.next_index = logged.index.saturating_add(1);
        self.is_in_submission = logged.submission_continues;
    }
}

/// The error of a run that knows of an earlier one, but cannot read how far that has come.
pub(super) fn dropped(line: u64) -> Error {
    Error::Failed(format!(
        "this input was imported before, and the cluster has dropped the operations that show how far beyond line {line}: find the \
         last imported operation with `raftctl watch --last 10`, and remove the lines before it from the input"
    ))
}
