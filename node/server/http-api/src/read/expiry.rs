//! The values that tell a client about expired operations, and that it passes back to continue a read.

use axum::response::Response;

use crate::model::endpoints::{EXPIRED_THROUGH_HEADER, EXPIRY_CHECKSUM_HEADER};

/// The fields `expired_through` and `expiry_checksum` of a call. Both are 0 if it passes over nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HttpReportedExpiry {
    pub(super) through: u64,
    pub(super) checksum: u64,
}

impl HttpReportedExpiry {
    pub(super) fn add_to(self, mut response: Response) -> Response {
        if self.through > 0 {
            let headers = response.headers_mut();
            headers.insert(EXPIRED_THROUGH_HEADER, self.through.into());
            headers.insert(EXPIRY_CHECKSUM_HEADER, self.checksum.into());
        }
        response
    }
}
