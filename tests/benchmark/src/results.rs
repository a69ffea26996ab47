//! The values of all rounds, and their tables. Values are kept in the order of the rounds, so that a ratio is taken within each round.

use anyhow::{Result, ensure};

use crate::statistics::{MedianAndRange, ratio};

pub(crate) const RATE: &str = "operations/s";
pub(crate) const P50: &str = "p50 in ms";
pub(crate) const P99: &str = "p99 in ms";

/// The result of one measurement: the name of each figure, with its unit, and its value. A repeated figure appears once for each value.
pub(crate) type BenchSample = Vec<(&'static str, f64)>;

/// The binaries of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BuildUnderTest {
    This,
    Baseline,
}

impl BuildUnderTest {
    /// The text that follows the name of a case in the tables.
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::This => "",
            Self::Baseline => ", baseline",
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct BenchResults(Vec<BenchResultRow>);

#[derive(Debug, Default)]
struct BenchResultRow {
    case: String,
    figure: &'static str,
    values: Vec<f64>,
    baseline: Vec<f64>,
}

impl BenchResults {
    /// Adds the values of the current round.
    pub(crate) fn add(&mut self, case: &str, build: BuildUnderTest, sample: BenchSample) {
        for (figure, value) in sample {
            let position = self.position(case, figure).unwrap_or_else(|| {
                self.0.push(BenchResultRow {
                    case: case.to_owned(),
                    figure,
                    ..BenchResultRow::default()
                });
                self.0.len() - 1
            });
            let row = &mut self.0[position];
            match build {
                BuildUnderTest::This => row.values.push(value),
                BuildUnderTest::Baseline => row.baseline.push(value),
            }
        }
    }

    fn position(&self, case: &str, figure: &str) -> Option<usize> {
        let mut rows = self.0.iter();
        rows.position(|row| row.case == case && row.figure == figure)
    }

    /// Fails if the rate of a case is below this share of the baseline's, by the median of the rounds.
    pub(crate) fn check_rates(&self, least: f64) -> Result<()> {
        for row in self.0.iter().filter(|row| row.figure == RATE) {
            if let Some(ratios) = ratios(&row.values, &row.baseline) {
                ensure!(
                    ratios.median >= least,
                    "{} reaches {ratios:.2} of the baseline's rate, less than {least}; see the CPU time of each role in the table",
                    row.case
                );
            }
        }
        Ok(())
    }

    /// All figures, and then the ratios of the figures that both cases of a comparison have.
    pub(crate) fn tables(&self, comparisons: &[(String, String)]) -> String {
        let has_baseline = self.0.iter().any(|row| !row.baseline.is_empty());
        let mut text = if has_baseline {
            "| case | figure | measured | baseline | ratio |\n| --- | --- | ---: | ---: | ---: |\n"
        } else {
            "| case | figure | measured |\n| --- | --- | ---: |\n"
        }
        .to_owned();
        for row in &self.0 {
            let [measured, baseline] =
                [&row.values, &row.baseline].map(|it| cell(MedianAndRange::of(it.iter().copied())));
            text += &format!("| {} | {} | {measured} |", row.case, row.figure);
            if has_baseline {
                text += &format!(" {baseline} | {} |", cell(ratios(&row.values, &row.baseline)));
            }
            text.push('\n');
        }
        let mut compared = String::new();
        for (case, base) in comparisons {
            for row in self.0.iter().filter(|row| row.case == *case) {
                let other = self.position(base, row.figure).map(|position| &self.0[position]);
                if let Some(ratios) = other.and_then(|other| ratios(&row.values, &other.values)) {
                    compared += &format!("| {case} / {base} | {} | {ratios:.2} |\n", row.figure);
                }
            }
        }
        if !compared.is_empty() {
            text += "\n| cases | figure | ratio |\n| --- | --- | ---: |\n";
        }
        text + &compared
    }
}

fn ratios(values: &[f64], bases: &[f64]) -> Option<MedianAndRange> {
    let rounds = values.iter().zip(bases);
    MedianAndRange::of(rounds.filter_map(|(&value, &base)| ratio(value, base)))
}

fn cell(spread: Option<MedianAndRange>) -> String {
    match spread {
        Some(spread) if spread.median < 100.0 => format!("{spread:.2}"),
        Some(spread) => format!("{spread:.0}"),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures() -> BenchResults {
        let mut figures = BenchResults::default();
        for (one, other) in [(2.0, 1.0), (30.0, 10.0), (4.0, 8.0)] {
            figures.add("one", BuildUnderTest::This, vec![(RATE, one)]);
            figures.add("one", BuildUnderTest::Baseline, vec![(RATE, other)]);
            figures.add("peer", BuildUnderTest::This, vec![(RATE, other)]);
        }
        figures
    }

    #[test]
    fn ratios_are_taken_within_each_round() {
        let comparisons = ["peer", "absent"].map(|base| ("one".to_owned(), base.to_owned()));
        let text = figures().tables(&comparisons);
        for line in [
            "| one | operations/s | 4.00 (2.00..30.00) | 8.00 (1.00..10.00) | 2.00 (0.50..3.00) |\n",
            "| peer | operations/s | 8.00 (1.00..10.00) |  |  |\n",
            "| one / peer | operations/s | 2.00 (0.50..3.00) |\n",
        ] {
            assert!(text.contains(line), "no {line} in {text}");
        }
        assert!(!text.contains("absent"), "{text}");
    }

    #[test]
    fn limit_applies_to_the_median_ratio() {
        figures().check_rates(2.0).unwrap();
        let error = figures().check_rates(2.1).unwrap_err().to_string();
        assert!(error.starts_with("one reaches 2.00 (0.50..3.00)"), "{error}");
    }
}
