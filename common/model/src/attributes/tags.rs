//! The tags of an operation, such as `student:7`, and the filters that select operations by them.
//!
//! A set of tags has one text everywhere: the tags in byte order, joined by commas.

use std::fmt;

use thiserror::Error;

use super::envelope::has_control;

/// Maximum number of tags of an operation, and of an alternative of a filter.
pub const TAGS_MAX: usize = 32;
/// The longest tag, in bytes.
pub const TAG_BYTES_MAX: usize = 128;
/// Maximum number of alternatives in a filter, and in all conditions of a submission.
pub const TAG_ALTERNATIVES_MAX: usize = 64;
/// The header in which a gRPC client sends tags, and under which they are stored. A server without tags rejects this name, whereas it would
/// drop an unknown field.
pub const TAGS_HEADER: &str = "$tags";
/// The longest text of a set.
pub(super) const TAGS_BYTES_MAX: usize = TAGS_MAX * (TAG_BYTES_MAX + SEPARATOR.len()) - SEPARATOR.len();

const SEPARATOR: &str = ",";
const SEPARATOR_BYTE: u8 = b',';

/// Why tags are rejected. The texts leave out what the client sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum InvalidTags {
    /// A tag is empty or too long, or has a character that no tag has.
    #[error("a tag has 1 to {TAG_BYTES_MAX} bytes, without commas and control characters")]
    Tag,
    /// A set has too many tags.
    #[error(
        "there are too many tags: give at most {TAGS_MAX} for an operation, or for an alternative of a filter"
    )]
    TooMany,
    /// An alternative has no tag, so it would match every operation.
    #[error("an alternative of tags is empty: give at least one tag in each")]
    EmptyAlternative,
    /// A filter has too many alternatives.
    #[error("there are too many alternatives of tags: give at most {TAG_ALTERNATIVES_MAX}")]
    TooManyAlternatives,
}

/// A view of a valid set of tags, which may be empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tags<'a>(&'a [u8]);

impl<'a> Tags<'a> {
    /// Takes the result of [`Tags::as_bytes`].
    pub fn from_stored(text: &'a [u8]) -> Self {
        Self(text)
    }

    /// Whether this is the text of a set that is not empty.
    pub(super) fn is_valid(text: &[u8]) -> bool {
        let tags = || Tags(text).keys();
        str::from_utf8(text).is_ok_and(|text| !text.is_empty() && !has_control(text))
            && tags().count() <= TAGS_MAX
            && tags().all(|tag| (1..=TAG_BYTES_MAX).contains(&tag.len()))
            && tags().is_sorted_by(|one, next| one < next)
    }

    /// The tags in byte order.
    pub fn iter(self) -> impl Iterator<Item = &'a str> + Clone {
        self.as_str().split_terminator(SEPARATOR)
    }

    /// Like [`Tags::iter`], without a second check of the text.
    pub fn keys(self) -> impl Iterator<Item = &'a [u8]> + Clone {
        let text = Some(self.0).filter(|text| !text.is_empty());
        text.into_iter()
            .flat_map(|text| text.split(|byte| *byte == SEPARATOR_BYTE))
    }

    /// The tags in byte order, as messages have them.
    pub fn to_vec(self) -> Vec<String> {
        self.iter().map(str::to_owned).collect()
    }

    /// Whether there is no tag.
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Whether this has every tag of `wanted`.
    pub fn includes(self, wanted: Tags<'_>) -> bool {
        let mut own = self.keys();
        wanted.keys().all(|tag| own.find(|own| *own >= tag) == Some(tag))
    }

    /// The text of the set.
    pub fn as_str(self) -> &'a str {
        str::from_utf8(self.0).expect("tags were checked")
    }

    /// Like [`Tags::as_str`], without a second check.
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }
}

/// A valid set of tags, which may be empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TagSet(String);

impl TagSet {
    /// Checks tags. Their order and repetitions do not matter.
    pub fn new<'a, T: AsRef<str> + ?Sized + 'a>(
        tags: impl IntoIterator<Item = &'a T>,
    ) -> Result<Self, InvalidTags> {
        let mut tags: Vec<&str> = tags.into_iter().take(TAGS_MAX + 1).map(T::as_ref).collect();
        if tags.len() > TAGS_MAX {
            return Err(InvalidTags::TooMany);
        }
        let is_valid = |tag: &&str| {
            (1..=TAG_BYTES_MAX).contains(&tag.len()) && !tag.contains(SEPARATOR) && !has_control(tag)
        };
        if !tags.iter().all(is_valid) {
            return Err(InvalidTags::Tag);
        }
        tags.sort_unstable();
        tags.dedup();
        Ok(Self(tags.join(SEPARATOR)))
    }

    /// Checks at least one tag, in a text such as `b,a`.
    pub fn parse(text: &str) -> Result<Self, InvalidTags> {
        Self::new(text.split(SEPARATOR))
    }

