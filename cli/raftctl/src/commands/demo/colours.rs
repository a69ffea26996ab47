//! Colours for the log lines of a demo. Pure.

use anstyle::{AnsiColor, Style};

/// The kind of a log line, which determines its style.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DemoLineKind {
    Heartbeat,
    /// Part of an election.
    Vote,
    Executes,
    Accepted,
    Other,
}

/// Recognizes the kind of a line by its wording, which is stable.
pub(super) fn kind(line: &str) -> DemoLineKind {
    let node_line = line.strip_prefix("Leader ").unwrap_or(line).strip_prefix("Node ");
    let rest = node_line.map(|line| line.trim_start_matches(|letter: char| letter.is_ascii_digit()));
    match rest {
        Some(rest) if rest.starts_with(" sends AppendEntries (Heartbeat) to Node ") => {
            DemoLineKind::Heartbeat
        }
        Some(rest) if rest.starts_with(" runs RPC AppendEntries called by Node ") => DemoLineKind::Heartbeat,
        Some(rest) if rest.starts_with(" sends RPC RequestVote to Node ") => DemoLineKind::Vote,
        Some(rest) if rest.starts_with(" runs RPC RequestVote called by Node ") => DemoLineKind::Vote,
        Some(rest) if rest.starts_with(" executes op=") => DemoLineKind::Executes,
        None if line.starts_with("[CLIENT] ") => DemoLineKind::Accepted,
        _ => DemoLineKind::Other,
    }
}

/// The colours of the prefixes; the first is for the client and the demo itself.
const COLOURS: [AnsiColor; 6] = [
    AnsiColor::Cyan,
    AnsiColor::Magenta,
    AnsiColor::Blue,
    AnsiColor::Yellow,
    AnsiColor::Green,
    AnsiColor::Red,
];

/// Prefixes a line with the name of its process, and with `colour` adds terminal escape sequences. A node and its replicator have
/// the same `number` and therefore the same colour.
pub(super) fn render(name: &str, number: u16, line: &str, colour: bool) -> String {
    if !colour {
        return format!("{name} | {line}");
    }
    let prefix = Style::new().fg_color(Some(COLOURS[usize::from(number) % COLOURS.len()].into()));
    let style = match kind(line) {
        DemoLineKind::Heartbeat => Style::new().dimmed(),
        DemoLineKind::Vote => Style::new().fg_color(Some(AnsiColor::Yellow.into())),
        DemoLineKind::Executes => Style::new().fg_color(Some(AnsiColor::Green.into())),
        DemoLineKind::Accepted => Style::new().bold(),
        DemoLineKind::Other => Style::new(),
    };
    format!("{prefix}{name} |{prefix:#} {style}{line}{style:#}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_is_recognized_by_the_wording() {
        for (line, expected) in [
            (
                "Leader Node 2 sends AppendEntries (Heartbeat) to Node 3",
                DemoLineKind::Heartbeat,
            ),
            (
                "Node 3 runs RPC AppendEntries called by Node 2",
                DemoLineKind::Heartbeat,
            ),
            ("Node 2 sends RPC RequestVote to Node 3", DemoLineKind::Vote),
            (
                "Node 3 runs RPC RequestVote called by Node 12",
                DemoLineKind::Vote,
            ),
            (
                "Node 2 executes op=operation-1 at index=1",
                DemoLineKind::Executes,
            ),
            (
                "Node 2 executes op=Node 1 runs RPC AppendEntries called by Node 2 at index=1",
                DemoLineKind::Executes,
            ),
            (
                "[CLIENT] Leader node1:5001 accepted → Operation 'operation-1' committed at index 1",
                DemoLineKind::Accepted,
            ),
            (
                "Client sends RPC SubmitClientRequest to Node Cluster Leader.",
                DemoLineKind::Other,
            ),
            ("Node 1: commitIndex=1, total entries=1", DemoLineKind::Other),
            (
                "Node 1 sends RPC ReplicateLog to Node q4node1",
                DemoLineKind::Other,
            ),
            ("", DemoLineKind::Other),
        ] {
            assert_eq!(kind(line), expected, "{line}");
        }
    }

    #[test]
    fn lines_without_colour_have_only_a_prefix() {
        assert_eq!(
            render("q4node2", 1, "Node 2: commitIndex=1, total entries=1", false),
            "q4node2 | Node 2: commitIndex=1, total entries=1"
        );
    }

    #[test]
    fn heartbeats_are_dimmed() {
        let line = "Node 3 runs RPC AppendEntries called by Node 2";
        assert_eq!(
            render("node3", 0, line, true),
            format!("\u{1b}[36mnode3 |\u{1b}[0m \u{1b}[2m{line}\u{1b}[0m")
        );
        let line = "Node 1: commitIndex=1, total entries=1";
        assert_eq!(
            render("node3", 1, line, true),
            format!("\u{1b}[35mnode3 |\u{1b}[0m {line}")
        );
    }
}
