//! Divides long tests into turns, so that CI stays quick: `RAFT_TEST_TURN=K/N` runs an Nth of them, and another Nth for
//! each K. `none` runs none of them. Without the variable, every test runs.

use std::io::Write as _;

/// Names the turn: `K/N` with K from 0 to N - 1, or `none`.
pub const TURN: &str = "RAFT_TEST_TURN";

/// Returns from a long test unless it has its turn, see [`is_now`](crate::turn::is_now).
#[macro_export]
macro_rules! take_turns {
    () => {
        // The type of a closure is named after the function around it.
        let test = std::any::type_name_of_val(&|| ()).trim_end_matches("::{{closure}}");
        if !$crate::turn::is_now(test) {
            return;
        }
    };
}

/// Whether a long test runs now. Otherwise, prints on stderr that it is left to another turn.
///
/// # Panics
/// When `RAFT_TEST_TURN` is set to anything but a turn.
pub fn is_now(test: &str) -> bool {
    let runs = Turn::from_variable(TURN).has(test);
    if !runs {
        let _ = writeln!(std::io::stderr(), "LEFT TO ANOTHER TURN {test}");
    }
    runs
}

/// The tests that run now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// Every test.
    All,
    /// Only the tests that take no turns.
    None,
    /// A part of the tests that take turns.
    Part {
        /// From 0 to `parts` - 1.
        part: u64,
        /// The number of parts.
        parts: u64,
    },
}

impl Turn {
    /// Reads `K/N` or `none` from an environment variable. Without the variable, every test runs.
    ///
    /// # Panics
    /// When the variable is set to anything else.
    pub fn from_variable(name: &str) -> Self {
        let Some(text) = std::env::var_os(name) else {
            return Self::All;
        };
        text.to_str().and_then(Self::parse).unwrap_or_else(|| {
            panic!(
                "{name} is {}: give none, or K/N with K below N, such as 0/4",
                text.display()
            )
        })
    }

    fn parse(text: &str) -> Option<Self> {
        if text == "none" {
            return Some(Self::None);
        }
        let (part, parts) = text.split_once('/')?;
        let (part, parts) = (part.parse().ok()?, parts.parse().ok()?);
        (part < parts).then_some(Self::Part { part, parts })
    }

    /// Whether the tests with this number run now. For any N, every number belongs to exactly one of the N turns.
    pub fn has_number(self, number: u64) -> bool {
        match self {
            Self::All => true,
            Self::None => false,
            Self::Part { part, parts } => number % parts == part,
        }
    }

    /// The FNV-1a hash of the name decides, so that a new test does not change the turns of others.
    fn has(self, test: &str) -> bool {
        let hash = test.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        // Names that differ only at their end differ in the low bits: spread them over all.
        let mixed = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.has_number(mixed >> 32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_test_has_exactly_one_turn() {
        for number in 0..100 {
            let test = format!("test_{number}");
            let turns = (0..4).filter(|part| {
                Turn::Part {
                    part: *part,
                    parts: 4,
                }
                .has(&test)
            });
            assert_eq!(turns.count(), 1, "{test}");
        }
    }

    #[test]
    fn long_tests_are_spread_over_the_turns() {
        let first = Turn::Part { part: 0, parts: 4 };
        let runs = (0..1_000)
            .filter(|number| first.has(&format!("test_{number}")))
            .count();
        assert!(
            (200..300).contains(&runs),
            "{runs} of 1,000 tests run at the first of four turns"
        );
    }

    #[test]
    fn no_long_test_runs_in_the_turn_none() {
        let none = Turn::parse("none").unwrap();
        assert!((0..100).all(|number| !none.has(&format!("test_{number}"))));
    }

    #[test]
    fn malformed_turns_are_rejected() {
        assert_eq!(Turn::parse("1/4"), Some(Turn::Part { part: 1, parts: 4 }));
        for text in ["", "1", "4/4", "a/4", "1/0", "-1/4"] {
            assert_eq!(Turn::parse(text), None, "{text}");
        }
    }
}