    /// Its tags.
    pub fn tags(&self) -> Tags<'_> {
        Tags(self.0.as_bytes())
    }

    /// The text of the set.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Selects the operations that have all tags of any of its **alternatives**. There is at least one, and none is empty. They ascend, so that
/// the order in which they were given does not matter.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TagFilter(Vec<TagSet>);

impl TagFilter {
    /// Checks alternatives that are texts such as `a,b`. `None` if there are none.
    pub fn parse(alternatives: &[impl AsRef<str>]) -> Result<Option<Self>, InvalidTags> {
        Self::of(alternatives.iter().map(|text| match text.as_ref() {
            "" => Ok(TagSet::default()),
            text => TagSet::parse(text),
        }))
    }

    /// Checks alternatives that are lists, as JSON has them. `None` if there are none.
    pub fn of_lists<T: AsRef<str>>(alternatives: &[impl AsRef<[T]>]) -> Result<Option<Self>, InvalidTags> {
        Self::of(alternatives.iter().map(|tags| TagSet::new(tags.as_ref())))
    }

    fn of(
        alternatives: impl ExactSizeIterator<Item = Result<TagSet, InvalidTags>>,
    ) -> Result<Option<Self>, InvalidTags> {
        if alternatives.len() > TAG_ALTERNATIVES_MAX {
            return Err(InvalidTags::TooManyAlternatives);
        }
        let mut alternatives = alternatives.collect::<Result<Vec<_>, _>>()?;
        if alternatives.iter().any(|set| set.tags().is_empty()) {
            return Err(InvalidTags::EmptyAlternative);
        }
        alternatives.sort_unstable();
        alternatives.dedup();
        Ok((!alternatives.is_empty()).then_some(Self(alternatives)))
    }

    /// The tags of each alternative.
    pub fn alternatives(&self) -> impl ExactSizeIterator<Item = Tags<'_>> + Clone {
        self.0.iter().map(TagSet::tags)
    }

    /// Whether it selects an operation with these tags.
    pub fn matches(&self, tags: Tags<'_>) -> bool {
        !tags.is_empty() && self.alternatives().any(|wanted| tags.includes(wanted))
    }

    /// The argument for [`TagFilter::parse`].
    pub fn to_texts(&self) -> Vec<String> {
        self.0.iter().map(|set| set.0.clone()).collect()
    }

    /// The argument for [`TagFilter::of_lists`].
    pub fn to_lists(&self) -> Vec<Vec<String>> {
        self.alternatives().map(Tags::to_vec).collect()
    }
}

/// Such as `a,b or c`.
impl fmt::Display for TagFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_texts().join(" or "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_repetitions_do_not_matter() {
        let set = TagSet::new(["b", "ä", "a b", "a", "b"]).unwrap();
        assert_eq!(set.tags().to_vec(), ["a", "a b", "b", "ä"]);
        assert!(Tags::is_valid(set.as_str().as_bytes()));
        assert_eq!(
            TagFilter::parse(&["c", "b,a", "a,b"]),
            TagFilter::of_lists(&[vec!["a", "b"], vec!["c"]])
        );
    }

    #[test]
    fn each_limit_is_kept_exactly() {
        let longest: Vec<String> = (0..65).map(|number| format!("{number:0128}")).collect();
        assert_eq!(
            TagSet::new(&longest[..32]).unwrap().as_str().len(),
            TAGS_BYTES_MAX
        );
        assert_eq!(TagSet::new(&longest[..33]), Err(InvalidTags::TooMany));
        for tag in ["", "a,b", "a\n", "a\u{85}", &"a".repeat(129)] {
            assert_eq!(TagSet::new([tag]), Err(InvalidTags::Tag), "{tag:?}");
        }
        assert!(TagFilter::parse(&longest[..64]).is_ok());
        assert_eq!(TagFilter::parse(&longest), Err(InvalidTags::TooManyAlternatives));
        assert_eq!(TagFilter::parse(&["a", ""]), Err(InvalidTags::EmptyAlternative));
        assert_eq!(TagFilter::parse(&["a,"]), Err(InvalidTags::Tag));
        assert_eq!(TagFilter::parse(&[""; 0]), Ok(None));
    }

    #[test]
    fn filter_needs_all_tags_of_one_alternative() {
        let filter = TagFilter::parse(&["a,c", "d"]).unwrap().unwrap();
        for (tags, matches) in [
            ("a,b,c", true),
            ("b,d", true),
            ("a,b", false),
            ("a,cc", false),
            ("c,e", false),
        ] {
            assert_eq!(
                filter.matches(TagSet::parse(tags).unwrap().tags()),
                matches,
                "{tags}"
            );
        }
        assert!(!filter.matches(Tags::default()));
    }
}
