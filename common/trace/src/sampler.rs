//! Decides which spans are recorded.

/// A value of `OTEL_TRACES_SAMPLER` with its argument.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sampler {
    follows_parent: bool,
    /// The share of traces that are recorded, from 0 to 1.
    ratio: f64,
}

impl Sampler {
    pub(crate) fn parse(name: Option<&str>, argument: Option<&str>) -> Result<Self, String> {
        let name = name.unwrap_or("parentbased_always_on").to_ascii_lowercase();
        let for_roots = name.strip_prefix("parentbased_");
        let ratio = match for_roots.unwrap_or(&name) {
            "always_on" => 1.0,
            "always_off" => 0.0,
            "traceidratio" => match argument.unwrap_or("1").parse() {
                Ok(ratio @ 0.0..=1.0) => ratio,
                _ => return Err("OTEL_TRACES_SAMPLER_ARG is invalid: give a number from 0 to 1".into()),
            },
            _ => {
                return Err(format!(
                    "OTEL_TRACES_SAMPLER {name:?} is not supported: give always_on, always_off or traceidratio, with or without the \
                     prefix parentbased_"
                ));
            }
        };
        Ok(Self {
            follows_parent: for_roots.is_some(),
            ratio,
        })
    }

    /// `parent` is the decision for the parent span. Processes with the same ratio choose the same traces.
    pub(crate) fn samples(self, trace: u128, parent: Option<bool>) -> bool {
        let [.., a, b, c, d] = trace.to_be_bytes();
        let position = f64::from(u32::from_be_bytes([a, b, c, d])) / (f64::from(u32::MAX) + 1.0);
        parent
            .filter(|_| self.follows_parent)
            .unwrap_or(position < self.ratio)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samplers_follow_their_ratio_or_the_parent() {
        // Of 256 traces: without a parent, with a sampled parent, and with another parent.
        for (name, expected) in [
            (None, [256, 256, 0]),
            (Some("always_on"), [256, 256, 256]),
            (Some("ALWAYS_OFF"), [0, 0, 0]),
            (Some("traceidratio"), [64, 64, 64]),
            (Some("parentbased_always_off"), [0, 256, 0]),
            (Some("parentbased_traceidratio"), [64, 256, 0]),
        ] {
            let sampler = Sampler::parse(name, Some("0.25")).unwrap();
            let count = |parent| {
                (0..256)
                    .filter(|step| sampler.samples(step * 0x0101_0101, parent))
                    .count()
            };
            assert_eq!([None, Some(true), Some(false)].map(count), expected, "{name:?}");
        }
        for ratio in ["NaN", "-1", "1.5", "10%"] {
            assert!(
                Sampler::parse(Some("traceidratio"), Some(ratio)).is_err(),
                "{ratio}"
            );
        }
    }
}
