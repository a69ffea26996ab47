//! The commands with which users submit to a demo and follow its log. Pure.

use super::plan;

/// Three lines: what the commands do, and the commands.
pub(super) fn commands(options: &plan::Options<'_>) -> String {
    let (flags, scheme) = match options.certificates {
        // curl has the same flags for certificates as raftctl.
        Some(certificates) => (certificates.words_of_client() + " ", "https://"),
        None => (String::new(), ""),
    };
    let url = format!("{scheme}localhost:{}/v1/operations", options.base_port);
    format!(
        "submit an operation, and follow the log, in another terminal:\n\
         curl {flags}-d 'hello' '{url}?subject=greetings/1'\n\
         curl {flags}-N '{url}?prefix=greetings/&follow=true'"
    )
}
