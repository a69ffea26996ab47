//! Asks for confirmation on the terminal before an action that cannot be undone.

use std::io::{self, BufRead as _, IsTerminal as _, Write as _};

/// The response to a request for confirmation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserConfirmation {
    /// The user typed `yes`.
    Yes,
    /// The user typed anything else.
    No,
    /// Stdin is not a terminal.
    NoTerminal,
}

/// Asks the user to type `yes`.
pub fn confirm() -> io::Result<UserConfirmation> {
    if !io::stdin().is_terminal() {
        return Ok(UserConfirmation::NoTerminal);
    }
    eprint!("Type 'yes' to do it: ");
    io::stderr().flush()?;
    let mut response = String::new();
    io::stdin().lock().read_line(&mut response)?;
    Ok(if response.trim() == "yes" {
        UserConfirmation::Yes
    } else {
        UserConfirmation::No
    })
}
