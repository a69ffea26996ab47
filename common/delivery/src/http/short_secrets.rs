//! Hides secrets that are too short to be recognized inside other words.

use std::collections::HashSet;

use raftlog_tls::secrets::HIDDEN;

fn is_separator(letter: char) -> bool {
    !letter.is_alphanumeric()
}

/// Hides each whole word of a response that is also a word of what was `sent`. A response may escape the punctuation between words.
pub(super) fn hide<'a>(response: &str, sent: impl Iterator<Item = &'a str>) -> String {
    let secrets: HashSet<&str> = sent.flat_map(|text| text.split(is_separator)).collect();
    let mut shown = String::with_capacity(response.len());
    for part in response.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        let is_secret = !word.is_empty() && secrets.contains(word);
        shown.push_str(if is_secret { HIDDEN } else { word });
        shown.push_str(part.strip_prefix(word).unwrap_or_default());
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SecretUrl;

    #[test]
    fn only_whole_words_are_hidden() {
        let url: SecretUrl = "http://ann:p%2Fw@h/?key=k1&k2".parse().unwrap();
        let sent = url.credentials_and_query();
        for (response, shown) in [
            ("no key k1, k2", "no key [hidden], [hidden]"),
            ("ann:p&#47;w!", "[hidden]:[hidden]&#47;[hidden]!"),
            ("cannot pay  €5", "cannot pay  €5"),
            ("", ""),
        ] {
            assert_eq!(hide(response, sent.iter().map(String::as_str)), shown);
        }
    }
}
