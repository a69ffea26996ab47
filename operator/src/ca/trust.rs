//! The reports of nodes about their certificates, and when these suffice for the next step.

use raftlog_tls::TlsMode;

use super::certificate::{DAY, UnixSeconds};

/// After this time, a majority is enough: a pod that cannot follow must not delay a rotation for ever.
const CONFIRMATION_TIMEOUT: UnixSeconds = DAY / 24;

/// TLS as a node reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeTlsReport {
    /// The mode in force between nodes.
    pub peers: TlsMode,
    /// Fingerprints of the CAs that it trusts as signers of peer certificates.
    pub trusts: Vec<String>,
    /// The end of its peer certificate's validity.
    pub expires: Option<UnixSeconds>,
    /// Whether it applies access rules.
    pub has_rules: bool,
}

/// A node of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberTlsState {
    /// Whether it votes.
    pub votes: bool,
    /// Whether its pod runs. A pod that starts later reads the latest files.
    pub runs: bool,
    /// Its report; none if it does not respond.
    pub tls: Option<NodeTlsReport>,
}

/// Whether a majority of voters and all running pods confirm something, or the majority alone after an hour.
pub fn has_enough_confirmations(
    members: &[MemberTlsState],
    confirms: impl Fn(&NodeTlsReport) -> bool,
    waited: UnixSeconds,
) -> bool {
    let confirms = |member: &&MemberTlsState| member.tls.as_ref().is_some_and(&confirms);
    let voters = || members.iter().filter(|member| member.votes);
    let is_majority = voters().filter(confirms).count() > voters().count() / 2;
    let mut running = members.iter().filter(|member| member.runs);
    is_majority && (waited >= CONFIRMATION_TIMEOUT || running.all(|member| confirms(&member)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_running_pods_have_to_confirm_or_a_majority_after_an_hour() {
        // v: votes, r: runs, +: confirms.
        for (members, at_once, later) in [
            ("vr+ vr+ vr+", true, true),
            ("vr+ vr+ v", true, true),
            ("vr+ vr+ vr", false, true),
            ("vr+ v v", false, false),
            ("vr+ vr+ vr+ r", false, true),
            ("vr+ vr vr r+ r+", false, false),
            ("vr+ vr+ v v", false, false),
            ("r+", false, false),
            ("", false, false),
        ] {
            let members: Vec<MemberTlsState> = members
                .split_whitespace()
                .map(|member| MemberTlsState {
                    votes: member.contains('v'),
                    runs: member.contains('r'),
                    tls: member.contains('+').then(NodeTlsReport::default),
                })
                .collect();
            for (waited, expected) in [(CONFIRMATION_TIMEOUT - 1, at_once), (CONFIRMATION_TIMEOUT, later)] {
                assert_eq!(
                    has_enough_confirmations(&members, |_| true, waited),
                    expected,
                    "{members:?} after {waited} s"
                );
            }
            assert!(!has_enough_confirmations(
                &members,
                |_| false,
                CONFIRMATION_TIMEOUT
            ));
        }
    }
}
