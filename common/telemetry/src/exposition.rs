//! The metrics as text, in the format that the reader accepts.
//!
//! All names begin with `raftlog_`, except for metrics of the process, which have the same names in all processes. A metric that is
//! registered under another name, because it was released under it, appears under both names.

use std::borrow::Cow;
use std::fmt::{self, Write as _};

use prometheus_client::encoding::text;
use prometheus_client::registry::Registry;

const PREFIX: &str = "raftlog_";

/// A format of metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricsFormat {
    /// The text format of Prometheus, which every reader understands.
    Text,
    /// `OpenMetrics`.
    OpenMetrics,
}

impl MetricsFormat {
    /// The format for a request with this header `Accept`: `OpenMetrics` if the reader accepts it, and does not prefer plain text.
    pub fn accepted(accept: &str) -> Self {
        let open_metrics = quality(accept, "application/openmetrics-text");
        if open_metrics > 0.0 && open_metrics >= quality(accept, "text/plain") {
            Self::OpenMetrics
        } else {
            Self::Text
        }
    }

    /// The header `Content-Type` of the response.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Text => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

/// The highest quality value (RFC 9110, 12.4.2) that a header `Accept` gives to a media type: 0 if the header does not name it.
fn quality(accept: &str, media_type: &str) -> f32 {
    let qualities = accept.split(',').filter_map(|range| {
        let mut parts = range.split(';').map(str::trim);
        let is_named = parts.next()?.eq_ignore_ascii_case(media_type);
        let quality = parts.find_map(|part| part.strip_prefix("q=").or_else(|| part.strip_prefix("Q=")));
        is_named.then(|| quality.map_or(1.0, |quality| quality.parse().unwrap_or(0.0)))
    });
    qualities.fold(0.0, f32::max)
}

/// The name under which the documentation lists a metric, from the name under which the code registers it.
pub fn name(registered: &str) -> Cow<'_, str> {
    if registered.starts_with(PREFIX) || registered.starts_with("process_") {
        return registered.into();
    }
    let bare = registered.strip_prefix("raft_").unwrap_or(registered);
    format!("{PREFIX}{bare}").into()
}

/// All metrics of a registry.
pub fn encode(registry: &Registry, format: MetricsFormat) -> Result<String, fmt::Error> {
    let mut encoded = String::new();
    text::encode_registry(&mut encoded, registry)?;
    // A metric may be written twice, under two names.
    let mut out = String::with_capacity(2 * encoded.len());
    for family in families(&encoded) {
        let name = name(family.name);
        family.write(&name, format, &mut out)?;
        if name != family.name {
            family.write(family.name, format, &mut out)?;
        }
    }
    // The text format takes the mark for a comment. Readers can rely on it as well.
    text::encode_eof(&mut out)?;
    Ok(out)
}

/// A metric with all its labels.
#[derive(Debug)]
struct MetricFamily<'a> {
    name: &'a str,
    help: &'a str,
    /// The type, and the unit if any.
    kind: &'a str,
    unit: Option<&'a str>,
    /// The rest of each line after the name.
    samples: Vec<&'a str>,
}

/// Reads the lines of [`text::encode_registry`]: those of a family begin with its help.
fn families(encoded: &str) -> Vec<MetricFamily<'_>> {
    let mut families: Vec<MetricFamily<'_>> = Vec::new();
    for line in encoded.lines() {
        if let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' ')) {
            families.push(MetricFamily {
                name,
                help,
                kind: "unknown",
                unit: None,
                samples: Vec::new(),
            });
        } else if let Some(family) = families.last_mut() {
            let value = line.rsplit(' ').next().unwrap_or_default();
            if line.starts_with("# TYPE ") {
                family.kind = value;
            } else if line.starts_with("# UNIT ") {
                family.unit = Some(value);
            } else if let Some(sample) = line.strip_prefix(family.name) {
                family.samples.push(sample);
            }
        }
    }
    families
}

