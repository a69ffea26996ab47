//! Groups of tests that need a large external tool. CI runs each group as a part of its own, and installs the tool only then.

/// With the name of a group, only its tests run. With `none`, the tests of all groups are ignored.
const VARIABLE: &str = "RAFT_TEST_GROUP";

/// The argument of the attribute, as in `#[test_support::test(Browser)]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TestGroup {
    /// Chromium.
    Browser,
    /// A JDK, and the generator of clients that runs on it.
    Java,
    /// A real server of S3, or the emulator of Azure.
    ObjectStore,
    /// Prometheus and promtool.
    Prometheus,
}

impl TestGroup {
    const ALL: [Self; 4] = [Self::Browser, Self::Java, Self::ObjectStore, Self::Prometheus];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Browser => "browser",
            Self::Java => "java",
            Self::ObjectStore => "object_store",
            Self::Prometheus => "prometheus",
        }
    }
}

/// The value of `RAFT_TEST_GROUP`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GroupFilter {
    All,
    Ungrouped,
    Only(TestGroup),
}

impl GroupFilter {
    pub(crate) fn from_environment() -> Self {
        let Some(value) = std::env::var_os(VARIABLE) else {
            return Self::All;
        };
        if value == "none" {
            return Self::Ungrouped;
        }
        let group = TestGroup::ALL.into_iter().find(|group| value == group.name());
        Self::Only(group.unwrap_or_else(|| {
            let names = TestGroup::ALL.map(TestGroup::name).join(", ");
            panic!("{VARIABLE} is {}: give {names} or none", value.display())
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_group_is_a_part_of_ci() {
        let parts = include_str!("../../../.ci/parts.toml");
        for name in TestGroup::ALL.map(TestGroup::name) {
            assert!(parts.contains(&format!("[external.parts.{name}]")), "{name}");
        }
    }
}
