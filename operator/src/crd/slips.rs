//! Validation rules against values that delete for good and are probably slips, as `raftlog_expiry::slips` has them for flags. A value
//! that is stored already passes, so that neither a change of another field nor a write of the status is rejected for it.

use kube::core::Rule;

/// The variable of `--force-expire`.
pub const FORCE_EXPIRE_VARIABLE: &str = "RAFT_FORCE_EXPIRE";

/// A rule for an age. `remedy` says how to mean minutes.
pub(super) fn age(field: &str, remedy: &str) -> Rule {
    let message = format!(
        "m in {field} would be minutes, not months: write for example 4320h for six months, or {remedy}"
    );
    Rule::new("!self.endsWith('m') || (oldSelf.hasValue() && oldSelf.value() == self)")
        .optional_old_self(true)
        .message(message.as_str())
}

/// A list has one rule for its first value and one for its changes, because the API server knows no limit of the size of an optional
/// `oldSelf`, and would reject the cost of a search in it.
#[derive(Debug, Clone, Copy)]
pub(super) enum CheckedWrite {
    First,
    Change,
}

impl CheckedWrite {
    /// `for_all` completes the rule from the expression by which an item `one` passes anyway. `is_stored` is that for a change.
    fn rule(self, for_all: impl Fn(&str) -> String, is_stored: &str) -> Rule {
        match self {
            Self::First => {
                Rule::new(format!("{} || oldSelf.hasValue()", for_all("false"))).optional_old_self(true)
            }
            Self::Change => Rule::new(for_all(is_stored)),
        }
    }
}

/// A rule for the list `expire`.
pub(super) fn expiry_ages(write: CheckedWrite) -> Rule {
    let for_all = |passes: &str| {
        format!(
            "self.all(one, !(one.after.endsWith('m') || (has(one.atLatest) && one.atLatest.endsWith('m'))) || {passes})"
        )
    };
    write.rule(for_all, "one in oldSelf").message(
        "m in an age of expire would be minutes, not months: write for example 180d for six months, or 360s for six minutes",
    )
}

/// A rule for the whole object.
pub(super) fn expiry_prefixes(write: CheckedWrite) -> Rule {
    const IS_STORED: &str =
        "(has(oldSelf.spec.expire) && oldSelf.spec.expire.exists(old, old.prefix == one.prefix))";
    let for_all = |passes: &str| {
        format!(
            "!has(self.spec.expire) || \
             (has(self.spec.env) && self.spec.env.exists(one, one.name == '{FORCE_EXPIRE_VARIABLE}' && has(one.value) && one.value == 'true')) || \
             self.spec.expire.all(one, one.prefix.matches('[[:punct:] ]$') || {passes})"
        )
    };
    let message = format!(
        "a prefix in expire has no final separator, so it also matches longer names, as job matches jobless/1: write for example jobs/, \
         or mean it by adding {FORCE_EXPIRE_VARIABLE} with the value true to env"
    );
    write.rule(for_all, IS_STORED).message(message.as_str())
}

/// An age of a stored spec as a flag accepts it, which rejects a bare `m`.
pub fn age_for_flag(age: &str) -> String {
    let suffix = if age.ends_with('m') { "in" } else { "" };
    format!("{age}{suffix}")
}
