//! Estimates when a volume is full. This part is pure: it takes readings with their times.
//!
//! The rate is that of the process's own data, and not of the free space, which other programs change too. It is measured on the highest
//! size so far, so a size that rises and falls, as with expiry, has no rate. A period gives a rate only if the data have grown throughout
//! it, and by a fair part of the space that is left. So the same rule takes seconds on a volume that fills within a minute, and hours on
//! one that fills within days.

use std::time::Duration;

use raftlog_proto::v1::VolumeForecast;
use raftlog_time::MonotonicTime;

/// A volume that is full within this time is filling. The alert `RaftDiskFillingUp` has the same limit.
const WARNING_TIME: Duration = Duration::from_hours(4 * 24);
/// Whatever the rate, a volume is filling if less than one of this many parts is left.
const LOW_SPACE_PARTS: u64 = 10;
/// With this much left, only the process's own data count as those parts: a large volume may be mostly used by others.
const SHARED_LOW_SPACE_BYTES: u64 = 1 << 30;

/// A shorter period may be a burst.
const LONG_PERIOD: Duration = Duration::from_mins(1);
/// A short period predicts at most this multiple of its length.
const SHORT_PERIOD_REACH: u64 = 4;
/// A long period predicts at most this multiple of its length.
const LONG_PERIOD_REACH: u64 = 32;
/// Growth is steady if each third of a period has at least one of this many parts of it.
const STEADY_PARTS: u64 = 8;
/// A rate holds for this time after the growth has paused, so that a warning does not flicker.
const RATE_HOLD: Duration = Duration::from_secs(30);

/// Older samples are forgotten.
const SAMPLE_AGE_MAX: Duration = Duration::from_hours(14 * 24);
/// Samples are at least their age divided by this apart, which keeps fewer than 300 of them.
const SAMPLES_PER_AGE: u32 = 16;

/// A volume, and what one process stores on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct VolumeReading {
    /// The size of the volume.
    pub(super) bytes: u64,
    /// The free space that new operations can take.
    pub(super) usable_bytes: u64,
    /// The size of the process's data.
    pub(super) own_bytes: u64,
    /// The part of `own_bytes` that has no limit of its own, and can therefore fill the volume.
    pub(super) unbounded_bytes: u64,
}

impl VolumeReading {
    fn has_little_space(self) -> bool {
        let of_own = self.own_bytes.saturating_add(self.usable_bytes) / LOW_SPACE_PARTS;
        let of_volume = SHARED_LOW_SPACE_BYTES.min(self.bytes / LOW_SPACE_PARTS);
        self.usable_bytes < of_own.max(of_volume)
    }
}

/// The highest `unbounded_bytes` up to a time.
#[derive(Debug, Clone, Copy)]
struct PeakSample {
    at: MonotonicTime,
    bytes: u64,
}

/// The last rate that was found.
#[derive(Debug, Clone, Copy)]
struct GrowthRate {
    bytes_per_hour: u64,
    found_at: MonotonicTime,
    /// The space that was left then.
    usable_bytes: u64,
}

/// The growth of one process's data.
#[derive(Debug, Default)]
pub(super) struct VolumeTrend {
    /// The oldest first. Neither times nor sizes fall.
    samples: Vec<PeakSample>,
    rate: Option<GrowthRate>,
}

impl VolumeTrend {
    /// Takes a reading, and returns the forecast after it.
    pub(super) fn observe(&mut self, now: MonotonicTime, reading: VolumeReading) -> VolumeForecast {
        self.record(now, reading);
        let usable_bytes = reading.usable_bytes;
        let found = self.steady_rate(usable_bytes).map(|bytes_per_hour| GrowthRate {
            bytes_per_hour,
            found_at: now,
            usable_bytes,
        });
        // Twice the space means that somebody has acted on the warning.
        let still_holds =
            |rate: &GrowthRate| now - rate.found_at <= RATE_HOLD && usable_bytes / 2 <= rate.usable_bytes;
        self.rate = found.or(self.rate.filter(still_holds));
        let growth_bytes_per_hour = self.rate.map_or(0, |rate| rate.bytes_per_hour);
        let seconds_left = scaled(
            usable_bytes,
            Duration::from_hours(1).as_secs().into(),
            growth_bytes_per_hour.into(),
        );
        let is_full_soon = seconds_left.is_some_and(|seconds| seconds < WARNING_TIME.as_secs());
        VolumeForecast {
            bytes: reading.bytes,
            usable_bytes,
            growth_bytes_per_hour,
            seconds_left,
            filling: is_full_soon || reading.has_little_space(),
        }
    }

