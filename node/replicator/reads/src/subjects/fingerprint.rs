//! The part of a resume token that names the filter of its watch, so that no wider filter continues after operations that it has never had.
//!
//! A token has room for 84 bits. Three hold the number of patterns, and the others a hash of each, by which a narrower filter is recognized
//! too. A filter with more patterns, or with tags, has the number 0 and one hash of them all.

use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

use raftlog_model::attributes::{OperationFilter, SubjectPattern, TagFilter};

/// The digits of the text. A token may be part of a URL.
const ALPHABET: &[u8; 64] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_";
const DIGIT_BITS: usize = 6;
const COUNT_BITS: usize = 3;
const HASH_BITS: usize = OperationFilterFingerprint::BYTES * DIGIT_BITS - COUNT_BITS;
/// The hashes of more patterns would be too short.
const PATTERNS_MAX: usize = 4;

/// The fingerprint of a filter, as its text. Applications store it, so it must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OperationFilterFingerprint([u8; Self::BYTES]);

impl OperationFilterFingerprint {
    /// The length of the text.
    pub const BYTES: usize = 14;

    /// The same for all ways of writing the filter.
    pub fn of(filter: &OperationFilter) -> Self {
        Self::of_parts(filter.patterns(), filter.tags())
    }

    fn of_parts(patterns: &[SubjectPattern], tags: Option<&TagFilter>) -> Self {
        let (count, hashes) = if patterns.len() <= PATTERNS_MAX && tags.is_none() {
            let bits = HASH_BITS / patterns.len();
            let hashes = patterns.iter().map(|it| hash(&it.text, it.is_prefix, bits));
            (patterns.len(), hashes.fold(0, |all, hash| all << bits | hash))
        } else {
            // No subject or tag has these control characters.
            let marked = |it: &SubjectPattern| [&[u8::from(it.is_prefix)], &*it.text].concat();
            let mut all: Vec<u8> = patterns.iter().flat_map(marked).collect();
            for alternative in tags.into_iter().flat_map(TagFilter::alternatives) {
                all.push(2);
                all.extend_from_slice(alternative.as_bytes());
            }
            (0, low_bits(xxh3_128(&all), HASH_BITS))
        };
        let number = hashes << COUNT_BITS | count as u128;
        let digit = |at| ALPHABET[small(number >> (at * DIGIT_BITS), DIGIT_BITS)];
        Self(std::array::from_fn(digit))
    }

    /// Parses the text of a client, which may be anything.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let parsed = Self(text.as_bytes().try_into().ok()?);
        (small(parsed.number()?, COUNT_BITS) <= PATTERNS_MAX).then_some(parsed)
    }

    /// The text, which is ASCII.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether the filter of this fingerprint is known to match every operation that `other` matches.
    pub(crate) fn covers(self, other: &OperationFilter) -> bool {
        let number = self.number().expect("a fingerprint has only digits");
        let count = small(number, COUNT_BITS);
        let Some(bits) = HASH_BITS.checked_div(count) else {
            return self == Self::of(other) || self == Self::of_parts(other.patterns(), None);
        };
        let has = |text: &[u8], is_prefix| {
            let wanted = hash(text, is_prefix, bits);
            (0..count).any(|at| low_bits(number >> (COUNT_BITS + at * bits), bits) == wanted)
        };
        other.patterns().iter().all(|pattern| {
            let mut prefixes = (1..=pattern.text.len()).map(|length| &pattern.text[..length]);
            has(&pattern.text, pattern.is_prefix) || prefixes.any(|prefix| has(prefix, true))
        })
    }

    fn number(self) -> Option<u128> {
        self.0.iter().rev().try_fold(0, |number, digit| {
            let value = ALPHABET.iter().position(|known| known == digit)?;
            Some(number << DIGIT_BITS | value as u128)
        })
    }
}

fn hash(text: &[u8], is_prefix: bool, bits: usize) -> u128 {
    low_bits(xxh3_128_with_seed(text, is_prefix.into()), bits)
}

fn low_bits(number: u128, bits: usize) -> u128 {
    number & ((1 << bits) - 1)
}

fn small(number: u128, bits: usize) -> usize {
    usize::try_from(low_bits(number, bits)).expect("these are few bits")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A word that ends with `*` is a prefix, and one that begins with `#` is an alternative of tags.
    fn filter(text: &str) -> OperationFilter {
        let tags: Vec<String> = text
            .split(' ')
            .filter_map(|it| it.strip_prefix('#'))
            .map(Into::into)
            .collect();
        let words = || text.split(' ').filter(|it| !it.starts_with('#'));
        let subjects: Vec<String> = words().filter(|it| !it.ends_with('*')).map(Into::into).collect();
        let prefixes: Vec<String> = words()
            .filter_map(|it| it.strip_suffix('*'))
            .map(Into::into)
            .collect();
        OperationFilter::of_request(&subjects, &prefixes, &tags)
            .unwrap()
            .unwrap()
    }

    #[test]
    fn only_the_same_or_a_narrower_filter_is_covered() {
        for (earlier, later, is_covered) in [
            ("a/*", "a/*", true),
            ("a/*", "a/ a/1 a/2/* a/3 a/4 a/5", true),
            ("a/* b c d/*", "d/1 b", true),
            ("a b c d e/*", "e/* e/1 d c b a a", true),
            ("#a,b #c", "#c #b,a", true),
            ("a/*", "a/1 #t", true),
            ("a b c d e", "a b c d e #t", true),
            ("a/*", "#t", false),
            ("a/* #t", "a/*", false),
            ("#a,b", "#a #b", false),
            ("a/*", "a/* b/*", false),
            ("a/*", "a*", false),
            ("a/*", "b/*", false),
            ("a", "a*", false),
            ("a", "ab", false),
            ("a/* b c d/*", "a/* b c d/* $erase", false),
            ("a b c d e", "a b c d e*", false),
            ("a b c d e", "a b c d e f", false),
        ] {
            let written = OperationFilterFingerprint::of(&filter(earlier));
            let read =
                OperationFilterFingerprint::parse(str::from_utf8(written.as_bytes()).unwrap()).unwrap();
            assert_eq!(read.covers(&filter(later)), is_covered, "{earlier}, then {later}");
        }
    }

    #[test]
    fn texts_never_change() {
        let text =
            |words| String::from_utf8(OperationFilterFingerprint::of(&filter(words)).0.into()).unwrap();
        assert_eq!(
            ["a/* b", "a b c d e/*"].map(text),
            ["W72NC8e2Il3gJj", "0TvHqAkFUlnJyC"]
        );
    }
}
