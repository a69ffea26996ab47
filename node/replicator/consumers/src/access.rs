//! A caller's permissions for a consumer. Every call checks them again, so a rule that is narrowed applies at once.

use raftlog_consumer_model::calls::ConsumerRejection;
use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_proto::schedule::owning_prefix;
use raftlog_proto::v1::{ConsumerCaller, ConsumerFilter, ConsumerSettings};

use crate::owner;

/// A rejection names at most this many subjects and prefixes, because it is sent in the headers of a response.
const OUTSIDE_ENTRIES_MAX: usize = 8;

fn forbid_unless(is_allowed: bool, message: &'static str) -> Result<(), ConsumerRejection> {
    if is_allowed {
        Ok(())
    } else {
        Err(ConsumerRejection::Forbidden(message))
    }
}

/// Checks that the caller may use any consumer at all.
pub(crate) fn may_consume(caller: &ConsumerCaller) -> Result<(), ConsumerRejection> {
    forbid_unless(
        caller.admin || caller.consumes_all || !caller.prefixes.is_empty(),
        "using a consumer needs the permissions consume and read: add both to the client's access rule",
    )
}

/// Checks that the caller may pull from a consumer with these settings, and manage it.
pub(crate) fn may_use(
    caller: &ConsumerCaller,
    settings: &ValidatedConsumerSettings,
) -> Result<(), ConsumerRejection> {
    may_consume(caller)?;
    forbid_unless(
        caller.admin || owner::is(caller, &settings.owner),
        "the consumer with this name has another owner: use another name, or have an administrator change its owner",
    )?;
    if caller.admin || caller.consumes_all {
        return Ok(());
    }
    check_within(&settings.filter, &caller.prefixes)
}

/// Returns the settings that result from a declaration, if the caller may make it. Only a caller with `admin` can change the owner. Any
/// other caller may give its own name as the owner, which changes nothing.
pub(crate) fn authorize_declaration(
    caller: &ConsumerCaller,
    before: &ValidatedConsumerSettings,
    given: &ConsumerSettings,
) -> Result<ValidatedConsumerSettings, ConsumerRejection> {
    let mut given = given.clone();
    if let Some(named) = given.owner.take_if(|_| !caller.admin) {
        forbid_unless(
            owner::is(caller, &named),
            "only admin may give a consumer another owner: leave the owner out, or ask an administrator",
        )?;
    }
    let settings = before.with(&given)?;
    may_use(caller, &settings)?;
    Ok(settings)
}

/// Checks that the caller may see the settings, the status and the queues.
pub(crate) fn may_view(
    caller: &ConsumerCaller,
    settings: &ValidatedConsumerSettings,
) -> Result<(), ConsumerRejection> {
    if caller.views_all {
        Ok(())
    } else {
        may_use(caller, settings)
    }
}

/// Checks that the caller may create a consumer with this name.
pub(crate) fn may_name(caller: &ConsumerCaller, name: &str) -> Result<(), ConsumerRejection> {
    forbid_unless(
        caller.admin
            || name
                .split_once('.')
                .is_none_or(|(namespace, _)| namespace == caller.namespace),
        "a name with a dot belongs to the ServiceAccounts of the namespace before the dot: use a name without one",
    )
}

/// Checks that each subject and prefix of the filter begins with one of the caller's `prefixes`. An empty filter selects all subjects, so
/// it fails.
fn check_within(filter: &ConsumerFilter, prefixes: &[String]) -> Result<(), ConsumerRejection> {
    let mut texts = filter.subjects.iter().chain(&filter.prefixes).peekable();
    let has_filter = texts.peek().is_some();
    let outside = texts
        .map(|text| owning_prefix(text))
        .filter(|text| !prefixes.iter().any(|prefix| text.starts_with(prefix)));
    let mut outside: Vec<String> = outside.take(OUTSIDE_ENTRIES_MAX).map(str::to_owned).collect();
    if has_filter && outside.is_empty() {
        Ok(())
    } else {
        // The prefix `$schedule/` needs a rule for all subjects.
        if outside.iter().any(String::is_empty) {
            outside.clear();
        }
        Err(ConsumerRejection::OutsidePrefixes(outside))
    }
}