    fn record(&mut self, now: MonotonicTime, reading: VolumeReading) {
        // After much was freed, the old peak would hide new growth until it is too late to warn.
        if self.peak_at(now).saturating_sub(reading.unbounded_bytes) > reading.usable_bytes / 2 {
            *self = Self::default();
        }
        let bytes = self.peak_at(now).max(reading.unbounded_bytes);
        self.samples.push(PeakSample { at: now, bytes });
        let mut previous: Option<MonotonicTime> = None;
        self.samples.retain(|sample| {
            let age = now - sample.at;
            let is_apart = previous.is_none_or(|previous| sample.at - previous >= age / SAMPLES_PER_AGE);
            let is_kept = is_apart && age <= SAMPLE_AGE_MAX;
            if is_kept {
                previous = Some(sample.at);
            }
            is_kept
        });
    }

    fn peak_at(&self, time: MonotonicTime) -> u64 {
        let count = self.samples.partition_point(|sample| sample.at <= time);
        self.samples[..count].last().map_or(0, |sample| sample.bytes)
    }

    /// The median rate of the periods that end now and give one, in bytes per hour. Data grow in steps of a chunk, so single periods err.
    fn steady_rate(&self, usable_bytes: u64) -> Option<u64> {
        let end = *self.samples.last()?;
        let starts = self.samples.iter();
        let mut rates: Vec<u64> = starts
            .filter_map(|start| self.rate_between(*start, end, usable_bytes))
            .collect();
        rates.sort_unstable();
        rates.get(rates.len() / 2).copied()
    }

    fn rate_between(&self, start: PeakSample, end: PeakSample, usable_bytes: u64) -> Option<u64> {
        let period = end.at - start.at;
        let growth = end.bytes - start.bytes;
        let reach = if period < LONG_PERIOD {
            SHORT_PERIOD_REACH
        } else {
            LONG_PERIOD_REACH
        };
        if growth.saturating_mul(reach) < usable_bytes {
            return None;
        }
        let third = period / 3;
        let first = self.peak_at(start.at + third);
        let second = self.peak_at(start.at + third * 2);
        let least = (first - start.bytes).min(second - first).min(end.bytes - second);
        if least <= growth / STEADY_PARTS {
            return None;
        }
        scaled(growth, Duration::from_hours(1).as_millis(), period.as_millis())
    }
}

