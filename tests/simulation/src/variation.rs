//! Changes to the options that a seed draws.

use raftlog_planted::{Bug, Planted};

use crate::options::Options;
use crate::seed::run_seed;

/// Disabled faults, and a planted bug.
#[derive(Debug, Clone, Default)]
pub struct Variation {
    without: Vec<&'static str>,
    bug: Option<Bug>,
    planted: Planted,
    only_erasures: bool,
}

impl Variation {
    /// Disables a fault: one of [`Options::PARTS`].
    pub fn leave_out(&mut self, name: &str) -> Result<(), String> {
        let known = Options::PARTS.iter().find(|part| **part == name);
        let part =
            known.ok_or_else(|| format!("unknown fault '{name}': use {}", Options::PARTS.join(", ")))?;
        if !self.without.contains(part) {
            self.without.push(part);
        }
        Ok(())
    }

    /// Runs only a cluster with erasures, and for every seed.
    pub fn only_erasures(&mut self) {
        self.only_erasures = true;
    }

    /// Plants a bug.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: Bug) -> Result<(), String> {
        self.bug = Some(bug);
        self.planted = Planted::with(bug);
        Ok(())
    }

    /// Fails, as this build cannot plant bugs.
    #[cfg(not(feature = "planted-bugs"))]
    pub fn plant(&mut self, bug: Bug) -> Result<(), String> {
        let name = bug.name();
        Err(format!(
            "this build cannot plant '{name}': use cargo run -p simulation --features planted-bugs"
        ))
    }

    /// The options that a seed draws, with these changes.
    pub fn options(&self, seed: u64) -> Options {
        let mut options = Options::draw(seed);
        for part in &self.without {
            options.leave_out(part);
        }
        options.planted = self.planted;
        if self.only_erasures {
            options.erasing()
        } else {
            options
        }
    }

    /// The command that reproduces the run of a seed and prints its events.
    pub fn replay_command(&self, seed: u64) -> String {
        let mut command = vec!["cargo run -p simulation".to_owned()];
        command.extend(self.bug.map(|_| "--features planted-bugs".to_owned()));
        command.push(format!("-- --seed {seed}"));
        command.extend(self.bug.map(|bug| format!("--plant {}", bug.name())));
        command.extend(self.only_erasures.then(|| "--erasures".to_owned()));
        if !self.without.is_empty() {
            command.push(format!("--without {}", self.without.join(",")));
        }
        command.join(" ")
    }

    /// Disables all faults that are not necessary for the seed to violate the same invariant.
    #[must_use]
    pub fn minimized(&self, seed: u64) -> Self {
        let violated = |variation: &Self| match run_seed(&variation.options(seed), false) {
            Ok(outcome) => outcome.violation.map(|violation| violation.invariant),
            Err(violation) => Some(violation.invariant),
        };
        let mut minimal = self.clone();
        let Some(invariant) = violated(&minimal) else {
            return minimal;
        };
        for part in self.options(seed).parts() {
            let mut candidate = minimal.clone();
            candidate.without.push(part);
            if violated(&candidate) == Some(invariant) {
                minimal = candidate;
            }
        }
        minimal
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabled_faults_are_not_drawn() {
        let mut variation = Variation::default();
        for part in Options::PARTS {
            variation.leave_out(part).unwrap();
            variation.leave_out(part).unwrap();
        }
        assert!(variation.leave_out("everything").is_err());
        for seed in 0..20 {
            let options = variation.options(seed);
            assert_eq!(options.parts(), Vec::<&str>::new(), "{options}");
            assert!(options.faults.is_empty());
        }
        let command = variation.replay_command(7);
        assert!(command.contains("--seed 7 --without power,"), "{command}");
    }
}
