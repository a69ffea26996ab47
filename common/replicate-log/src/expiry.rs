//! The types of `raftlog-expiry`, and the operation that carries an [`ExpiryRecord`].

use bytes::Bytes;
use raftlog_application::attributes::EncodedSubjectAndHeaders;
pub use raftlog_expiry::*;

use crate::LogOperation;

/// The envelope and the data of the `$expire` operation with this record.
pub fn expire_operation(record: &ExpiryRecord) -> (EncodedSubjectAndHeaders, Bytes) {
    let envelope = EncodedSubjectAndHeaders::new(EXPIRE_SUBJECT, [("content-type", "application/json")]);
    (envelope.expect("the texts are valid"), record.encode().into())
}

impl LogOperation {
    /// Decodes an `$expire` operation; `None` for any other operation.
    #[inline]
    pub fn expiry_record(&self) -> Option<ExpiryRecord> {
        let envelope = &self.attributes.as_ref()?.envelope;
        if !envelope.has_subject(EXPIRE_SUBJECT) {
            return None;
        }
        ExpiryRecord::decode(self.index, &self.data)
    }
}
