//! Times as users write them, in requests and in the header of imported operations.

/// The header in which an imported operation keeps the time that it had in its first log.
pub const ORIGINAL_TIME: &str = "original-time";

const NANOS_PER_MICRO: u16 = 1_000;

/// A time that a user has given. It can lie between two microseconds, unlike the time of an operation.
#[derive(Clone, Copy, Debug)]
pub struct UserTimestamp {
    unix_nanos: i128,
}

impl UserTimestamp {
    /// Parses RFC 3339.
    pub fn parse(text: &str) -> Option<Self> {
        // A `jiff::Timestamp` ends before the last day of the year 9999, which clients send to mean "never".
        let pieces = jiff::fmt::temporal::Pieces::parse(text).ok()?;
        let local = pieces.date().to_datetime(pieces.time()?);
        let offset = jiff::SignedDuration::from_secs(pieces.to_numeric_offset()?.seconds().into());
        let epoch = jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0);
        let unix_nanos = (local.duration_since(epoch) - offset).as_nanos();
        Some(Self { unix_nanos })
    }

    /// Like [`UserTimestamp::parse`], and a time without an offset is in UTC.
    pub fn parse_or_utc(text: &str) -> Option<Self> {
        Self::parse(text).or_else(|| Self::parse(&format!("{text}Z")))
    }

    /// Unix time in microseconds, rounded up: a range that starts here has no earlier operation.
    pub fn start_micros(self) -> u64 {
        let micros = u128::try_from(self.unix_nanos)
            .unwrap_or(0)
            .div_ceil(NANOS_PER_MICRO.into());
        u64::try_from(micros).unwrap_or(u64::MAX)
    }

    /// The nanoseconds that [`UserTimestamp::start_micros`] adds.
    pub fn rounding_nanos(self) -> u16 {
        u16::try_from((-self.unix_nanos).rem_euclid(NANOS_PER_MICRO.into())).expect("it is below the divisor")
    }

    /// Unix time in microseconds, rounded down: a range that ends here has no later operation.
    pub fn end_micros(self) -> i64 {
        i64::try_from(self.unix_nanos.div_euclid(NANOS_PER_MICRO.into())).unwrap_or(i64::MAX)
    }
}
