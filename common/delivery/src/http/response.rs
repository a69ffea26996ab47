//! The only code that interprets the status of a response.
//!
//! | status | outcome |
//! | --- | --- |
//! | 2xx | executed |
//! | 401, 403, 404 | retried: a gateway or a token is being renewed |
//! | 409 | retried: an earlier attempt is still running, as in the IETF draft for `Idempotency-Key` |
//! | 407 | retried: the proxy has rejected, not the endpoint |
//! | 413 with `Retry-After` | retried: RFC 9110 defines that as temporary |
//! | 421 | retried on a new connection, as after every failure |
//! | 408, 425, 429, 503 | retried |
//! | other 5xx | retried |
//! | 3xx | not retried: the URL is wrong |
//! | 412 | not retried; with `--execute-on leader` retried, as the endpoint has seen a later leader |
//! | other 4xx | not retried |
//! | any other | retried |
//!
//! No retry of a 4xx or 503 comes before its `Retry-After`. The caller may name further statuses that are retried like 503.

use std::time::{Duration, SystemTime};

use crate::endpoint::printable_line;
use crate::outcome::{DeliveryFailureKind, RETRY_AFTER_MAX};

/// The status and headers of a response that decide the outcome.
#[derive(Debug, Clone)]
pub(super) struct HttpResponseHead<'a> {
    pub(super) status: u16,
    pub(super) retry_after: Option<&'a str>,
    /// The target of a redirect, without secrets.
    pub(super) location: Option<String>,
}

/// The delivery outcome that a response implies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HttpResponseOutcome {
    Executed,
    /// The operation is not executed. There is a message for the user where the response does not say what to do.
    Failed(DeliveryFailureKind, Option<String>),
}

impl HttpResponseHead<'_> {
    /// The wait that `Retry-After` asks for.
    pub(super) fn requested_wait(&self, now: SystemTime) -> Option<Duration> {
        self.retry_after.and_then(|text| wait(text, now))
    }
}

/// Interprets a response. `leader_term` is the term that the request carried, if any.
pub(super) fn classify(
    head: HttpResponseHead<'_>,
    leader_term: Option<u64>,
    now: SystemTime,
) -> HttpResponseOutcome {
    let retry_after = head.requested_wait(now);
    let later = HttpResponseOutcome::Failed(
        DeliveryFailureKind::Transient(retry_after.unwrap_or_default()),
        None,
    );
    match head.status {
        200..=299 => HttpResponseOutcome::Executed,
        401 | 403 | 404 | 407 | 408 | 409 | 421 | 425 | 429 | 503 => later,
        413 if retry_after.is_some() => later,
        412 if leader_term.is_some() => HttpResponseOutcome::Failed(DeliveryFailureKind::Fenced, None),
        300..=399 => {
            let to = head.location.map_or_else(String::new, |location| {
                format!(" to {}", printable_line(location.as_bytes()))
            });
            let message = format!(
                "it redirects{to}, which is not followed: give --http-url the address that executes operations"
            );
            HttpResponseOutcome::Failed(DeliveryFailureKind::Permanent, Some(message))
        }
        400..=499 => HttpResponseOutcome::Failed(DeliveryFailureKind::Permanent, None),
        _ => HttpResponseOutcome::Failed(DeliveryFailureKind::Transient(Duration::ZERO), None),
    }
}

/// Whether a status concerns the endpoint, its gateway or the credentials, regardless of the operation.
pub(super) fn is_about_endpoint(status: u16) -> bool {
    matches!(status, 401 | 403 | 404 | 407 | 429 | 502..=504)
}

