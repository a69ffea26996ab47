//! The rules by which operations expire.

use kube::KubeSchema;
use raftlog_expiry::{ExpiryRule, ExpiryRules, InvalidExpiryRule};
use serde::{Deserialize, Serialize};

/// Every age that matches is within the range that nodes accept.
const AGE_PATTERN: &str = "^([1-9][0-9]{0,6}[sm]|[1-9][0-9]{0,4}h|[1-9][0-9]{0,3}d)$";

/// A validation rule for the list. Each prefix begins with itself.
pub(super) const PREFIXES_DISJOINT: &str =
    "self.all(one, self.exists_one(other, other.prefix.startsWith(one.prefix)))";

/// A rule by which the operations of a prefix expire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new(ages_ascend()).message(
    "atLatest of a rule in expire may not be less than its after: raise it, or leave it out to wait for consumers without a limit"
))]
#[serde(rename_all = "camelCase")]
pub struct ExpiryRuleSpec {
    /// The rule applies to all subjects that begin with this text, such as jobs/.
    #[schemars(length(max = 256))]
    #[x_kube(validation = Rule::new(r"self != '' && !self.startsWith('$') && !self.matches('\\p{Cc}') && size(bytes(self)) <= 256").message(
        "a prefix in expire must have 1 to 256 bytes without control characters, and may not begin with $: write for example jobs/"
    ))]
    pub prefix: String,
    /// The age at which an operation expires, unless a consumer has yet to handle it, such as 7d. Write minutes as seconds.
    #[schemars(length(max = 8))]
    #[x_kube(validation = Rule::new(is_age("self")).message(
        "after of a rule in expire must be a whole number of s, m, h or d, from 1s to 9999d: write for example 7d"
    ))]
    pub after: String,
    /// The age at which an operation expires even if a consumer has not handled it. By default, there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(max = 8))]
    #[x_kube(validation = Rule::new(is_age("self")).message(
        "atLatest of a rule in expire must be a whole number of s, m, h or d, from 1s to 9999d: write for example 14d"
    ))]
    pub at_latest: Option<String>,
}

impl ExpiryRuleSpec {
    /// The rule as a value of `--expire`.
    pub fn text(&self) -> String {
        let Self {
            prefix,
            after,
            at_latest,
        } = self;
        match at_latest {
            Some(at_latest) => format!("{prefix}={after}..{at_latest}"),
            None => format!("{prefix}={after}"),
        }
    }
}

/// Parses values of `--expire` as a node does. The result does not depend on their order and units.
pub fn parse_rules(
    texts: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<ExpiryRules, InvalidExpiryRule> {
    let rules = texts.into_iter().map(|text| text.as_ref().parse::<ExpiryRule>());
    ExpiryRules::new(rules.collect::<Result<_, _>>()?)
}

fn is_age(field: &str) -> String {
    format!("{field}.matches('{AGE_PATTERN}')")
}

/// The durations of CEL have no days. A malformed age has a message of its own.
fn ages_ascend() -> String {
    let seconds = |age: &str| {
        format!(
            "int({age}.substring(0, {age}.size() - 1)) * \
             ({age}.endsWith('d') ? 86400 : {age}.endsWith('h') ? 3600 : {age}.endsWith('m') ? 60 : 1)"
        )
    };
    format!(
        "!has(self.atLatest) || !{} || !{} || {} <= {}",
        is_age("self.after"),
        is_age("self.atLatest"),
        seconds("self.after"),
        seconds("self.atLatest")
    )
}
