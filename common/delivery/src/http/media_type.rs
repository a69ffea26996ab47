//! Decides whether a submitter's `content-type` may become that of a request.

/// If a content type began like this, a receiver would take the event's attributes from the submitter's data.
const CLOUD_EVENTS_PREFIX: &str = "application/cloudevents";

/// Returns the text if it is exactly one media type of RFC 9110 in ASCII, and not that of a structured CloudEvent. Receivers differ in how
/// they read anything else, such as a list.
pub(super) fn of_submitter(text: &str) -> Option<&str> {
    let text = text.trim_matches(' ');
    let start = text.get(..CLOUD_EVENTS_PREFIX.len());
    if start.is_some_and(|start| start.eq_ignore_ascii_case(CLOUD_EVENTS_PREFIX)) {
        return None;
    }
    let mut rest = after_token(after_token(text)?.strip_prefix('/')?)?;
    while !rest.is_empty() {
        rest = rest.trim_start_matches(' ').strip_prefix(';')?;
        rest = rest.trim_start_matches(' ');
        if let Some(after_name) = after_token(rest) {
            let value = after_name.strip_prefix('=')?;
            rest = after_token(value).or_else(|| after_quoted(value))?;
        }
    }
    Some(text)
}

fn after_token(text: &str) -> Option<&str> {
    let rest =
        text.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(it));
    (rest.len() < text.len()).then_some(rest)
}

fn after_quoted(text: &str) -> Option<&str> {
    let mut chars = text.strip_prefix('"')?.chars();
    loop {
        let quoted = match chars.next()? {
            '"' => return Some(chars.as_str()),
            '\\' => chars.next()?,
            other => other,
        };
        if !(' '..='~').contains(&quoted) {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_valid_type_that_is_no_cloud_event_is_used() {
        for text in [
            "application/json",
            "Application/vnd.shop.v1+json",
            "text/plain; charset=utf-8",
            r#"multipart/mixed ;boundary="a \"b\", c";x=y;"#,
        ] {
            assert_eq!(of_submitter(text), Some(text));
        }
        assert_eq!(of_submitter(" a/b "), Some("a/b"));
        for text in [
            "",
            "json",
            "/json",
            "text/",
            "a/b/c",
            "a /b",
            "a/b c",
            "a/b; c",
            "a/b; c=",
            "a/b; =c",
            "a/b; c=\"d",
            "a/b; c=\"d\\",
            "a/b; c=\"é\"",
            "tëxt/plain",
            "application/cloudeventé",
            "text/plain, application/cloudevents+json",
            "application/cloudevents+json",
            "application/cloudevents-batch+json; charset=utf-8",
            " APPLICATION/CloudEvents+json",
        ] {
            assert_eq!(of_submitter(text), None, "{text}");
        }
    }
}
