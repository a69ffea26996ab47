//! The text of the file `identity`: `key = value` lines in a fixed order, and their CRC.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use raftlog_model::ids::LogIndex;
use raftlog_model::member::RaftMember;

use super::{DIRECTORY_VERSION, DataDirectoryIdentity, IdentityBeforeForcedRecovery, ServerBinaryKind};

/// Spaces and line breaks separate the fields, so an address has `%XX` for everything but printable ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// The text of the file, including its CRC.
impl fmt::Display for DataDirectoryIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        writeln!(text, "format = {DIRECTORY_VERSION}")?;
        writeln!(text, "program = {}", self.binary)?;
        writeln!(text, "node = {}", self.node)?;
        writeln!(text, "member = {}", self.member)?;
        writeln!(text, "cluster = {}", or_none(self.cluster))?;
        writeln!(text, "formed = {}", self.formed)?;
        writeln!(text, "paired = {}", or_none(self.paired))?;
        for member in &self.bootstrap {
            let role = if member.voter { "voter" } else { "learner" };
            let peer = utf8_percent_encode(&member.peer_address, ESCAPED);
            let client = utf8_percent_encode(&member.client_address, ESCAPED);
            writeln!(
                text,
                "bootstrap = {} {} {role} {peer} {client}",
                member.id, member.node
            )?;
        }
        if let Some(IdentityBeforeForcedRecovery {
            cluster,
            log_owner,
            after,
        }) = self.recovered
        {
            writeln!(text, "recovered = {cluster} {log_owner} {after}")?;
        }
        if let Some(version) = self.removed_by {
            writeln!(text, "removed = {version}")?;
        }
        writeln!(f, "{text}crc = {:08x}", crc32fast::hash(text.as_bytes()))
    }
}

fn or_none(id: Option<impl fmt::Display>) -> String {
    id.map_or_else(|| "none".to_owned(), |id| id.to_string())
}

fn unescape(text: &str) -> Option<String> {
    Some(percent_decode_str(text).decode_utf8().ok()?.into_owned())
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum IdentityFileParseError {
    Version(u32),
    Bad { offset: usize, problem: String },
}

pub(super) fn parse(data: &[u8]) -> Result<DataDirectoryIdentity, IdentityFileParseError> {
    let bad = |offset: usize, problem: &str| IdentityFileParseError::Bad {
        offset,
        problem: problem.to_owned(),
    };
    let text = std::str::from_utf8(data).map_err(|e| bad(e.valid_up_to(), "it is not UTF-8 text"))?;
    let mut lines = IdentityFileParser { text, offset: 0 };
    let version = lines.value("format")?;
    if version != DIRECTORY_VERSION {
        return Err(IdentityFileParseError::Version(version));
    }
    let identity = DataDirectoryIdentity {
        binary: match lines.text("program")? {
            "raft-node" => ServerBinaryKind::Node,
            "raft-replicator" => ServerBinaryKind::Replicator,
            other => {
                return Err(bad(
                    lines.offset,
                    &format!("'{other}' is not a binary of this system"),
                ));
            }
        },
        node: lines.value("node")?,
        member: lines.value("member")?,
        cluster: lines.value_or_none("cluster")?,
        formed: lines.value("formed")?,
        paired: lines.value_or_none("paired")?,
        bootstrap: lines.members()?,
        recovered: lines.recovered()?,
        removed_by: lines.optional_value("removed")?.map(LogIndex),
    };
    let covered = lines.offset;
    let crc = u32::from_str_radix(lines.text("crc")?, 16).ok();
    let actual = text
        .get(..covered)
        .map(|covered| crc32fast::hash(covered.as_bytes()));
    if crc != actual {
        return Err(bad(covered, "it does not match its CRC"));
    }
    if lines.offset != text.len() {
        return Err(bad(lines.offset, "there is text after the CRC"));
    }
    Ok(identity)
}

/// Reads `key = value` lines in order.
struct IdentityFileParser<'a> {
    text: &'a str,
    offset: usize,
}

