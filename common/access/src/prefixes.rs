//! The subjects for which rules with `prefixes` give a permission.

use raftlog_expiry::EXPIRE_SUBJECT;
use raftlog_proto::SUBJECT_BYTES_MAX;

/// The subjects that only servers write, and that a rule with prefixes can cover.
const GRANTABLE_RESERVED_SUBJECTS: [&str; 3] = ["$erase", "$invalid-output", "$tick"];

/// The prefixes that select the same subjects as this one, except `$expire`, whose data name the prefixes of all clients.
pub(crate) fn without_expiry(prefix: &str) -> Vec<String> {
    if !EXPIRE_SUBJECT.starts_with(prefix) {
        return vec![prefix.to_owned()];
    }
    let covered = GRANTABLE_RESERVED_SUBJECTS
        .into_iter()
        .filter(|subject| subject.starts_with(prefix));
    covered.map(str::to_owned).collect()
}

/// A set of subjects. The prefixes ascend, and none begins with another, so at most one matches a text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SubjectPrefixSet(Vec<String>);

impl FromIterator<String> for SubjectPrefixSet {
    fn from_iter<I: IntoIterator<Item = String>>(given: I) -> Self {
        let mut prefixes = Vec::from_iter(given);
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier.as_str()));
        Self(prefixes)
    }
}

impl SubjectPrefixSet {
    /// Whether the set has this subject, and so every subject with this prefix.
    pub(crate) fn cover(&self, text: &str) -> bool {
        let after = self.0.partition_point(|prefix| prefix.as_str() <= text);
        let candidate = self.0[..after].last();
        candidate.is_some_and(|prefix| text.starts_with(prefix))
    }

    /// Whether the set has some subjects with this prefix.
    pub(crate) fn extend_beyond(&self, text: &str) -> bool {
        let from = self.0.partition_point(|prefix| prefix.as_str() < text);
        self.0.get(from).is_some_and(|prefix| prefix.starts_with(text))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &String> {
        self.0.iter()
    }

    pub(crate) fn into_vec(self) -> Vec<String> {
        self.0
    }
}

/// The prefix that a rejection proposes for a client's text: up to its first `/` that does not lead to prefixes which the client has, because
/// that part is usually shared with other clients.
pub(crate) fn proposed(text: &str, is_shared: impl Fn(&str) -> bool) -> &str {
    let text = &text[..text.floor_char_boundary(SUBJECT_BYTES_MAX)];
    let mut beginnings = text.match_indices('/').map(|(at, _)| &text[..=at]);
    beginnings.find(|beginning| !is_shared(beginning)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_covers_exactly_what_one_of_its_prefixes_begins() {
        let texts = ["", "a", "a/", "a/b", "a/b/", "a/c", "a0", "ab", "b", "é", "é/"];
        for chosen in 0..1_u32 << (texts.len() - 1) {
            let given = (0..).zip(&texts[1..]).filter(|(bit, _)| chosen >> bit & 1 == 1);
            let given: Vec<&str> = given.map(|(_, text)| *text).collect();
            let set: SubjectPrefixSet = given.iter().rev().map(ToString::to_string).collect();
            for text in texts {
                let expected = given.iter().any(|prefix| text.starts_with(prefix));
                assert_eq!(set.cover(text), expected, "{given:?} {text}");
            }
        }
    }

    #[test]
    fn a_proposal_leaves_out_the_prefixes_of_other_tenants() {
        let own = SubjectPrefixSet::from_iter(["tenants/acme/".to_owned()]);
        let long = format!("x{}", "é".repeat(200));
        for (text, expected) in [
            ("globex/orders/1", "globex/"),
            ("tenants/globex/1", "tenants/globex/"),
            ("tenants/", "tenants/"),
            ("plain", "plain"),
            (&long, &long[..255]),
        ] {
            assert_eq!(proposed(text, |it| own.extend_beyond(it)), expected);
        }
    }
}
