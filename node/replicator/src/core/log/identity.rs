//! The identity file. It is written after the first batch of the log, so that a missing log can be
//! distinguished from a new directory.

use raftlog_storage::identity::Identity;
use raftlog_storage::{DiskError, DiskErrorKind, OpId, Outcome};

use crate::core::effect::Effect;
use crate::core::replicator::Replicator;

/// ID of the operation that writes the identity file. Those of the log count from 1.
pub(in crate::core) const STORE_IDENTITY: OpId = OpId(u64::MAX);

/// The identity on disk, and the identity that is being written.
#[derive(Debug)]
pub(in crate::core) struct IdentityFile {
    stored: Identity,
    storing: Option<Identity>,
}

impl IdentityFile {
    pub(in crate::core) fn new(stored: Identity) -> Self {
        Self {
            stored,
            storing: None,
        }
    }

    /// Whether no write is pending.
    pub(in crate::core) fn is_idle(&self) -> bool {
        self.storing.is_none()
    }
}

impl Replicator {
    /// A batch of the log is on disk, so the identity file may record that there is a log.
    pub(in crate::core) fn store_identity(&mut self) {
        let wanted = Identity {
            cluster: self.cluster,
            paired: self.member,
            ..self.identity.stored.clone()
        };
        if self.identity.is_idle() && wanted != self.identity.stored {
            self.effects.push(Effect::Disk(STORE_IDENTITY, wanted.store()));
            self.identity.storing = Some(wanted);
        }
    }

    pub(in crate::core) fn identity_stored(&mut self, result: Result<Outcome, DiskError>) {
        let stored = self.identity.storing.take();
        match (result, stored) {
            (Ok(_), Some(stored)) => self.identity.stored = stored,
            // The next batch of the log retries this.
            (Err(error), _) if error.kind == DiskErrorKind::Full => {}
            (Err(error), _) => self.fail(error.to_string()),
            (Ok(_), None) => {}
        }
    }
}
