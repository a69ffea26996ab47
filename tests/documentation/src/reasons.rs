//! The table of error reasons, from the enum `ErrorReason` and its comments in the descriptors of the protocol.

use prost::Message as _;
use prost_types::FileDescriptorSet;
use raftlog_proto::reason::{NOTHING_APPENDED, Retry, retry};

use crate::cell;

/// The path of the values of a file's first enum, in the field numbers of `descriptor.proto`.
const VALUES: [i32; 3] = [5, 0, 2];

/// Every reason, with whether nothing was appended, and whether to retry.
///
/// # Errors
/// When the descriptors lack the enum, or a value has no comment.
pub fn table() -> Result<String, String> {
    let files = FileDescriptorSet::decode(raftlog_proto::DESCRIPTORS).map_err(|error| error.to_string())?;
    let found = files.file.iter().find_map(|file| {
        let reasons = file
            .enum_type
            .first()
            .filter(|first| first.name() == "ErrorReason")?;
        Some((reasons, file.source_code_info.as_ref()?))
    });
    let (reasons, source) = found.ok_or("no .proto file begins with the enum ErrorReason")?;
    let mut text = "| reason | nothing appended | retry | meaning |\n| --- | --- | --- | --- |\n".to_owned();
    for (at, value) in (0..).zip(&reasons.value).filter(|(_, value)| value.number() != 0) {
        let reason = value.name();
        let location = source
            .location
            .iter()
            .find(|location| location.path.split_last() == Some((&at, &VALUES[..])));
        let meaning = location.and_then(|location| location.leading_comments.as_deref());
        let meaning = meaning.ok_or_else(|| format!("{reason} has no comment in error.proto"))?;
        let safe = if NOTHING_APPENDED.contains(&reason) {
            "yes"
        } else {
            ""
        };
        let again = match retry(reason) {
            Retry::Later => "later or elsewhere",
            Retry::Never => "no",
            Retry::SameSession => "in the same session",
        };
        text += &format!("| `{reason}` | {safe} | {again} | {} |\n", cell(meaning));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_listed_with_its_meaning() {
        let row = "\n| `DISK_FULL` | yes | later or elsewhere | The leader's disk is full. Nothing was appended. |\n";
        assert!(table().unwrap().contains(row));
    }
}
