//! Finds the copies that earlier runs have appended, in the order of the input, among the operations of other writers.

use std::collections::VecDeque;

use raftlog_client::{Error, LoggedOperation, OperationLog, Selection, Watch};
use raftlog_proto::FILTERS_MAX;

use super::{
    evidence::{Evidence, Unproven},
    operation::Operation,
};

/// The reason why an operation without a copy may have been imported nevertheless.
enum Doubt {
    /// This stub has its subject, but no copy comes before it, or that copy has another submitter.
    Stub(Box<LoggedOperation>),
    /// The copy may be among the dropped operations, so a stub proves nothing.
    Dropped,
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
    /// It concerns the input's next operation.
    doubt: Option<Doubt>,
    evidence: Evidence,
}

impl Search {
    pub(super) fn new(log: OperationLog) -> Self {
        Self {
            log,
            next_index: 1,
            read: None,
            received: VecDeque::new(),
            is_in_submission: false,
            doubt: None,
            evidence: Evidence::default(),
        }
    }

    pub(super) fn next_index(&self) -> u64 {
        self.next_index
    }

    pub(super) fn unproven(&self) -> &Unproven {
        &self.evidence.unproven
    }

    /// Passes over the operations that this run has appended.
    pub(super) fn continue_at(&mut self, index: u64) {
        assert!(
            self.read.is_none(),
            "a run appends only after its search has ended"
        );
        self.next_index = index;
        self.doubt = None;
        self.evidence.forget_submitter();
    }

    /// The copy of the input's next operation; `None` if the log ends without one.
    pub(super) async fn find(&mut self, wanted: &Operation) -> Result<Option<LoggedOperation>, Error> {
        let found = if wanted.is_first {
            self.find_first(wanted).await
        } else {
            self.find_next(wanted).await
        };
        found.map_err(|error| match error {
            Error::NoLongerHeld { .. } => dropped(wanted.line),
            error => error,
        })
    }

    /// After `find` has ended in doubt: whether the log has an exact copy of one of these operations, which come next in the input.
    pub(super) async fn has_later_copy(&self, operations: &[Operation]) -> Result<bool, Error> {
        let from = match &self.doubt {
            Some(Doubt::Stub(stub)) => stub.index,
            Some(Doubt::Dropped) => 1,
            None => return Ok(false),
        };
        let mut subjects: Vec<&str> = operations
            .iter()
            .map(|operation| operation.subject.as_str())
            .collect();
        if subjects.contains(&"") {
            return self.has_any_copy(operations, Selection::new(), from).await;
        }
        subjects.sort_unstable();
        subjects.dedup();
        for group in subjects.chunks(FILTERS_MAX) {
            let selection = group
                .iter()
                .fold(Selection::new(), |selection, subject| selection.subject(*subject));
            if self.has_any_copy(operations, selection, from).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn has_any_copy(
        &self,
        operations: &[Operation],
        selection: Selection,
        mut from: u64,
    ) -> Result<bool, Error> {
        // A submission that has arrived since `find` says nothing about what that has missed.
        let is_copy = |logged: &LoggedOperation| {
            logged.index < self.next_index && operations.iter().any(|operation| operation.has_copy(logged))
        };
        let mut read = self.log.read_selected(selection.clone().from_index(from));
        loop {
            match read.next().await {
                Ok(Some(batch)) if batch.operations.iter().any(is_copy) => return Ok(true),
                Ok(Some(_)) => {}
                Ok(None) => return Ok(false),
                Err(Error::NoLongerHeld { first_index, .. }) if first_index > from => {
                    from = first_index;
                    read = self.log.read_selected(selection.clone().from_index(from));
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Goes back to the stub of an operation that was imported, although `find` has no copy of it. Fails if there is no stub.
    pub(super) fn accept_stub(&mut self, wanted: &Operation) -> Result<LoggedOperation, Error> {
        let Some(Doubt::Stub(stub)) = self.doubt.take() else {
            return Err(dropped(wanted.line));
        };
        self.evidence.forget_submitter();
        self.pass(&stub);
        self.accept(wanted, &stub);
        Ok(*stub)
    }

    /// Searches all that the cluster still holds, by the index of subjects if possible.
    async fn find_first(&mut self, wanted: &Operation) -> Result<Option<LoggedOperation>, Error> {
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
                        if wanted.has_copy(&logged) {
                            self.pass(&logged);
                            self.accept(wanted, &logged);
                            return Ok(Some(logged));
                        }
                        self.note_stub(wanted, logged);
                    }
                }
                Ok(None) => {
                    self.next_index = read.searched_through().unwrap_or(0).saturating_add(1).max(from);
                    return Ok(None);
                }
                Err(Error::NoLongerHeld { first_index, .. }) if first_index > from => {
                    self.doubt = Some(Doubt::Dropped);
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
                if wanted.has_copy(&logged)
                    || (wanted.has_stub(&logged) && !self.evidence.is_of_another_writer(&logged))
                {
                    self.accept(wanted, &logged);
                    return Ok(Some(logged));
                }
                self.note_stub(wanted, logged);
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

    fn note_stub(&mut self, wanted: &Operation, logged: LoggedOperation) {
        if self.doubt.is_none() && wanted.has_stub(&logged) {
            self.doubt = Some(Doubt::Stub(Box::new(logged)));
        }
    }

    fn accept(&mut self, wanted: &Operation, copy: &LoggedOperation) {
        self.doubt = None;
        self.evidence.add(wanted.line, copy);
    }

    fn pass(&mut self, logged: &LoggedOperation) {
        if !self.is_in_submission {
            self.evidence.begin_submission();
        }
        self.next_index = logged.index.saturating_add(1);
        self.is_in_submission = logged.submission_continues;
    }
}

/// The error of a run that knows of an earlier one, but cannot read how far that has come.
///
/// The last imported line has to go too: without a time it gets another ID in a shorter input, and would be appended again.
fn dropped(line: u64) -> Error {
    Error::Failed(format!(
        "lines of this input were imported before, and the cluster has dropped the operations that show which from line {line} on: find the \
         last imported operation with `raftctl watch --last 10`, and remove the imported lines, including that one, from the input"
    ))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_advice_leaves_no_imported_line_in_the_input() {
        assert!(super::dropped(1).to_string().contains("including that one"));
    }
}
