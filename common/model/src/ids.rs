//! Identifiers and indexes that the whole system uses.

use std::fmt;
use std::num::NonZeroU64;
use std::ops::{Add, AddAssign, Sub};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

macro_rules! ordinal {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        ///
        /// A count can be added to it or subtracted from it, and the difference of two is a count.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl $name {
            /// After all others.
            pub const MAX: Self = Self(u64::MAX);

            /// `count` later, or [`Self::MAX`].
            #[must_use]
            pub const fn saturating_add(self, count: u64) -> Self {
                Self(self.0.saturating_add(count))
            }

            /// `count` earlier, or 0.
            #[must_use]
            pub const fn saturating_sub(self, count: u64) -> Self {
                Self(self.0.saturating_sub(count))
            }

            /// `count` later; `None` after [`Self::MAX`].
            pub fn checked_add(self, count: u64) -> Option<Self> {
                self.0.checked_add(count).map(Self)
            }

            /// `count` earlier; `None` before 0.
            pub fn checked_sub(self, count: u64) -> Option<Self> {
                self.0.checked_sub(count).map(Self)
            }

            /// How far this is after `earlier`; 0 if it is before it.
            pub const fn since(self, earlier: Self) -> u64 {
                self.0.saturating_sub(earlier.0)
            }

            /// How far this is after `earlier`; `None` if it is before it.
            pub const fn checked_since(self, earlier: Self) -> Option<u64> {
                self.0.checked_sub(earlier.0)
            }

            /// This and all that follow, up to and including `last`.
            pub fn through(self, last: Self) -> impl DoubleEndedIterator<Item = Self> + Clone {
                (self.0..=last.0).map(Self)
            }
        }

        impl Add<u64> for $name {
            type Output = Self;

            fn add(self, count: u64) -> Self {
                Self(self.0 + count)
            }
        }

        impl AddAssign<u64> for $name {
            fn add_assign(&mut self, count: u64) {
                self.0 += count;
            }
        }

        impl Sub<u64> for $name {
            type Output = Self;

            fn sub(self, count: u64) -> Self {
                Self(self.0 - count)
            }
        }

        impl Sub for $name {
            type Output = u64;

            fn sub(self, earlier: Self) -> u64 {
                self.0 - earlier.0
            }
        }

        impl From<u64> for $name {
            fn from(raw: u64) -> Self {
                Self(raw)
            }
        }

        impl From<$name> for u64 {
            fn from(ordinal: $name) -> Self {
                ordinal.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

ordinal! {
    /// Raft's index of an entry: 1, 2, 3, ... over entries of all kinds. 0 is the position before the first entry.
    ///
    /// Only the log can tell which operation belongs to an entry, so the compiler refuses to take one index for the other:
    ///
    /// ```compile_fail,E0308
    /// use crate::ids::{LogIndex, OperationIndex};
    ///
    /// let may_compact = LogIndex(7) <= OperationIndex(7);
    /// ```
    LogIndex
}
ordinal! {
    /// Index over operations only, without gaps: the index that users see. 0 is the position before the first operation.
    OperationIndex
}
ordinal! {
    /// Raft term; 0 before the first election.
    Term
}

/// Number of a request from the runtime; its response carries the same number.
pub type RequestId = u64;

/// 1-based number of a node: the N of "Node N".
pub type NodeNumber = u32;

/// The text is not an identity: 16 hex digits, not all zero.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("'{0}' is not an identity: 16 hex digits, not all zero")]
pub struct IdParseError(pub String);

macro_rules! identity {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(NonZeroU64);

        impl $name {
            /// `None` for 0, which stands for "none" on the wire.
            pub const fn new(raw: u64) -> Option<Self> {
                match NonZeroU64::new(raw) {
                    Some(raw) => Some(Self(raw)),
                    None => None,
                }
            }

            /// The 64 bits as sent over the wire.
            pub const fn get(self) -> u64 {
                self.0.get()
            }

            /// A new random identity.
            pub fn random(random: &mut dyn rand::Rng) -> Self {
                loop {
                    if let Some(id) = Self::new(random.next_u64()) {
                        return id;
                    }
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:016x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{self}")
            }
        }

        impl FromStr for $name {
            type Err = IdParseError;

            fn from_str(text: &str) -> Result<Self, IdParseError> {
                let bad = || IdParseError(text.to_owned());
                if text.len() != 16 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                    return Err(bad());
                }
                u64::from_str_radix(text, 16).ok().and_then(Self::new).ok_or_else(bad)
            }
        }
    };
}

identity! {
    /// Random identity of one member, created when its data directory is first used and never reused.
    MemberId
}
identity! {
    /// Random identity of one cluster, created at formation.
    ClusterId
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_parses_from_its_own_text() {
        let id = MemberId::new(0xab).unwrap();
        assert_eq!(id.to_string(), "00000000000000ab");
        assert_eq!("00000000000000ab".parse(), Ok(id));
    }

    #[test]
    fn parser_rejects_invalid_identities() {
        for text in [
            "",
            "0",
            "0000000000000000",
            "00000000000000zz",
            "+0000000000000ab",
            "é0000000000000a",
        ] {
            assert!(text.parse::<ClusterId>().is_err(), "{text}");
        }
    }
}