/// `value` times `factor`, divided by `divisor`; `None` if that is 0.
fn scaled(value: u64, factor: u128, divisor: u128) -> Option<u64> {
    let scaled = (u128::from(value) * factor).checked_div(divisor)?;
    Some(u64::try_from(scaled).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;
    const HOUR: u64 = 3_600;
    const DAY: u64 = 24 * HOUR;

    fn reading(bytes: u64, own_bytes: u64) -> VolumeReading {
        VolumeReading {
            bytes,
            usable_bytes: bytes.saturating_sub(own_bytes),
            own_bytes,
            unbounded_bytes: own_bytes,
        }
    }

    /// The forecasts for a reading at every `step` up to `end`, with their times. All times are seconds.
    fn forecasts(step: u64, end: u64, read: impl Fn(u64) -> VolumeReading) -> Vec<(u64, VolumeForecast)> {
        let mut trend = VolumeTrend::default();
        let observe = |second| {
            let forecast = trend.observe(
                MonotonicTime::default() + Duration::from_secs(second),
                read(second),
            );
            assert!(trend.samples.len() < 300);
            (second, forecast)
        };
        (0..=end / step).map(|count| count * step).map(observe).collect()
    }

    fn warnings(forecasts: &[(u64, VolumeForecast)]) -> Vec<u64> {
        let filling = forecasts.iter().filter(|(_, forecast)| forecast.filling);
        filling.map(|(second, _)| *second).collect()
    }

    fn in_chunks(bytes: u64, chunk: u64) -> u64 {
        bytes / chunk * chunk
    }

    #[test]
    fn steady_growth_is_reported_early_and_without_a_break() {
        for (volume, chunk, full_at, step, warned_by) in [
            (64 * MIB, 2 * MIB, 16, 1, 4),
            (64 * MIB, 2 * MIB, 120, 1, 30),
            (10 * GIB, 8 * MIB, HOUR, 5, 3 * 60),
            (10 * GIB, 8 * MIB, 3 * DAY, 300, 3 * HOUR),
            (1_000 * GIB, 8 * MIB, 30 * DAY, HOUR, 26 * DAY + 2 * HOUR),
        ] {
            let read = |second| reading(volume, in_chunks(volume * second / full_at, chunk));
            let forecasts = forecasts(step, full_at, read);
            let first = warnings(&forecasts)[0];
            assert!(
                first <= warned_by && full_at - first < 5 * DAY,
                "{first} of {full_at}"
            );
            for (second, forecast) in forecasts.iter().filter(|(second, _)| *second >= first) {
                let left = full_at - second;
                let error = forecast.seconds_left.unwrap().abs_diff(left);
                assert!(
                    error <= left / 3 + full_at * chunk / volume + 3,
                    "{forecast:?} at {second} of {full_at}"
                );
                assert!(forecast.filling || left > 3 * DAY, "{second} of {full_at}");
            }
        }
    }

    #[test]
    fn nightly_batches_are_reported_days_ahead() {
        let forecasts = forecasts(HOUR, 20 * DAY, |second| {
            reading(100 * GIB, second / DAY * 5 * GIB)
        });
        assert!((15 * DAY..=17 * DAY).contains(&warnings(&forecasts)[0]));
    }

    #[test]
    fn short_burst_on_a_large_volume_is_not_reported() {
        let read = |second: u64| reading(100 * GIB, second.saturating_sub(600).min(20) * 200 * MIB);
        assert_eq!(warnings(&forecasts(1, HOUR, read)), [0; 0]);
    }

    #[test]
    fn warning_ends_after_the_growth() {
        let read = |second: u64| reading(64 * MIB, second.min(10) * 4 * MIB);
        let warnings = warnings(&forecasts(1, HOUR, read));
        assert!(
            warnings.contains(&30) && warnings.last() < Some(&50),
            "{warnings:?}"
        );
    }

    #[test]
    fn warning_ends_when_the_volume_is_enlarged() {
        let read = |second: u64| reading(if second < 10 { 64 * MIB } else { GIB }, second * 4 * MIB);
        assert_eq!(warnings(&forecasts(1, 20, read)).last(), Some(&9));
    }

    #[test]
    fn size_that_rises_and_falls_is_not_reported_after_its_first_peak() {
        let read = |second: u64| reading(100 * GIB, 50 * GIB + 10 * GIB * (second % DAY) / DAY);
        assert!(warnings(&forecasts(600, 20 * DAY, read)).last() < Some(&(2 * DAY)));
        let read = |second: u64| reading(64 * MIB, 20 * MIB + second % 4 * 2 * MIB);
        assert_eq!(warnings(&forecasts(1, HOUR, read)), [0; 0]);
    }

    #[test]
    fn growth_is_reported_again_after_much_was_freed() {
        let warnings = warnings(&forecasts(1, 29, |second| {
            reading(64 * MIB, second % 15 * 4 * MIB)
        }));
        assert!(!warnings.contains(&15) && warnings.contains(&20), "{warnings:?}");
    }

    #[test]
    fn other_writers_on_a_large_volume_give_no_rate() {
        let read = |second: u64| VolumeReading {
            usable_bytes: 60 * GIB - second * 50 * MIB,
            ..reading(250 * GIB, second * 1_000)
        };
        assert_eq!(warnings(&forecasts(1, 1_100, read)), [0; 0]);
    }

    #[test]
    fn little_space_is_reported_by_the_first_reading() {
        for (bytes, own_bytes, usable_bytes, filling) in [
            (64 * MIB, 0, 6 * MIB, true),
            (64 * MIB, 50 * MIB, 7 * MIB, false),
            (1_000 * GIB, 950 * GIB, 50 * GIB, true),
            (1_000 * GIB, GIB, 50 * GIB, false),
            (1_000 * GIB, GIB, 900 * MIB, true),
            (u64::MAX, u64::MAX, u64::MAX, false),
            (0, 0, 0, false),
        ] {
            let reading = VolumeReading {
                usable_bytes,
                ..reading(bytes, own_bytes)
            };
            let forecast = VolumeTrend::default().observe(MonotonicTime::default(), reading);
            assert_eq!(
                (forecast.filling, forecast.seconds_left),
                (filling, None),
                "{reading:?}"
            );
        }
    }
}
