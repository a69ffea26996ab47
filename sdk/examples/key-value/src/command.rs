//! The operations and queries that clients send, as text:
//!
//! | operation | result |
//! | --- | --- |
//! | `put KEY VALUE` | `ok` |
//! | `get KEY` | `value VALUE`, or `none` |
//! | `delete KEY` | `ok`, or `none` if there is no such key |
//! | `cas KEY EXPECTED VALUE` | `ok`, or the value that differs: `value VALUE` or `none` |
//!
//! KEY and EXPECTED contain no spaces; VALUE is the rest of the operation. Any other operation changes
//! nothing, and its result begins with `invalid`. The query `get KEY` reads a value without an entry in the
//! log, and the query `count` returns the number of keys.

use std::fmt;

/// An operation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Command<'a> {
    Put {
        key: &'a str,
        value: &'a str,
    },
    Get {
        key: &'a str,
    },
    Delete {
        key: &'a str,
    },
    CompareAndSwap {
        key: &'a str,
        expected: &'a str,
        value: &'a str,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Query<'a> {
    Get { key: &'a str },
    Count,
}

/// The result of an operation or a query.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Ok,
    Value(String),
    None,
    Count(u64),
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok => f.write_str("ok"),
            Self::Value(value) => write!(f, "value {value}"),
            Self::None => f.write_str("none"),
            Self::Count(count) => count.fmt(f),
        }
    }
}

impl<'a> Command<'a> {
    pub(crate) fn parse(operation: &'a [u8]) -> Result<Self, &'static str> {
        const INVALID: &str = "invalid: put KEY VALUE, get KEY, delete KEY or cas KEY EXPECTED VALUE";
        let text = str::from_utf8(operation).map_err(|_| "invalid: no UTF-8")?;
        let (name, rest) = text.split_once(' ').ok_or(INVALID)?;
        let command = match (name, rest.split_once(' ')) {
            ("put", Some((key, value))) => Self::Put { key, value },
            ("get", None) => Self::Get { key: rest },
            ("delete", None) => Self::Delete { key: rest },
            ("cas", Some((key, rest))) => {
                let (expected, value) = rest.split_once(' ').ok_or(INVALID)?;
                Self::CompareAndSwap { key, expected, value }
            }
            _ => return Err(INVALID),
        };
        if command.key().is_empty() {
            Err(INVALID)
        } else {
            Ok(command)
        }
    }

    pub(crate) fn key(&self) -> &'a str {
        match self {
            Self::Put { key, .. }
            | Self::Get { key }
            | Self::Delete { key }
            | Self::CompareAndSwap { key, .. } => key,
        }
    }
}

impl<'a> Query<'a> {
    pub(crate) fn parse(query: &'a [u8]) -> Result<Self, &'static str> {
        const INVALID: &str = "unknown query: the key-value store answers 'get KEY' and 'count'";
        match str::from_utf8(query).map_err(|_| INVALID)?.split_once(' ') {
            Some(("get", key)) if !key.is_empty() && !key.contains(' ') => Ok(Self::Get { key }),
            None if query == b"count" => Ok(Self::Count),
            _ => Err(INVALID),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_operations_are_parsed() {
        for (text, expected) in [
            ("put a 1", Some(Command::Put { key: "a", value: "1" })),
            (
                "put a 1 2 3",
                Some(Command::Put {
                    key: "a",
                    value: "1 2 3",
                }),
            ),
            ("put a ", Some(Command::Put { key: "a", value: "" })),
            ("get a", Some(Command::Get { key: "a" })),
            ("delete a", Some(Command::Delete { key: "a" })),
            (
                "cas a 1 2",
                Some(Command::CompareAndSwap {
                    key: "a",
                    expected: "1",
                    value: "2",
                }),
            ),
            ("put a", None),
            ("put  1", None),
            ("get a b", None),
            ("get ", None),
            ("cas a 1", None),
            ("get", None),
            ("", None),
            ("steal a", None),
        ] {
            assert_eq!(Command::parse(text.as_bytes()).ok(), expected, "{text}");
        }
        assert!(Command::parse(b"get \xff").is_err());
    }

    #[test]
    fn valid_queries_are_parsed() {
        for (text, expected) in [
            ("get a", Some(Query::Get { key: "a" })),
            ("count", Some(Query::Count)),
            ("get", None),
            ("get a b", None),
            ("count a", None),
            ("", None),
        ] {
            assert_eq!(Query::parse(text.as_bytes()).ok(), expected, "{text}");
        }
    }
}
