//! For a fuzz target outside of this crate: gives any bytes to the parsers of requests.

use axum::http::{HeaderName, HeaderValue, Request, Uri};
use bytes::Bytes;

use crate::settings::HttpApiConfig;
use crate::{consumers, read, submit};

/// Parses a request: a line with its target, lines of `name:value`, an empty line, and a body. Returns how many parsers have accepted it.
pub fn request(data: &[u8]) -> usize {
    let mut parts = data.splitn(2, |byte| *byte == b'\n');
    let mut request = Request::new(());
    *request.uri_mut() = Uri::try_from(parts.next().unwrap_or_default()).unwrap_or_default();
    let mut rest = parts.next().unwrap_or_default();
    // The port accepts no more headers.
    for _ in 0..100 {
        let mut parts = rest.splitn(2, |byte| *byte == b'\n');
        let line = parts.next().unwrap_or_default();
        rest = parts.next().unwrap_or_default();
        if line.is_empty() {
            break;
        }
        let mut parts = line.splitn(2, |byte| *byte == b':');
        let name = HeaderName::from_bytes(parts.next().unwrap_or_default());
        if let (Ok(name), Ok(value)) = (name, HeaderValue::from_bytes(parts.next().unwrap_or_default())) {
            request.headers_mut().append(name, value);
        }
    }
    let settings = HttpApiConfig::default();
    let pages = [
        settings.check_host(&request).is_ok(),
        settings.check_origin(request.headers()).is_ok(),
    ];
    let (head, ()) = request.into_parts();
    let submissions = submit::fuzz(&head, Bytes::copy_from_slice(rest));
    let accepted = pages
        .into_iter()
        .chain(submissions)
        .chain([read::fuzz(&head, Bytes::copy_from_slice(rest))]);
    let accepted = accepted.chain([consumers::fuzz(&head, &Bytes::copy_from_slice(rest))]);
    accepted.filter(|is_accepted| *is_accepted).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_request_reaches_every_parser_and_its_parts_break_none() {
        let valid = b"/?subject=a\nhost:a\nidempotency-key:\"k\"\n\n{\"operations\":[{\"data\":\"a\"}]}";
        assert_eq!(request(valid), 7);
        for length in 0..valid.len() {
            assert!(request(&valid[..length]) < 7);
        }
        let declaration = b"/v1/consumers/a?update=true\n\n{\"start\":\"new\"}";
        assert_eq!(
            request(declaration),
            request(&declaration[..declaration.len() - 1]) + 1
        );
    }
}
