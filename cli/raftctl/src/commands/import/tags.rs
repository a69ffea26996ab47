//! The tags of imported operations: their own, and those of `--tag-from`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use raftlog_client::{Client, Error};
use raftlog_model::{
    attributes::{EncodedSubjectAndHeaders, TagSet},
    feature::FeatureLevel,
};

use super::{formats::ImportRefusal, retention};
use crate::{
    operation::{json_fields::quoted, json_line::JsonLineOperation},
    terminal::text,
};

/// Parses the value of `--tag-from`.
pub(super) fn header_name(text: &str) -> anyhow::Result<String> {
    EncodedSubjectAndHeaders::new("", [(text, "")])?;
    Ok(text.to_owned())
}

/// Adds `HEADER:VALUE` for each of the `names` that the headers have.
pub(super) fn with_headers(
    own: &TagSet,
    headers: &BTreeMap<String, String>,
    names: &[String],
) -> anyhow::Result<TagSet> {
    let mut tags: BTreeSet<String> = own.tags().iter().map(str::to_owned).collect();
    for (name, value) in names.iter().filter_map(|name| headers.get_key_value(name)) {
        let tag = format!("{name}:{value}");
        TagSet::new([&tag]).map_err(|invalid| {
            ImportRefusal(format!(
                "{} cannot be a tag, because {invalid}: change the header {} in the input, or omit --tag-from {name}",
                text::quote(tag.as_bytes()),
                quoted(name)
            ))
        })?;
        tags.insert(tag);
    }
    TagSet::new(&tags).context("`tags` with those of --tag-from")
}

/// What the whole input shows about tags.
pub(super) struct ImportTagSurvey {
    pub(super) has_tags: bool,
    /// The names of `--tag-from` that no event has.
    unused_names: BTreeSet<String>,
}

impl ImportTagSurvey {
    pub(super) fn new(names: &[String]) -> Self {
        Self {
            has_tags: !names.is_empty(),
            unused_names: names.iter().cloned().collect(),
        }
    }

    pub(super) fn add(&mut self, printed: &JsonLineOperation) {
        self.has_tags |= !printed.tags.tags().is_empty();
        self.unused_names
            .retain(|name| !printed.headers.contains_key(name));
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let warning =
            |name| format!("warning: no event has the header `{name}`, so --tag-from {name} tags none");
        self.unused_names.iter().map(warning)
    }
}

/// Fails if the cluster takes no tags. It would say so itself only at the first tag, after the operations before that.
pub(super) async fn check_support(client: &Client) -> Result<(), Error> {
    let mut requests = retention::request_statuses(client);
    let mut level = None;
    while let Some(response) = requests.join_next().await {
        if let Ok(Ok(status)) = response {
            if status.feature_level >= FeatureLevel::TAGS.get().into() {
                return Ok(());
            }
            level = level.max(Some(status.feature_level));
        }
    }
    level.map_or(Ok(()), |level| {
        let reason = raftlog_proto::reason::FEATURE_UNAVAILABLE.to_owned();
        let message = format!(
            "the input has tags, which the cluster does not take at feature level {level} [{reason}]: upgrade all members, and run \
             `raftctl feature-level raise`"
        );
        Err(Error::Refused { reason, message })
    })
}

#[cfg(test)]
mod tests {
    use super::super::{ImportArgs, reader::tests::operations, survey};

    fn tag_from(names: &[&str]) -> ImportArgs {
        ImportArgs {
            tag_from: names.iter().map(|&name| name.to_owned()).collect(),
            ..ImportArgs::default()
        }
    }

    #[test]
    fn tags_are_kept_and_do_not_make_another_operation() {
        let first = |line, names| operations(line, &tag_from(names)).unwrap().remove(0);
        let plain = first(r#"{"data":"a","headers":{"type":"T"}}"#, &[]);
        let line = r#"{"data":"a","headers":{"type":"T"},"tags":["z","type:T"]}"#;
        let tagged = first(line, &["type", "absent"]);
        assert_eq!(tagged.to_new(), plain.to_new().tags(["type:T", "z"]));
        assert_eq!((tagged.id, tagged.fingerprint), (plain.id, plain.fingerprint));

        let survey = survey::read(line.as_bytes(), &tag_from(&["type", "absent"])).unwrap();
        let warnings: Vec<String> = survey.tags.warnings().collect();
        assert!(
            matches!(&warnings[..], [only] if only.contains("`absent`")),
            "{warnings:?}"
        );
    }

    #[test]
    fn cloud_event_keeps_the_tags_of_its_extension() {
        let first = |more: &str| {
            let line = format!(r#"{{"specversion":"1.0","id":"1","source":"s","type":"t","data":1{more}}}"#);
            operations(&line, &ImportArgs::default()).unwrap()[0].to_new()
        };
        assert_eq!(first(r#","raftlogtags":"b,a""#), first("").tags(["a", "b"]));
    }

    #[test]
    fn what_cannot_be_a_tag_is_refused_with_its_line() {
        let full: Vec<String> = (0..32).map(|number| number.to_string()).collect();
        for (fields, part) in [
            (r#""headers":{"h":"a,b"}"#.to_owned(), "'h:a,b' cannot be a tag"),
            (
                format!(r#""headers":{{"h":"{}"}}"#, "v".repeat(127)),
                "omit --tag-from h",
            ),
            (
                format!(r#""headers":{{"h":"v"}},"tags":{full:?}"#),
                "too many tags",
            ),
            (r#""tags":[""]"#.to_owned(), "`tags`: a tag has"),
            (r#""tags":"a""#.to_owned(), "an array of strings"),
            (r#""headers":{"$tags":"a"}"#.to_owned(), "`headers.$tags`"),
        ] {
            let input = format!("{{\"data\":\"a\"}}\n{{\"data\":\"b\",{fields}}}\n");
            let error = operations(&input, &tag_from(&["h"])).unwrap_err().to_string();
            assert!(error.starts_with("line 2: ") && error.contains(part), "{error}");
        }
    }
}
