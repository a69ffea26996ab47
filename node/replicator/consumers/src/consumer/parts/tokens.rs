//! The tokens of leases. A token is a random prefix, followed by the number of the lease. Leases are numbered consecutively.
//!
//! A lease that is **inherited** from the previous leader keeps its token, and gets one of the first numbers.

use std::collections::BTreeMap;

/// Maximum number of remembered runs. A run is a range of consecutive leases that were all acknowledged.
const RUNS_MAX: usize = 4_096;

#[derive(Debug)]
pub(crate) struct LeaseTokenIssuer {
    /// Random, so that a token of another leader, or from before a reset, never matches.
    prefix: String,
    last: u64,
    /// The tokens of the inherited leases, whose numbers begin with 1.
    inherited: Vec<String>,
    inherited_numbers: BTreeMap<String, u64>,
    /// The first and the last number of each run of acknowledged leases, so that a repeated acknowledgement succeeds.
    acknowledged: BTreeMap<u64, u64>,
}

impl LeaseTokenIssuer {
    pub(crate) fn new(random: u64) -> Self {
        Self {
            prefix: format!("{random:016x}-"),
            last: 0,
            inherited: Vec::new(),
            inherited_numbers: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
        }
    }

    /// The number of a new lease.
    pub(crate) fn issue(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// The number of an inherited lease.
    pub(crate) fn inherit(&mut self, token: &str) -> u64 {
        assert_eq!(
            self.last,
            self.inherited.len() as u64,
            "inherited leases come first"
        );
        let number = self.issue();
        self.inherited.push(token.to_owned());
        self.inherited_numbers.insert(token.to_owned(), number);
        number
    }

    pub(crate) fn token_of(&self, number: u64) -> String {
        let inherited = usize::try_from(number - 1)
            .ok()
            .and_then(|at| self.inherited.get(at));
        inherited.map_or_else(|| format!("{}{number}", self.prefix), String::clone)
    }

    /// The number of a token's lease, or `None` if the token has another prefix or is malformed.
    pub(crate) fn number_of(&self, token: &str) -> Option<u64> {
        if let Some(number) = self.inherited_numbers.get(token) {
            return Some(*number);
        }
        let number = token.strip_prefix(&self.prefix)?.parse().ok()?;
        (number > self.inherited.len() as u64).then_some(number)
    }

    /// Remembers that a lease was acknowledged, and joins it with the runs before and after it.
    pub(crate) fn acknowledge(&mut self, number: u64) {
        let last = self.acknowledged.remove(&(number + 1)).unwrap_or(number);
        match self.acknowledged.range_mut(..number).next_back() {
            Some((_, end)) if *end + 1 == number => *end = last,
            _ => _ = self.acknowledged.insert(number, last),
        }
        if self.acknowledged.len() > RUNS_MAX {
            self.acknowledged.pop_first();
        }
    }

    pub(crate) fn is_acknowledged(&self, number: u64) -> bool {
        let run = self.acknowledged.range(..=number).next_back();
        run.is_some_and(|(_, last)| number <= *last)
    }
}
