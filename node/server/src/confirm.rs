//! Asks for confirmation on the terminal before an action that cannot be undone.

use std::io::{self, BufRead as _, IsTerminal as _, Write as _};

/// The answer to a request for confirmation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirmation {
    /// The user typed `yes`.
    Yes,
    /// The user typed anything else.
    No,
    /// Stdin is not a terminal.
    NoTerminal,
}

/// Asks the user to type `yes`.
pub fn confirm() -> io::Result<Confirmation> {
    if !io::stdin().is_terminal() {
        return Ok(Confirmation::NoTerminal);
    }
    eprint!("Type 'yes' to do it: ");
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(if answer.trim() == "yes" {
        Confirmation::Yes
    } else {
        Confirmation::No
    })
}
