//! Changes to the options that a seed draws.

use raftlog_planted::Bug;

use crate::options::SimOptions;
use crate::seed::run_seed;

/// Disabled faults, and a planted bug.
#[derive(Debug, Clone, Default)]
pub struct SimOverrides {
    without: Vec<&'static str>,
    bug: Option<Bug>,
    only_erasures: bool,
    only_expiry: bool,
    only_schedules: bool,
}

impl SimOverrides {
    /// Disables a fault: one of [`SimOptions::FAULT_NAMES`].
    pub fn disable_fault(&mut self, name: &str) -> Result<(), String> {
        let known = SimOptions::FAULT_NAMES.iter().find(|part| **part == name);
        let part = known.ok_or_else(|| {
            format!(
                "unknown fault '{name}': use {}",
                SimOptions::FAULT_NAMES.join(", ")
            )
        })?;
        if !self.without.contains(part) {
            self.without.push(part);
        }
        Ok(())
    }

    /// Runs only a cluster with erasures, and for every seed.
    pub fn only_erasures(&mut self) {
        self.only_erasures = true;
    }

    /// Runs only a cluster with expiry, and for every seed.
    pub fn only_expiry(&mut self) {
        self.only_expiry = true;
    }

    /// Runs only a cluster with schedules, and for every seed.
    pub fn only_schedules(&mut self) {
        self.only_schedules = true;
    }

    /// Plants a bug.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: Bug) -> Result<(), String> {
        self.bug = Some(bug);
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
    pub fn options(&self, seed: u64) -> SimOptions {
        let mut options = SimOptions::draw(seed);
        for part in &self.without {
            options.disable_fault(part);
        }
        options.planted = self.bug;
        if self.only_schedules {
            options.scheduling()
        } else if self.only_expiry {
            options.expiring()
        } else if self.only_erasures {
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
        command.extend(self.only_expiry.then(|| "--expiry".to_owned()));
        command.extend(self.only_schedules.then(|| "--schedules".to_owned()));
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
        for part in self.options(seed).enabled_faults() {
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
        let mut variation = SimOverrides::default();
        for part in SimOptions::FAULT_NAMES {
            variation.disable_fault(part).unwrap();
            variation.disable_fault(part).unwrap();
        }
        assert!(variation.disable_fault("everything").is_err());
        for seed in 0..20 {
            let options = variation.options(seed);
            assert_eq!(options.enabled_faults(), Vec::<&str>::new(), "{options}");
            assert!(options.faults.is_empty());
        }
        let command = variation.replay_command(7);
        assert!(command.contains("--seed 7 --without power,"), "{command}");
    }
}
