//! The standard variables of OpenTelemetry.
//!
//! The libraries can read them too, but they have other defaults, skip invalid values in silence, and quote endpoints with their passwords.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{anyhow, bail};
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use opentelemetry::KeyValue;
use opentelemetry_otlp::Protocol;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::Sampler;
use percent_encoding::percent_decode_str;

/// The usual port and path of OTLP over HTTP.
const HTTP_PORT: u16 = 4318;
const HTTP_PATH: &str = "/v1/traces";

/// The URL of a collector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtlpEndpoint(Uri);

impl FromStr for OtlpEndpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_valid = |url: &Uri| {
            let host = url.host().unwrap_or_default();
            let port = url.port_u16().map_or_default(|port| format!(":{port}"));
            let is_only_address = url.authority().is_some_and(|all| *all == format!("{host}{port}"));
            matches!(url.scheme_str(), Some("http" | "https"))
                && !host.is_empty()
                && is_only_address
                && url.query().is_none()
        };
        let url = text.parse().ok().filter(is_valid);
        url.map(Self)
            .ok_or_else(|| "give a URL such as http://collector:4317, without user or query".into())
    }
}

/// The application that records spans.
#[derive(Debug, Clone, Copy)]
pub struct Service {
    /// Its name, unless `OTEL_SERVICE_NAME` is set.
    pub name: &'static str,
    /// The number of its node.
    pub node: Option<u32>,
    /// Reports a problem in one line.
    pub warn: fn(&str),
}

pub(crate) struct TracingConfig {
    pub(crate) sampler: Sampler,
    pub(crate) queued_spans_max: usize,
    pub(crate) export: SpanExportConfig,
}

pub(crate) struct SpanExportConfig {
    pub(crate) destination: OtlpDestination,
    pub(crate) resource: Resource,
    /// Maximum time that a span waits for others.
    pub(crate) delay: Duration,
}

/// How to reach the collector.
pub(crate) struct OtlpDestination {
    pub(crate) url: Uri,
    pub(crate) protocol: Protocol,
    pub(crate) headers: HeaderMap,
    pub(crate) timeout: Duration,
    pub(crate) ca_file: Option<PathBuf>,
    /// Certificate and key of this client.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
}

impl TracingConfig {
    /// `None` if tracing is off. `flag` has precedence over the endpoint in the variables.
    pub(crate) fn read(
        service: Service,
        flag: Option<&OtlpEndpoint>,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> anyhow::Result<Option<Self>> {
        let variables = OtelEnvVars(variable);
        let lower = |name| variables.get(name).map(|value| value.to_ascii_lowercase());
        if lower("OTEL_SDK_DISABLED").is_some_and(|value| value == "true")
            || lower("OTEL_TRACES_EXPORTER").is_some_and(|names| !names.contains("otlp"))
        {
            return Ok(None);
        }
        let Some(destination) = variables.destination(flag)? else {
            return Ok(None);
        };
        let queued_spans_max = variables.number("OTEL_BSP_MAX_QUEUE_SIZE", 8_192)?;
        Ok(Some(Self {
            sampler: variables.sampler(service.warn)?,
            queued_spans_max: usize::try_from(queued_spans_max).unwrap_or(usize::MAX),
            export: SpanExportConfig {
                destination,
                resource: variables.resource(service)?,
                delay: Duration::from_millis(variables.number("OTEL_BSP_SCHEDULE_DELAY", 500)?.into()),
            },
        }))
    }
}

/// Errors do not repeat values, which may be secret.
struct OtelEnvVars<'a>(&'a dyn Fn(&str) -> Option<String>);

