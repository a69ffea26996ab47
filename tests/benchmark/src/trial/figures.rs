//! Named values of several rounds, and targets for them.

use std::fmt::Write as _;

use serde::Serialize;

use super::{publish, verdict};
use crate::{
    arguments::FullLoad,
    failure::Failure,
    statistics::{Spread, ratio},
};

pub(super) const RATE: &str = "operations/s";
pub(super) const P99: &str = "p99 in ms";

#[derive(Debug, Default, Serialize)]
pub(super) struct Figures {
    rows: Vec<Row>,
    targets: Vec<Target>,
}

#[derive(Debug, Serialize)]
struct Row {
    name: String,
    /// One for each round.
    values: Vec<f64>,
}

#[derive(Debug, Serialize)]
struct Target {
    name: String,
    value: Spread,
    limit: Limit,
    /// By the median.
    is_met: bool,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Limit {
    AtLeast(f64),
    AtMost(f64),
    None,
}

impl Figures {
    /// Adds the value of the current round.
    pub(super) fn add(&mut self, what: &str, unit: &str, value: f64) {
        let name = format!("{what}: {unit}");
        eprintln!("{name}: {value:.2}");
        match self.rows.iter_mut().find(|row| row.name == name) {
            Some(row) => row.values.push(value),
            None => self.rows.push(Row {
                name,
                values: vec![value],
            }),
        }
    }

    /// Sets a limit for the ratio of two rows within each round. Does nothing unless both were measured.
    pub(super) fn compare(&mut self, (what, base): (&str, &str), unit: &str, limit: Limit) {
        let rounds = self.values(what, unit).iter().zip(self.values(base, unit));
        let value = Spread::of(rounds.filter_map(|(&value, &base)| ratio(value, base)));
        self.target(format!("{what} / {base}: {unit}"), value, limit);
    }

    /// Sets a limit for a row, if it was measured.
    pub(super) fn require(&mut self, what: &str, unit: &str, limit: Limit) {
        let value = Spread::of(self.values(what, unit).iter().copied());
        self.target(format!("{what}: {unit}"), value, limit);
    }

    fn target(&mut self, name: String, value: Option<Spread>, limit: Limit) {
        self.targets.extend(value.map(|value| Target {
            name,
            value,
            limit,
            is_met: match limit {
                Limit::AtLeast(least) => value.median >= least,
                Limit::AtMost(most) => value.median <= most,
                Limit::None => true,
            },
        }));
    }

    fn values(&self, what: &str, unit: &str) -> &[f64] {
        let name = format!("{what}: {unit}");
        let row = self.rows.iter().find(|row| row.name == name);
        row.map_or(&[], |row| &row.values)
    }

    /// Prints and stores the figures under that name. Fails if a target is missed.
    pub(super) fn publish(&self, name: &str, load: &FullLoad) -> Result<(), Failure> {
        let table = format!(
            "{} members that fsync before they acknowledge, {} callers, {} bytes\n\n{}",
            load.members,
            load.clients,
            load.payload,
            self.table()
        );
        publish(name, &load.settings.directories, &table, self, &[])?;
        verdict(self.missed())
    }

    fn missed(&self) -> impl Iterator<Item = &str> {
        let missed = self.targets.iter().filter(|target| !target.is_met);
        missed.map(|target| target.name.as_str())
    }

    fn table(&self) -> String {
        let mut text = "| measured | median (min..max) |\n| --- | ---: |\n".to_owned();
        // Writing to a String cannot fail.
        for Row { name, values } in &self.rows {
            let spread = Spread::of(values.iter().copied()).unwrap_or_default();
            let digits = if spread.median < 100.0 { 2 } else { 0 };
            let _ = writeln!(text, "| {name} | {spread:.digits$} |");
        }
        text.push_str("\n| target | median (min..max) | limit | |\n| --- | ---: | --- | --- |\n");
        for Target {
            name,
            value,
            limit,
            is_met,
        } in &self.targets
        {
            let limit = match limit {
                Limit::AtLeast(least) => format!("at least {least}"),
                Limit::AtMost(most) => format!("at most {most}"),
                Limit::None => String::new(),
            };
            let verdict = if *is_met { "" } else { "missed" };
            let _ = writeln!(text, "| {name} | {value:.2} | {limit} | {verdict} |");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_taken_within_each_round() {
        let mut figures = Figures::default();
        for (one, other) in [(2.0, 1.0), (30.0, 10.0), (4.0, 8.0)] {
            figures.add("one", "x", one);
            figures.add("other", "x", other);
        }
        figures.compare(("one", "other"), "x", Limit::AtLeast(2.0));
        figures.compare(("one", "absent"), "x", Limit::AtLeast(2.0));
        figures.require("other", "x", Limit::AtMost(7.0));
        assert!(figures.missed().eq(["other: x"]));
        assert!(
            figures
                .table()
                .contains("| one / other: x | 2.00 (0.50..3.00) | at least 2 |  |")
        );
    }
}
