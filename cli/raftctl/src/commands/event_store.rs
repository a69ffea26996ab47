//! The features of an event store that `demo` and `dev` can turn on.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use raftlog_replicate_log::expiry::{ExpiryRule, ExpiryRules};

use crate::terminal::failure::CliError;

#[derive(Clone, Debug, Args)]
pub(super) struct LocalEventStoreFlags {
    /// Let clients erase operations with `raftctl erase`
    #[arg(long, conflicts_with = "state_machine")]
    allow_erasure: bool,
    /// Remove the operations of a prefix at this age, such as `jobs/=7d`, once consumers have handled them or at the second age; may be
    /// repeated
    #[arg(long, value_name = "PREFIX=AGE[..AGE]", conflicts_with = "state_machine")]
    expire: Vec<ExpiryRule>,
    /// Time after the start until --expire acts
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = humantime::parse_duration)]
    expire_grace: Duration,
}

impl LocalEventStoreFlags {
    /// Empty if no feature is turned on.
    pub(super) fn node_flags(&self) -> Result<Vec<OsString>, CliError> {
        let rules = ExpiryRules::new(self.expire.clone())
            .map_err(|invalid| CliError::usage(format!("--expire is invalid: {invalid}")))?;
        let mut flags: Vec<_> = rules.iter().map(|rule| format!("--expire={rule}")).collect();
        if !rules.is_empty() {
            flags.push(format!(
                "--expire-grace={}",
                humantime::format_duration(self.expire_grace)
            ));
        }
        if self.allow_erasure {
            flags.push("--allow-erasure".to_owned());
        }
        Ok(flags.into_iter().map(OsString::from).collect())
    }
}
