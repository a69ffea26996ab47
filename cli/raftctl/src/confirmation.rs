//! Asks the user before a command does something that cannot be undone.

use raftlog_server::confirm::{Confirmation, confirm};

use crate::{failure::Failure, output::Format};

/// Lets `explain` print the consequences, and fails unless the user then agrees. `unchanged` begins each error message.
pub(crate) fn ask(
    format: Format,
    unchanged: &str,
    explain: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let failed = |why: &str| Failure::failed(format!("{unchanged}: {why}"));
    if format != Format::Table {
        return Err(failed(
            "give --yes to confirm, or --dry-run to see what would be lost",
        ));
    }
    explain()?;
    match confirm() {
        Ok(Confirmation::Yes) => Ok(()),
        Ok(Confirmation::No) => Err(failed("the answer was not 'yes'")),
        Ok(Confirmation::NoTerminal) => Err(failed("give --yes to confirm the loss")),
        Err(error) => Err(failed(&format!(
            "cannot ask on the terminal: {error}; give --yes to confirm"
        ))),
    }
}
