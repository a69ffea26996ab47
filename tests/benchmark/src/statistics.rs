//! Statistics over several rounds.

use std::fmt;

/// The median, minimum and maximum of a value over the rounds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct MedianAndRange {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl MedianAndRange {
    /// Returns `None` without values.
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut sorted: Vec<f64> = values.into_iter().collect();
        sorted.sort_by(f64::total_cmp);
        let min = *sorted.first()?;
        let max = *sorted.last()?;
        let below = sorted.get((sorted.len() - 1) / 2)?;
        let above = sorted.get(sorted.len() / 2)?;
        Some(Self {
            median: f64::midpoint(*below, *above),
            min,
            max,
        })
    }
}

/// `median (min..max)`, each with the given precision.
impl fmt::Display for MedianAndRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { median, min, max } = self;
        let digits = f.precision().unwrap_or_default();
        write!(f, "{median:.digits$} ({min:.digits$}..{max:.digits$})")
    }
}

/// The quantiles of some values.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct SampleQuantiles {
    pub(crate) p50: f64,
    pub(crate) p99: f64,
}

impl SampleQuantiles {
    /// All quantiles are 0 without values.
    pub(crate) fn of(values: &[f64]) -> Self {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        let quantile = |hundredths: usize| {
            let at = (sorted.len() * hundredths).div_ceil(100).max(1) - 1;
            sorted.get(at).copied().unwrap_or_default()
        };
        Self {
            p50: quantile(50),
            p99: quantile(99),
        }
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "53 bits are precise enough for printed figures"
)]
pub(crate) fn to_f64(number: u64) -> f64 {
    number as f64
}

/// Returns `a / b`, or `None` if it is undefined.
pub(crate) fn ratio(a: f64, b: f64) -> Option<f64> {
    (b > 0.0 && a.is_finite() && b.is_finite()).then(|| a / b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spread_contains_median_and_range() {
        for (values, expected) in [
            (&[3.0][..], (3.0, 3.0, 3.0)),
            (&[3.0, 1.0], (2.0, 1.0, 3.0)),
            (&[9.0, 1.0, 2.0], (2.0, 1.0, 9.0)),
            (&[4.0, 1.0, 2.0, 100.0], (3.0, 1.0, 100.0)),
        ] {
            let spread = MedianAndRange::of(values.iter().copied()).unwrap();
            assert_eq!((spread.median, spread.min, spread.max), expected, "{values:?}");
        }
        assert_eq!(MedianAndRange::of([]), None);
    }

    #[test]
    fn quantiles_are_measured_values() {
        let values: Vec<f64> = (1..=200).rev().map(f64::from).collect();
        let expected = SampleQuantiles {
            p50: 100.0,
            p99: 198.0,
        };
        assert_eq!(SampleQuantiles::of(&values), expected);
        assert_eq!(SampleQuantiles::of(&[]), SampleQuantiles::default());
    }

    #[test]
    fn undefined_ratios_are_none() {
        assert_eq!(ratio(3.0, 2.0), Some(1.5));
        assert_eq!(ratio(3.0, 0.0), None);
        assert_eq!(ratio(f64::NAN, 1.0), None);
    }
}