impl MetricFamily<'_> {
    fn write(&self, name: &str, format: MetricsFormat, out: &mut String) -> fmt::Result {
        // The text format names a metric as its samples.
        let (suffix, kind) = match (format, self.kind) {
            (MetricsFormat::Text, "counter") => ("_total", "counter"),
            (MetricsFormat::Text, "info") => ("_info", "gauge"),
            (MetricsFormat::Text, "unknown") => ("", "untyped"),
            (_, kind) => ("", kind),
        };
        writeln!(out, "# HELP {name}{suffix} {}", self.help)?;
        writeln!(out, "# TYPE {name}{suffix} {kind}")?;
        if let (MetricsFormat::OpenMetrics, Some(unit)) = (format, self.unit) {
            writeln!(out, "# UNIT {name} {unit}")?;
        }
        self.samples
            .iter()
            .try_for_each(|sample| writeln!(out, "{name}{sample}"))
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::metrics::family::Family;
    use prometheus_client::metrics::gauge::ConstGauge;
    use prometheus_client::metrics::histogram::Histogram;
    use prometheus_client::registry::Unit;

    use super::*;

    #[test]
    fn format_follows_the_header_accept() {
        let prometheus = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.5,\
                          application/openmetrics-text;version=0.0.1;q=0.4,text/plain;version=1.0.0;q=0.3,*/*;q=0.1";
        for (accept, expected) in [
            ("", MetricsFormat::Text),
            ("*/*", MetricsFormat::Text),
            ("text/plain", MetricsFormat::Text),
            ("text/plain;version=0.0.4;q=1,*/*;q=0.1", MetricsFormat::Text),
            ("application/openmetrics-text;q=0", MetricsFormat::Text),
            (
                "application/openmetrics-text; q=0.2, text/plain",
                MetricsFormat::Text,
            ),
            ("application/openmetrics-text", MetricsFormat::OpenMetrics),
            (
                "Application/OpenMetrics-Text; version=1.0.0; q=0.9, text/plain; q=0.8",
                MetricsFormat::OpenMetrics,
            ),
            (prometheus, MetricsFormat::OpenMetrics),
        ] {
            assert_eq!(MetricsFormat::accepted(accept), expected, "{accept}");
        }
    }

    fn registry() -> Registry {
        let mut registry = Registry::default();
        let turns = Family::<[(&str, &str); 1], Counter>::default();
        turns.get_or_create(&[("by", "# HELP \"x\"\n")]).inc();
        registry.register("raft_turns", "Turns", turns);
        registry.register("height", "Height", ConstGauge::new(2));
        registry.register("process_bytes", "Memory", ConstGauge::new(3));
        let wait = Histogram::new([1.0]);
        registry.register_with_unit("raftlog_wait", "Wait", Unit::Seconds, wait);
        registry
    }

    #[test]
    fn names_get_the_prefix_and_released_names_stay() {
        let text = encode(&registry(), MetricsFormat::Text).unwrap();
        let expected = "\
# HELP raftlog_turns_total Turns.
# TYPE raftlog_turns_total counter
raftlog_turns_total{by=\"# HELP \\\"x\\\"\\n\"} 1
# HELP raft_turns_total Turns.
# TYPE raft_turns_total counter
raft_turns_total{by=\"# HELP \\\"x\\\"\\n\"} 1
# HELP raftlog_height Height.
# TYPE raftlog_height gauge
raftlog_height 2
# HELP height Height.
# TYPE height gauge
height 2
# HELP process_bytes Memory.
# TYPE process_bytes gauge
process_bytes 3
# HELP raftlog_wait_seconds Wait.
# TYPE raftlog_wait_seconds histogram
raftlog_wait_seconds_sum 0.0
raftlog_wait_seconds_count 0
raftlog_wait_seconds_bucket{le=\"1.0\"} 0
raftlog_wait_seconds_bucket{le=\"+Inf\"} 0
# EOF
";
        assert_eq!(text, expected);
    }

    #[test]
    fn open_metrics_name_counters_without_their_suffix() {
        let text = encode(&registry(), MetricsFormat::OpenMetrics).unwrap();
        for part in [
            "# TYPE raftlog_turns counter\nraftlog_turns_total{",
            "# TYPE raft_turns counter\nraft_turns_total{",
            "# TYPE raftlog_wait_seconds histogram\n# UNIT raftlog_wait_seconds seconds\n",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
