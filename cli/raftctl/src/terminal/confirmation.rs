//! Asks the user before a command does something that cannot be undone.

use raftlog_server::confirm::{UserConfirmation, confirm};

use crate::terminal::{failure::CliError, output::OutputFormat};

/// Lets `explain` print the consequences, and fails unless the user then agrees. `unchanged` begins each error message.
pub(crate) fn prompt(
    format: OutputFormat,
    unchanged: &str,
    explain: impl FnOnce() -> Result<(), CliError>,
) -> Result<(), CliError> {
    let failed = |why: &str| CliError::failed(format!("{unchanged}: {why}"));
    if format != OutputFormat::Table {
        return Err(failed(
            "give --yes to confirm, or --dry-run to see what would be lost",
        ));
    }
    explain()?;
    match confirm() {
        Ok(UserConfirmation::Yes) => Ok(()),
        Ok(UserConfirmation::No) => Err(failed("the answer was not 'yes'")),
        Ok(UserConfirmation::NoTerminal) => Err(failed("give --yes to confirm the loss")),
        Err(error) => Err(failed(&format!(
            "cannot ask on the terminal: {error}; give --yes to confirm"
        ))),
    }
}
