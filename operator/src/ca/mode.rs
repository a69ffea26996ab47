//! The mTLS mode between nodes, which changes by one step at a time: nodes with neighbouring modes understand each other.

use std::cmp::Ordering;

use raftlog_tls::TlsMode;

use super::trust::MemberTlsState;
use crate::crd::tls::PeerTlsSpec;

/// All modes, in the order in which a cluster passes through them.
const MODES: [TlsMode; 4] = [TlsMode::Off, TlsMode::Allow, TlsMode::Prefer, TlsMode::Require];

impl From<PeerTlsSpec> for TlsMode {
    fn from(wanted: PeerTlsSpec) -> Self {
        match wanted {
            PeerTlsSpec::Off => Self::Off,
            PeerTlsSpec::Allow => Self::Allow,
            PeerTlsSpec::Prefer => Self::Prefer,
            PeerTlsSpec::Require => Self::Require,
        }
    }
}

/// The mode that a status reports.
pub fn parse(text: &str) -> Option<TlsMode> {
    MODES.into_iter().find(|mode| mode.as_str() == text)
}

/// The neighbour of a mode in the direction of `target`.
fn step(from: TlsMode, target: TlsMode) -> TlsMode {
    let position = MODES.iter().position(|mode| *mode == from).unwrap_or_default();
    let next = match from.cmp(&target) {
        Ordering::Less => position + 1,
        Ordering::Equal => position,
        Ordering::Greater => position.saturating_sub(1),
    };
    MODES.get(next).copied().unwrap_or(from)
}

/// The next mode of a cluster on its way from `current` to `target`. `is_final` is whether all pods keep their template: a pod that
/// returned to a template without certificates could not connect by TLS.
pub fn next(current: TlsMode, target: TlsMode, members: &[MemberTlsState], is_final: bool) -> TlsMode {
    let running = || members.iter().filter(|member| member.runs);
    if current == TlsMode::Prefer && running().any(|member| mode_of(member) == Some(TlsMode::Off)) {
        // That node understands only plaintext.
        return TlsMode::Allow;
    }
    let is_confirmed =
        running().count() > members.len() / 2 && running().all(|member| mode_of(member) == Some(current));
    let target = if is_final {
        target
    } else {
        target.min(TlsMode::Allow.max(current))
    };
    if is_confirmed {
        step(current, target)
    } else {
        current
    }
}

fn mode_of(member: &MemberTlsState) -> Option<TlsMode> {
    member.tls.as_ref().map(|tls| tls.peers)
}

#[cfg(test)]
mod tests {
    use TlsMode::{Allow, Off, Prefer, Require};

    use super::super::trust::NodeTlsReport;
    use super::*;

    /// The state of a node in a test.
    #[derive(Debug, Clone, Copy, PartialEq)]
    enum TestNodeTlsState {
        Stopped,
        Unresponsive,
        Reports(TlsMode),
    }

    fn members(nodes: &[TestNodeTlsState]) -> Vec<MemberTlsState> {
        let member = |&node: &TestNodeTlsState| MemberTlsState {
            votes: true,
            runs: node != TestNodeTlsState::Stopped,
            tls: match node {
                TestNodeTlsState::Reports(peers) => Some(NodeTlsReport {
                    peers,
                    ..NodeTlsReport::default()
                }),
                _ => None,
            },
        };
        nodes.iter().map(member).collect()
    }

    #[test]
    fn a_cluster_takes_a_step_after_all_running_members_confirm_the_previous_step() {
        let on = TestNodeTlsState::Reports;
        for (current, target, modes, expected) in [
            (Off, Require, [on(Off), on(Off), on(Off)], Allow),
            (Allow, Require, [on(Allow), on(Allow), on(Allow)], Prefer),
            (Prefer, Require, [on(Prefer), on(Prefer), on(Prefer)], Require),
            (Require, Require, [on(Require), on(Require), on(Require)], Require),
            (Require, Allow, [on(Require), on(Require), on(Require)], Prefer),
            (Prefer, Off, [on(Prefer), on(Prefer), on(Prefer)], Allow),
            (Allow, Off, [on(Allow), on(Allow), on(Allow)], Off),
            // A node has not read the latest file, does not respond, or does not run.
            (Allow, Require, [on(Allow), on(Off), on(Allow)], Allow),
            (Prefer, Require, [on(Prefer), on(Allow), on(Prefer)], Prefer),
            (
                Allow,
                Require,
                [on(Allow), TestNodeTlsState::Unresponsive, on(Allow)],
                Allow,
            ),
            (
                Allow,
                Require,
                [on(Allow), TestNodeTlsState::Stopped, on(Allow)],
                Prefer,
            ),
            (
                Allow,
                Require,
                [on(Allow), TestNodeTlsState::Stopped, TestNodeTlsState::Stopped],
                Allow,
            ),
            // A node runs without certificates.
            (Prefer, Require, [on(Prefer), on(Off), on(Prefer)], Allow),
            (Require, Require, [on(Require), on(Off), on(Require)], Require),
        ] {
            let next = next(current, target, &members(&modes), true);
            assert_eq!(next, expected, "{current:?} to {target:?}: {modes:?}");
        }
    }

    #[test]
    fn peers_depend_on_certificates_only_once_no_pod_can_lose_them() {
        let on = |mode| members(&[TestNodeTlsState::Reports(mode); 3]);
        assert_eq!(next(Off, Require, &on(Off), false), Allow);
        assert_eq!(next(Allow, Require, &on(Allow), false), Allow);
        assert_eq!(next(Prefer, Require, &on(Prefer), false), Prefer);
        assert_eq!(next(Require, Off, &on(Require), false), Prefer);
    }

    #[test]
    fn names_are_those_of_statuses() {
        for (text, expected) in [
            ("off", Some(Off)),
            ("require", Some(Require)),
            ("", None),
            ("Off", None),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
    }
}
