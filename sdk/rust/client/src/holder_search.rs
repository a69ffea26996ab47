//! The search for a replicator that still holds the operations that another has dropped. Pure.

use std::collections::BTreeSet;

use crate::{endpoint::Endpoint, error::Error, selection::Selection};

/// The responses since a reader's last progress. A replicator that gives none may be restarting, so it may hold the operations.
#[derive(Debug, Default)]
pub(crate) struct ReplicaWithHistorySearch {
    /// The lowest index at which the history of a replicator begins; `None` until one has dropped the operations.
    first_index: Option<u64>,
    queried: BTreeSet<Endpoint>,
    ruled_out: BTreeSet<Endpoint>,
}

impl ReplicaWithHistorySearch {
    /// Records a failed attempt. With `first_index`, the replicator has dropped the operations.
    pub(crate) fn failed(&mut self, replicator: &Endpoint, first_index: Option<u64>) {
        self.queried.insert(replicator.clone());
        if let Some(first) = first_index {
            self.first_index = Some(self.first_index.map_or(first, |lowest| lowest.min(first)));
            self.rule_out(replicator);
        }
    }

    /// Waiting for this endpoint does not help.
    pub(crate) fn rule_out(&mut self, endpoint: &Endpoint) {
        self.ruled_out.insert(endpoint.clone());
    }

    pub(crate) fn has_queried_all(&self, endpoints: &[Endpoint]) -> bool {
        endpoints.iter().all(|endpoint| self.queried.contains(endpoint))
    }

    /// The endpoints that may still hold the operations.
    pub(crate) fn candidates<'a>(&self, endpoints: &'a [Endpoint]) -> Vec<&'a str> {
        let open = endpoints
            .iter()
            .filter(|endpoint| !self.ruled_out.contains(endpoint));
        open.map(Endpoint::as_str).collect()
    }

    /// The error of a reader that stops now; `None` if no replicator has dropped what it reads `next`.
    pub(crate) fn error(&self, endpoints: &[Endpoint], next: &str, selection: &Selection) -> Option<Error> {
        let first_index = self.first_index?;
        let silent = self.candidates(endpoints).join(", ");
        let message = if !silent.is_empty() {
            format!(
                "cannot read {next}: {silent} did not answer and may still hold it, so try again when all members are back; the others \
                 have dropped the operations before index {first_index}"
            )
        } else if selection.has_filter() {
            format!(
                "cannot read the whole history of these subjects: the replicators have dropped the operations before index {first_index}; \
                 start there to read the rest (--from {first_index}), and run them without a --retain flag to keep everything"
            )
        } else {
            format!(
                "cannot read {next}: no replicator that answers still holds it, as their --retain flags limit what they keep; start at \
                 index {first_index} (--from {first_index})"
            )
        };
        Some(Error::NoLongerHeld { first_index, message })
    }
}
