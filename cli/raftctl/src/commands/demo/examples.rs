//! The commands with which users submit to a demo, follow its log, and try a consumer. Pure.

use std::path::Path;

use super::plan;
use crate::settings::certificates::shell_quote;

/// Two groups of commands, each after a line that says what they do. `binary` is raftctl, which is not on `PATH` after `cargo run`.
pub(super) fn commands(options: &plan::DemoConfig<'_>, binary: &Path) -> String {
    let (flags, scheme) = match options.certificates {
        // curl has the same flags for certificates as raftctl.
        Some(certificates) => (certificates.client_shell_flags() + " ", "https://"),
        None => (String::new(), ""),
    };
    let api = format!("{scheme}localhost:{}/v1", options.base_port);
    let consumer = format!(
        "{} --endpoints {} {flags}consumer",
        shell_quote(binary),
        plan::all_nodes(options)
    );
    format!(
        "submit an operation, and follow the log, in another terminal:\n\
         curl {flags}-d 'hello' '{api}/operations?subject=greetings/1'\n\
         curl {flags}-N '{api}/operations?prefix=greetings/&follow=true'\n\
         then try a consumer: create it, pull a greeting and acknowledge it with jq, and see what is still pending:\n\
         {consumer} add greeter --prefix greetings/ --start first\n\
         leases=$(curl {flags}-sS -X POST {api}/consumers/greeter/pull); printf '%s\\n' \"$leases\"\n\
         printf %s \"$leases\" | jq '{{acks: [.leases[] | {{token}}]}}' | curl {flags}-sS -H 'Content-Type: application/json' -d @- \
         {api}/consumers/greeter/ack\n\
         {consumer} list"
    )
}