/// The wait that `Retry-After` asks for, in seconds or until a date; `None` for any other value.
fn wait(text: &str, now: SystemTime) -> Option<Duration> {
    let text = text.trim();
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        // A number that overflows is above the longest wait.
        return Some(text.parse().map_or(RETRY_AFTER_MAX, Duration::from_secs));
    }
    let date = httpdate::parse_http_date(text).ok()?;
    Some(date.duration_since(now).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sun, 06 Nov 1994 08:49:37 GMT.
    fn now() -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(784_111_777)
    }

    fn head(status: u16, retry_after: Option<&str>) -> HttpResponseHead<'_> {
        HttpResponseHead {
            status,
            retry_after,
            location: None,
        }
    }

    #[test]
    fn the_status_decides_the_outcome() {
        let later = HttpResponseOutcome::Failed(DeliveryFailureKind::Transient(Duration::ZERO), None);
        let never = HttpResponseOutcome::Failed(DeliveryFailureKind::Permanent, None);
        for (statuses, expected) in [
            (
                &[200, 201, 202, 204, 206, 299][..],
                &HttpResponseOutcome::Executed,
            ),
            (
                &[
                    401, 403, 404, 407, 408, 409, 421, 425, 429, 500, 501, 502, 503, 504, 599,
                ],
                &later,
            ),
            (&[400, 402, 405, 410, 412, 413, 415, 422, 451, 499], &never),
            (&[100, 101, 199, 600, 999], &later),
        ] {
            for &status in statuses {
                assert_eq!(&classify(head(status, None), None, now()), expected, "{status}");
            }
        }
    }

    #[test]
    fn a_status_about_the_endpoint_is_retried() {
        let statuses: Vec<u16> = (100..=999).filter(|status| is_about_endpoint(*status)).collect();
        assert_eq!(statuses, [401, 403, 404, 407, 429, 502, 503, 504]);
        for status in statuses {
            let found = classify(head(status, None), None, now());
            assert!(
                matches!(
                    found,
                    HttpResponseOutcome::Failed(DeliveryFailureKind::Transient(_), _)
                ),
                "{status}"
            );
        }
    }

    #[test]
    fn status_412_is_retried_only_with_a_leader_term() {
        for (leader_term, kind) in [
            (Some(3), DeliveryFailureKind::Fenced),
            (None, DeliveryFailureKind::Permanent),
        ] {
            let expected = HttpResponseOutcome::Failed(kind, None);
            assert_eq!(classify(head(412, None), leader_term, now()), expected);
        }
    }

    #[test]
    fn status_413_is_retried_only_with_a_valid_retry_after() {
        for (text, kind) in [
            ("0", DeliveryFailureKind::Transient(Duration::ZERO)),
            ("7", DeliveryFailureKind::Transient(Duration::from_secs(7))),
            ("soon", DeliveryFailureKind::Permanent),
        ] {
            assert_eq!(
                classify(head(413, Some(text)), None, now()),
                HttpResponseOutcome::Failed(kind, None)
            );
        }
    }

    #[test]
    fn a_redirect_names_the_flag_to_change() {
        for location in [None, Some("https://other/")] {
            for status in [300, 301, 302, 303, 304, 307, 308] {
                let head = HttpResponseHead {
                    location: location.map(str::to_owned),
                    ..head(status, Some("9"))
                };
                let HttpResponseOutcome::Failed(DeliveryFailureKind::Permanent, Some(message)) =
                    classify(head, None, now())
                else {
                    panic!("{status}");
                };
                assert!(
                    message.contains("--http-url") && message.contains(location.unwrap_or("redirects")),
                    "{message}"
                );
            }
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        for (text, expected) in [
            ("7", 7),
            (" 7 ", 7),
            ("0", 0),
            ("18446744073709551616", RETRY_AFTER_MAX.as_secs()),
            ("Sun, 06 Nov 1994 08:50:00 GMT", 23),
            ("Sunday, 06-Nov-94 08:50:00 GMT", 23),
            ("Sun, 06 Nov 1994 08:49:00 GMT", 0),
            ("", 0),
            ("-7", 0),
            ("7.5", 0),
            ("soon", 0),
        ] {
            for (status, heeded) in [(404, true), (409, true), (429, true), (503, true), (500, false)] {
                let retry_after = Duration::from_secs(if heeded { expected } else { 0 });
                let found = classify(head(status, Some(text)), None, now());
                assert_eq!(
                    found,
                    HttpResponseOutcome::Failed(DeliveryFailureKind::Transient(retry_after), None),
                    "{status} {text:?}"
                );
            }
        }
    }
}
