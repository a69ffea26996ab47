//! JSON with attachments, in which the data of operations travel as they are.
//!
//! An attachment is the byte 0, which JSON never has, a length, and that many bytes. It may stand anywhere between the tokens of the
//! document, so a long response is written as its operations arrive.

use std::ffi::CStr;

use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use bytes::Bytes;

use crate::problem::HttpProblem;

pub(crate) const MEDIA_TYPE: &str = "application/vnd.raftlog.attachments";
/// Maximum number of attachments in a request.
const ATTACHMENTS_MAX: usize = 4_096;
const MARK: u8 = 0;

/// Where a response has the data of its operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum DataPlacement {
    InJson,
    Attached,
}

impl DataPlacement {
    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Self::InJson => "application/json",
            Self::Attached => MEDIA_TYPE,
        }
    }
}

pub(crate) fn write(body: &mut Vec<u8>, data: &[u8]) {
    let length = u32::try_from(data.len()).expect("a message of the replicator is shorter");
    body.push(MARK);
    body.extend(length.to_be_bytes());
    body.extend_from_slice(data);
}

/// The attachments of a request. Each can be taken once, so that a short request cannot become a large one.
#[derive(Debug, Default)]
pub(crate) struct RequestAttachments(Vec<Option<Bytes>>);

impl RequestAttachments {
    /// Splits a body into its JSON and its attachments. It has none unless its media type says so.
    pub(crate) fn split(headers: &HeaderMap, body: Bytes) -> Result<(Bytes, Self), HttpProblem> {
        if !has_media_type(headers) {
            return Ok((body, Self::default()));
        }
        let incomplete = || HttpProblem::invalid("the body ends within an attachment: correct its length");
        let mut document = Vec::new();
        let mut attachments = Vec::new();
        let mut rest = &body[..];
        while let Ok(text) = CStr::from_bytes_until_nul(rest) {
            if attachments.len() == ATTACHMENTS_MAX {
                return Err(HttpProblem::invalid(format!(
                    "the body has more than {ATTACHMENTS_MAX} attachments: send several requests"
                )));
            }
            document.extend_from_slice(text.to_bytes());
            let after_mark = rest.get(text.to_bytes_with_nul().len()..).unwrap_or_default();
            let (length, after_length) = after_mark.split_first_chunk().ok_or_else(incomplete)?;
            let length = u32::from_be_bytes(*length) as usize;
            let data;
            (data, rest) = after_length.split_at_checked(length).ok_or_else(incomplete)?;
            attachments.push(Some(body.slice_ref(data)));
        }
        document.extend_from_slice(rest);
        Ok((document.into(), Self(attachments)))
    }

    pub(crate) fn take(&mut self, position: usize) -> Option<Bytes> {
        self.0.get_mut(position)?.take()
    }
}

fn has_media_type(headers: &HeaderMap) -> bool {
    let given = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let name = given.and_then(|value| value.split(';').next());
    name.is_some_and(|name| name.trim().eq_ignore_ascii_case(MEDIA_TYPE))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(body: &[u8]) -> Result<(Bytes, RequestAttachments), HttpProblem> {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, MEDIA_TYPE.parse().unwrap())]);
        RequestAttachments::split(&headers, Bytes::copy_from_slice(body))
    }

    #[test]
    fn attachments_stand_anywhere_and_are_taken_once() {
        let mut body = b"[1".to_vec();
        write(&mut body, b"\0\xff");
        body.extend(b",2]");
        write(&mut body, b"");
        let (document, mut attachments) = split(&body).unwrap();
        assert_eq!(document, "[1,2]");
        assert_eq!(
            [0, 0, 1, 2].map(|position| attachments.take(position)),
            [
                Some(Bytes::from_static(b"\0\xff")),
                None,
                Some(Bytes::new()),
                None
            ]
        );
    }

    #[test]
    fn incomplete_and_surplus_attachments_are_refused() {
        let mut attachment = Vec::new();
        write(&mut attachment, b"ab");
        for length in 1..attachment.len() {
            assert!(split(&attachment[..length]).is_err(), "{length}");
        }
        assert!(split(&attachment.repeat(ATTACHMENTS_MAX)).is_ok());
        assert!(split(&attachment.repeat(ATTACHMENTS_MAX + 1)).is_err());
    }
}
