//! The flags for erasure and expiry that `demo` and `dev` pass on to their nodes.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use raftlog_replicate_log::expiry::{ExpiryRules, slips::SlipPolicy};

use crate::terminal::failure::CliError;

#[derive(Clone, Debug, Args)]
pub(super) struct LocalFeatureFlags {
    /// Let clients erase operations with `raftctl erase`
    #[arg(long, conflicts_with = "state_machine")]
    allow_erasure: bool,
    /// Remove the operations of a prefix at this age, such as `jobs/=7d`, once consumers have handled them or at the second age; may be
    /// repeated
    #[arg(long, value_name = "PREFIX=AGE[..AGE]")]
    expire: Vec<String>,
    /// Accept rules of expiry that are probably slips: a prefix that ends inside a name, or an age with the unit m
    #[arg(long)]
    force_expire: bool,
    /// Time after the start until --expire acts
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = humantime::parse_duration)]
    expire_grace: Duration,
}

impl LocalFeatureFlags {
    /// Empty if no feature is turned on.
    pub(super) fn node_flags(&self) -> Result<Vec<OsString>, CliError> {
        let rules = ExpiryRules::parse(&self.expire)
            .map_err(|invalid| CliError::usage(format!("--expire is invalid: {invalid}")))?;
        SlipPolicy::of_flag(self.force_expire)
            .check_rules(&self.expire)
            .map_err(CliError::usage)?;
        let mut flags: Vec<_> = self
            .expire
            .iter()
            .map(|rule| format!("--expire={rule}"))
            .collect();
        if self.force_expire {
            flags.push("--force-expire".to_owned());
        }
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
