//! The reports of nodes about their certificates, and when these suffice for the next step.

use raftlog_tls::TlsMode;

use super::certificate::{DAY, Seconds};

/// After this time, a majority is enough: a pod that cannot follow must not delay a rotation for ever.
const PATIENCE: Seconds = DAY / 24;

/// TLS as a node reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reported {
    /// The mode in force between nodes.
    pub peers: TlsMode,
    /// Fingerprints of the CAs that it trusts as signers of peer certificates.
    pub trusts: Vec<String>,
    /// The end of its peer certificate's validity.
    pub expires: Option<Seconds>,
    /// Whether it applies access rules.
    pub has_rules: bool,
}

/// A node of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    /// Whether it votes.
    pub votes: bool,
    /// Whether its pod runs. A pod that starts later reads the latest files.
    pub runs: bool,
    /// Whether it responds to the operator.
    pub responds: bool,
    /// Its report; none if it does not respond, or does not know TLS.
    pub tls: Option<Reported>,
}

/// Whether a majority of voters and all running pods confirm something, or the majority alone after an hour.
pub fn suffices(members: &[Member], confirms: impl Fn(&Reported) -> bool, waited: Seconds) -> bool {
    let confirms = |member: &&Member| member.tls.as_ref().is_some_and(&confirms);
    let voters = || members.iter().filter(|member| member.votes);
    let is_majority = voters().filter(confirms).count() > voters().count() / 2;
    let mut running = members.iter().filter(|member| member.runs);
    is_majority && (waited >= PATIENCE || running.all(|member| confirms(&member)))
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
            let members: Vec<Member> = members
                .split_whitespace()
                .map(|member| Member {
                    votes: member.contains('v'),
                    runs: member.contains('r'),
                    responds: member.contains('+'),
                    tls: member.contains('+').then(Reported::default),
                })
                .collect();
            for (waited, expected) in [(PATIENCE - 1, at_once), (PATIENCE, later)] {
                assert_eq!(
                    suffices(&members, |_| true, waited),
                    expected,
                    "{members:?} after {waited} s"
                );
            }
            assert!(!suffices(&members, |_| false, PATIENCE));
        }
    }
}
