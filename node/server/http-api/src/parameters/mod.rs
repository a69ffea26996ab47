//! The parameters of a request. Whatever is not understood is rejected, because a typo could append without a condition.

pub(crate) mod typed;

use std::borrow::Cow;

use axum::http::Uri;
use percent_encoding::percent_decode;

use crate::problem::{HttpProblem, quoted};

/// The decoded parameters, in their order.
pub(crate) struct UrlQueryParameters<'a>(Vec<(&'static str, Cow<'a, str>)>);

impl<'a> UrlQueryParameters<'a> {
    /// Rejects other names than the `known`.
    pub(crate) fn of(
        uri: &'a Uri,
        known: &(impl Iterator<Item = &'static str> + Clone),
    ) -> Result<Self, HttpProblem> {
        let pairs = uri.query().unwrap_or_default().split('&');
        let pairs = pairs.filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let decoded = form_decoded(name);
            let Some(name) = known.clone().find(|known| decoded.as_deref() == Some(*known)) else {
                let known: Vec<_> = known.clone().collect();
                let known = if known.is_empty() {
                    "none".to_owned()
                } else {
                    known.join(", ")
                };
                return Err(HttpProblem::invalid(format!(
                    "the parameter '{}' is unknown; this request takes {known}",
                    quoted(name)
                )));
            };
            let value =
                form_decoded(value).ok_or_else(|| invalid_parameter(name, "UTF-8 in percent-encoding"))?;
            Ok((name, value))
        });
        pairs.collect::<Result<_, _>>().map(Self)
    }

    /// The values of a parameter that may be repeated.
    fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        let named = self.0.iter().filter(move |(given, _)| *given == name);
        named.map(|(_, value)| &**value)
    }

    pub(crate) fn text(&self, name: &str) -> Result<Option<&str>, HttpProblem> {
        let mut named = self.0.iter().filter(|(given, _)| *given == name);
        match (named.next(), named.next()) {
            (first, None) => Ok(first.map(|(_, value)| &**value)),
            _ => Err(invalid_parameter(name, "given once")),
        }
    }
}

pub(crate) fn invalid_parameter(name: &str, expected: &str) -> HttpProblem {
    HttpProblem::invalid(format!("the parameter {name} has to be {expected}"))
}

/// A number that has only decimal digits.
pub(crate) fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

/// As [`percent_decoded`], and `+` is a space.
fn form_decoded(text: &str) -> Option<Cow<'_, str>> {
    if text.contains('+') {
        let spaced = text.replace('+', " ");
        percent_decoded(spaced.as_bytes()).map(|text| text.into_owned().into())
    } else {
        percent_decoded(text.as_bytes())
    }
}

/// `None` if a `%` lacks its two digits, or the result is not UTF-8.
pub(crate) fn percent_decoded(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let is_hex = |digits: &[u8]| digits.iter().all(u8::is_ascii_hexdigit);
    let mut escapes = bytes.split(|byte| *byte == b'%').skip(1);
    let is_valid = escapes.all(|escape| escape.get(..2).is_some_and(is_hex));
    percent_decode(bytes).decode_utf8().ok().filter(|_| is_valid)
}

#[cfg(test)]
mod tests {
    use super::typed::{ApiParameter, IntegerApiParameter};
    use super::*;
    use crate::model::parameters::TIMEOUT;

    const NUMBER: ApiParameter<IntegerApiParameter> =
        ApiParameter::query("a", IntegerApiParameter::at_least(1), "");

    fn parse<T>(query: &str, get: fn(&UrlQueryParameters<'_>) -> Result<T, HttpProblem>) -> Option<T> {
        let uri = format!("/?{query}").parse().unwrap();
        get(&UrlQueryParameters::of(&uri, &["a", "timeout"].into_iter()).ok()?).ok()
    }

    #[test]
    fn text_is_decoded_exactly_or_refused() {
        for (query, expected) in [
            ("a=x/1+%2B%C3%A9=", Some("x/1 +é=")),
            ("&%61=%25&", Some("%")),
            ("a", Some("")),
            ("a=100%", None),
            ("a=%zz", None),
            ("a=%FF", None),
            ("a=1&a=1", None),
            ("a=1&A=1", None),
        ] {
            let text = parse(query, |it| Ok(it.text("a")?.map(str::to_owned)));
            assert_eq!(text.flatten().as_deref(), expected, "{query}");
        }
    }

    #[test]
    fn numbers_and_timeouts_have_one_form() {
        assert_eq!(parse("a=7", |it| NUMBER.get(it)), Some(Some(7)));
        for value in ["", "0", "-1", "%2B1", "1.0", "18446744073709551616"] {
            assert_eq!(parse(&format!("a={value}"), |it| NUMBER.get(it)), None, "{value}");
        }
        let millis = |value| parse(&format!("timeout={value}"), |it| Ok(TIMEOUT.get(it)?.as_millis()));
        assert_eq!(
            ["1ms", "250ms", "3s", "2m"].map(millis),
            [100, 250, 3_000, 120_000].map(Some)
        );
        assert_eq!(["", "5", "0s", "ms", "1h", "1000000s"].map(millis), [None; 6]);
    }
}
