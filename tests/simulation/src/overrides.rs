//! Changes to the options that a seed draws.

use raftlog_planted::Bug;

use crate::options::SimOptions;
use crate::seed::run_seed;

/// A cluster that only some seeds run after their first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SimFurtherCluster {
    /// An administrator follows a scenario.
    Scenarios,
    /// Operations are erased.
    Erasures,
    /// Operations expire.
    Expiry,
    /// Schedules fire.
    Schedules,
    /// Conditions have tags and prefixes.
    Tags,
}

impl SimFurtherCluster {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::Scenarios,
        Self::Erasures,
        Self::Expiry,
        Self::Schedules,
        Self::Tags,
    ];

    /// The flag that runs only this cluster.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Scenarios => "--scenarios",
            Self::Erasures => "--erasures",
            Self::Expiry => "--expiry",
            Self::Schedules => "--schedules",
            Self::Tags => "--tags",
        }
    }
}

/// Disabled faults, and a planted bug.
#[derive(Debug, Clone, Default)]
pub struct SimOverrides {
    without: Vec<&'static str>,
    bug: Option<Bug>,
    only: Option<SimFurtherCluster>,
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

    /// Runs only this cluster, and for every seed.
    pub fn run_only(&mut self, cluster: SimFurtherCluster) {
        self.only = Some(cluster);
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
        match self.only {
            Some(SimFurtherCluster::Scenarios) => options.administered(),
            Some(SimFurtherCluster::Erasures) => options.erasing(),
            Some(SimFurtherCluster::Expiry) => options.expiring(),
            Some(SimFurtherCluster::Schedules) => options.scheduling(),
            Some(SimFurtherCluster::Tags) => options.tagging(),
            None => options,
        }
    }

    /// The command that reproduces the run of a seed and prints its events.
    pub fn replay_command(&self, seed: u64) -> String {
        let mut command = vec!["cargo run -p simulation".to_owned()];
        command.extend(self.bug.map(|_| "--features planted-bugs".to_owned()));
        command.push(format!("-- --seed {seed}"));
        command.extend(self.bug.map(|bug| format!("--plant {}", bug.name())));
        command.extend(self.only.map(|cluster| cluster.flag().to_owned()));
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