impl OtelEnvVars<'_> {
    /// An empty variable counts as not set.
    fn get(&self, name: &str) -> Option<String> {
        Some(self.0(name)?.trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// The variable for a setting of the exporter: that for traces if it is set, otherwise that for all signals.
    fn name_of(&self, setting: &str) -> String {
        let for_traces = format!("OTEL_EXPORTER_OTLP_TRACES_{setting}");
        match self.get(&for_traces) {
            Some(_) => for_traces,
            None => format!("OTEL_EXPORTER_OTLP_{setting}"),
        }
    }

    fn number(&self, name: &str, default: u32) -> anyhow::Result<u32> {
        match self.get(name).map(|text| text.parse()) {
            None => Ok(default),
            Some(Ok(number @ 1..)) => Ok(number),
            Some(_) => bail!("{name} is invalid: give a whole number above 0"),
        }
    }

    fn pairs(&self, name: &str) -> anyhow::Result<Vec<(String, String)>> {
        let mut pairs = Vec::new();
        for pair in self.get(name).unwrap_or_default().split_terminator(',') {
            let (key, value) = pair
                .split_once('=')
                .ok_or_else(|| anyhow!("{name} is invalid: give KEY=VALUE,KEY=VALUE"))?;
            let value = percent_decode_str(value.trim()).decode_utf8_lossy();
            pairs.push((key.trim().to_owned(), value.into_owned()));
        }
        Ok(pairs)
    }

    fn destination(&self, flag: Option<&OtlpEndpoint>) -> anyhow::Result<Option<OtlpDestination>> {
        let name = self.name_of("ENDPOINT");
        let parse = |text: String| text.parse().map_err(|why| anyhow!("{name} is invalid: {why}"));
        let OtlpEndpoint(mut url) = match (flag, self.get(&name)) {
            (Some(flag), _) => flag.clone(),
            (None, Some(text)) => parse(text)?,
            (None, None) => return Ok(None),
        };
        let choice = self.name_of("PROTOCOL");
        let protocol = match self.get(&choice).as_deref() {
            None if url.port_u16() != Some(HTTP_PORT) && url.path() == "/" => Protocol::Grpc,
            Some("grpc") => Protocol::Grpc,
            None | Some("http/protobuf") => Protocol::HttpBinary,
            Some("http/json") => Protocol::HttpJson,
            Some(_) => {
                bail!("{choice} is not supported: give grpc, http/protobuf or http/json");
            }
        };
        let is_complete = flag.is_none() && name.contains("TRACES") || url.path().ends_with(HTTP_PATH);
        if protocol != Protocol::Grpc && !is_complete {
            OtlpEndpoint(url) = parse(format!("{}{HTTP_PATH}", url.to_string().trim_end_matches('/')))?;
        }
        let file = |setting| self.get(&self.name_of(setting)).map(PathBuf::from);
        Ok(Some(OtlpDestination {
            url,
            protocol,
            headers: self.headers()?,
            timeout: Duration::from_millis(self.number(&self.name_of("TIMEOUT"), 10_000)?.into()),
            ca_file: file("CERTIFICATE"),
            identity: file("CLIENT_CERTIFICATE").zip(file("CLIENT_KEY")),
        }))
    }

    fn headers(&self) -> anyhow::Result<HeaderMap> {
        let name = self.name_of("HEADERS");
        let mut headers = HeaderMap::new();
        let invalid = || anyhow!("{name} is invalid: give names and values that HTTP allows");
        for (key, value) in self.pairs(&name)? {
            let key = HeaderName::from_str(&key).map_err(|_| invalid())?;
            let mut value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?;
            value.set_sensitive(true);
            headers.try_append(key, value).map_err(|_| invalid())?;
        }
        Ok(headers)
    }

    fn sampler(&self, warn: fn(&str)) -> anyhow::Result<Sampler> {
        let parent_based = |for_roots| Sampler::ParentBased(Box::new(for_roots));
        let ratio = || match self
            .get("OTEL_TRACES_SAMPLER_ARG")
            .map_or(Ok(1.0), |text| text.parse())
        {
            Ok(ratio @ 0.0..=1.0) => Ok(Sampler::TraceIdRatioBased(ratio)),
            _ => bail!("OTEL_TRACES_SAMPLER_ARG is invalid: give a number from 0 to 1"),
        };
        let name = self
            .get("OTEL_TRACES_SAMPLER")
            .map(|name| name.to_ascii_lowercase());
        Ok(match name.as_deref() {
            Some("always_on") => Sampler::AlwaysOn,
            Some("always_off") => Sampler::AlwaysOff,
            Some("traceidratio") => ratio()?,
            None | Some("parentbased_always_on") => parent_based(Sampler::AlwaysOn),
            Some("parentbased_always_off") => parent_based(Sampler::AlwaysOff),
            Some("parentbased_traceidratio") => parent_based(ratio()?),
            Some(name) => {
                warn(&format!(
                    "OTEL_TRACES_SAMPLER {name:?} is not supported: give always_on, always_off or traceidratio, with or without the \
                     prefix parentbased_; using parentbased_always_on"
                ));
                parent_based(Sampler::AlwaysOn)
            }
        })
    }

    /// Later attributes replace earlier ones.
    fn resource(&self, service: Service) -> anyhow::Result<Resource> {
        let node = service
            .node
            .map(|node| KeyValue::new("raftlog.node", i64::from(node)));
        let name = self
            .get("OTEL_SERVICE_NAME")
            .map(|name| ("service.name".to_owned(), name));
        let given = self.pairs("OTEL_RESOURCE_ATTRIBUTES")?.into_iter().chain(name);
        Ok(Resource::builder_empty()
            .with_service_name(service.name)
            .with_attributes(node)
            .with_attributes(given.map(|(key, value)| KeyValue::new(key, value)))
            .build())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::read;

    #[test]
    fn tracing_is_off_without_an_endpoint_or_if_disabled() {
        for variables in [
            "",
            "ENDPOINT=",
            "TRACES_SAMPLER=x",
            "ENDPOINT=http://a SDK_DISABLED=True",
            "ENDPOINT=http://a TRACES_EXPORTER=none",
        ] {
            assert!(read("", variables).unwrap().is_none(), "{variables}");
        }
    }

    #[test]
    fn protocol_and_path_follow_from_the_endpoint() {
        for (flag, variables, url, is_grpc) in [
            ("", "ENDPOINT=http://[::1]:4317", "http://[::1]:4317/", true),
            ("", "ENDPOINT=http://a:4318", "http://a:4318/v1/traces", false),
            ("", "ENDPOINT=https://a/otlp/", "https://a/otlp/v1/traces", false),
            (
                "",
                "ENDPOINT=http://a TRACES_ENDPOINT=http://b/c",
                "http://b/c",
                false,
            ),
            ("http://a:4318", "PROTOCOL=grpc", "http://a:4318/", true),
            ("http://a", "PROTOCOL=http/protobuf", "http://a/v1/traces", false),
            (
                "http://a/v1/traces",
                "TRACES_ENDPOINT=http://b",
                "http://a/v1/traces",
                false,
            ),
        ] {
            let to = read(flag, variables).unwrap().unwrap().export.destination;
            assert_eq!(
                (&*to.url.to_string(), to.protocol == Protocol::Grpc),
                (url, is_grpc),
                "{variables}"
            );
        }
    }

    #[test]
    fn errors_name_the_variable_and_no_secret() {
        for variable in [
            "ENDPOINT=a:4317",
            "ENDPOINT=http://a:99999",
            "ENDPOINT=http://me:secret@a",
            "PROTOCOL=thrift",
            "HEADERS=secret",
            "HEADERS=key=secret%0A",
            "TIMEOUT=1s",
            "BSP_MAX_QUEUE_SIZE=0",
            "TRACES_SAMPLER_ARG=NaN TRACES_SAMPLER=traceidratio",
            "TRACES_SAMPLER_ARG=1.5 TRACES_SAMPLER=parentbased_traceidratio",
        ] {
            let why = read("", &format!("{variable} ENDPOINT=http://a"))
                .err()
                .expect(variable)
                .to_string();
            assert!(
                why.contains(variable.split('=').next().unwrap()) && !why.contains("secret"),
                "{why}"
            );
        }
    }
}
