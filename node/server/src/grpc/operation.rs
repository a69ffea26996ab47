//! Validates the operations that clients submit.

use std::sync::Arc;

use bytes::Bytes;
use raftlog_application::entry::PlainOperation;
use raftlog_application::session::owner;
use raftlog_model::submission::ClientSessionSequence;
use raftlog_proto::{CLIENT_ID_BYTES_MAX, OPERATION_BYTES_MAX, error, reason, v1};
use tonic::{Code, Status};

/// Operations up to this length are copied out of the buffer in which they arrived.
pub(crate) const COPIED_BYTES_MAX: usize = 32 << 10;

/// Copies a short operation into its own buffer: the buffer in which it arrived is many times longer, and would be kept for as long
/// as the log keeps the operation in memory.
pub(crate) fn unshared(operation: &Bytes) -> Bytes {
    if operation.len() <= COPIED_BYTES_MAX {
        Bytes::copy_from_slice(operation)
    } else {
        operation.clone()
    }
}

/// The operation for the core, if size and `client_id` are valid.
pub(crate) fn checked(
    data: Bytes,
    client_id: &Arc<str>,
    sequence: u64,
    acknowledged_through: u64,
) -> Result<PlainOperation, Status> {
    check(&data, client_id)?;
    let session = (!client_id.is_empty()).then(|| ClientSessionSequence {
        client_id: Arc::clone(client_id),
        sequence,
        acknowledged_through,
    });
    Ok(PlainOperation { data, session })
}

/// Checks the size of an operation, and its `client_id`.
pub(crate) fn check(data: &[u8], client_id: &str) -> Result<(), Status> {
    if data.is_empty() {
        return Err(invalid("the operation is empty; give 1 byte to 1 MiB".into()));
    }
    if data.len() > OPERATION_BYTES_MAX {
        return Err(invalid(format!(
            "the operation has {} bytes; the maximum is {OPERATION_BYTES_MAX}",
            data.len()
        )));
    }
    check_client_id(client_id)
}

/// Checks a `client_id`, which may be empty.
#[inline]
pub(crate) fn check_client_id(client_id: &str) -> Result<(), Status> {
    if client_id.len() > CLIENT_ID_BYTES_MAX {
        return Err(invalid(format!(
            "the client_id has {} bytes; the maximum is {CLIENT_ID_BYTES_MAX}",
            client_id.len()
        )));
    }
    if owner::is_claim(client_id) {
        return Err(invalid(format!(
            "the client_id contains {:?}, which is reserved; choose another",
            owner::SEPARATOR
        )));
    }
    Ok(())
}

pub(crate) fn wait_for(number: i32) -> Result<v1::WaitFor, Status> {
    v1::WaitFor::try_from(number).map_err(|_| invalid(format!("wait_for {number} is unknown")))
}

/// The error for an invalid request.
pub(crate) fn invalid(message: String) -> Status {
    error::status(Code::InvalidArgument, reason::INVALID_OPERATION, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_have_1_byte_to_1_mebibyte() {
        for (bytes, client_id, ok) in [
            (0, 0, false),
            (1, 0, true),
            (OPERATION_BYTES_MAX, 256, true),
            (OPERATION_BYTES_MAX + 1, 0, false),
            (1, 257, false),
        ] {
            let result = checked(vec![7; bytes].into(), &"x".repeat(client_id).into(), 1, 0);
            assert_eq!(result.is_ok(), ok, "{bytes} bytes, client_id of {client_id}");
            if let Err(status) = result {
                assert_eq!(status.code(), Code::InvalidArgument);
                assert_eq!(
                    error::reason_of(&status).as_deref(),
                    Some(reason::INVALID_OPERATION)
                );
            }
        }
    }

    #[test]
    fn client_id_cannot_name_an_owner() {
        let status = checked("x".into(), &owner::claim("me", "you"), 1, 0).unwrap_err();
        assert!(status.message().contains("reserved"), "{status:?}");
    }

    #[test]
    fn empty_client_id_means_no_session() {
        assert_eq!(checked("x".into(), &"".into(), 7, 1).unwrap().session, None);
        let stamp = checked("x".into(), &"me".into(), 7, 1).unwrap().session.unwrap();
        assert_eq!(
            (
                stamp.client_id.as_ref(),
                stamp.sequence,
                stamp.acknowledged_through
            ),
            ("me", 7, 1)
        );
    }
}