impl<'a> IdentityFileParser<'a> {
    /// The value of the next line, if the line has this key.
    fn next(&mut self, key: &str) -> Option<&'a str> {
        let (line, _) = self.text.get(self.offset..)?.split_once('\n')?;
        let value = line.strip_prefix(key)?.strip_prefix(" = ")?;
        self.offset += line.len() + 1;
        Some(value)
    }

    fn text(&mut self, key: &str) -> Result<&'a str, IdentityFileParseError> {
        let offset = self.offset;
        self.next(key).ok_or_else(|| IdentityFileParseError::Bad {
            offset,
            problem: format!("the line '{key} = ' is missing"),
        })
    }

    fn value<T: FromStr>(&mut self, key: &str) -> Result<T, IdentityFileParseError> {
        let offset = self.offset;
        let text = self.text(key)?;
        text.parse().map_err(|_| IdentityFileParseError::Bad {
            offset,
            problem: format!("'{text}' is not a valid {key}"),
        })
    }

    fn optional_value<T: FromStr>(&mut self, key: &str) -> Result<Option<T>, IdentityFileParseError> {
        let offset = self.offset;
        let Some(text) = self.next(key) else {
            return Ok(None);
        };
        text.parse().map(Some).map_err(|_| IdentityFileParseError::Bad {
            offset,
            problem: format!("'{text}' is not a valid {key}"),
        })
    }

    fn value_or_none<T: FromStr>(&mut self, key: &str) -> Result<Option<T>, IdentityFileParseError> {
        let offset = self.offset;
        match self.text(key)? {
            "none" => Ok(None),
            text => text.parse().map(Some).map_err(|_| IdentityFileParseError::Bad {
                offset,
                problem: format!("'{text}' is not a valid {key}"),
            }),
        }
    }

    fn recovered(&mut self) -> Result<Option<IdentityBeforeForcedRecovery>, IdentityFileParseError> {
        let offset = self.offset;
        let Some(text) = self.next("recovered") else {
            return Ok(None);
        };
        let recovered = parse_recovered(text).ok_or_else(|| IdentityFileParseError::Bad {
            offset,
            problem: format!("'{text}' is not a valid recovery"),
        })?;
        Ok(Some(recovered))
    }

    fn members(&mut self) -> Result<Vec<RaftMember>, IdentityFileParseError> {
        let mut members = Vec::new();
        loop {
            let offset = self.offset;
            let Some(text) = self.next("bootstrap") else {
                return Ok(members);
            };
            let problem = || IdentityFileParseError::Bad {
                offset,
                problem: format!("'{text}' is not a valid member"),
            };
            members.push(parse_member(text).ok_or_else(problem)?);
        }
    }
}

fn parse_member(text: &str) -> Option<RaftMember> {
    let mut fields = text.split(' ');
    let member = RaftMember {
        id: fields.next()?.parse().ok()?,
        node: fields.next()?.parse().ok()?,
        voter: match fields.next()? {
            "voter" => true,
            "learner" => false,
            _ => return None,
        },
        peer_address: unescape(fields.next()?)?,
        client_address: unescape(fields.next()?)?,
    };
    fields.next().is_none().then_some(member)
}

fn parse_recovered(text: &str) -> Option<IdentityBeforeForcedRecovery> {
    let mut fields = text.split(' ');
    let recovered = IdentityBeforeForcedRecovery {
        cluster: fields.next()?.parse().ok()?,
        log_owner: fields.next()?.parse().ok()?,
        after: LogIndex(fields.next()?.parse().ok()?),
    };
    fields.next().is_none().then_some(recovered)
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::MemberId;

    use super::*;
    use crate::identity::tests::{formed, recovered};

    #[test]
    fn parsed_text_equals_the_identity() {
        for identity in [
            formed(),
            recovered(),
            DataDirectoryIdentity::new(
                ServerBinaryKind::Replicator,
                u32::MAX,
                MemberId::new(u64::MAX).unwrap(),
            ),
        ] {
            assert_eq!(parse(identity.to_string().as_bytes()), Ok(identity));
        }
    }

    #[test]
    fn escapes_are_read_in_either_case() {
        for text in ["a%20%25%c3%a9%0a", "a%20%25%C3%A9%0A"] {
            assert_eq!(unescape(text).as_deref(), Some("a %é\n"));
        }
    }

    #[test]
    fn corrupt_or_truncated_text_is_refused() {
        let text = recovered().to_string();
        for at in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= 1;
            assert!(parse(&bytes).is_err(), "byte {at}");
            assert!(parse(&text.as_bytes()[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn other_version_is_reported_as_such() {
        let text = formed().to_string().replacen("format = 1", "format = 2", 1);
        assert_eq!(parse(text.as_bytes()), Err(IdentityFileParseError::Version(2)));
    }
}
