//! The standard variables of OpenTelemetry.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use percent_encoding::percent_decode_str;

use crate::otlp::{KeyValue, Resource};
use crate::sampler::Sampler;
use crate::tracer::Service;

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
            let port = url.port_u16().map(|port| format!(":{port}")).unwrap_or_default();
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

pub(crate) struct Settings {
    pub(crate) destination: Destination,
    pub(crate) resource: Resource,
    pub(crate) sampler: Sampler,
    pub(crate) queued_spans_max: usize,
    pub(crate) delay: Duration,
}

/// How to reach the collector.
pub(crate) struct Destination {
    pub(crate) url: Uri,
    pub(crate) is_grpc: bool,
    pub(crate) headers: HeaderMap,
    pub(crate) timeout: Duration,
    pub(crate) authorities: Option<PathBuf>,
    /// Certificate and key of this client.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
}

impl Settings {
    /// `None` if tracing is off. `flag` has precedence over the endpoint in the variables.
    pub(crate) fn read(
        service: Service,
        flag: Option<&OtlpEndpoint>,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, String> {
        let variables = Variables(variable);
        let lower = |name| variables.get(name).map(|value| value.to_ascii_lowercase());
        if lower("OTEL_SDK_DISABLED").is_some_and(|value| value == "true")
            || lower("OTEL_TRACES_EXPORTER").is_some_and(|names| !names.contains("otlp"))
        {
            return Ok(None);
        }
        let Some(destination) = variables.destination(flag)? else {
            return Ok(None);
        };
        let (sampler, argument) = (
            variables.get("OTEL_TRACES_SAMPLER"),
            variables.get("OTEL_TRACES_SAMPLER_ARG"),
        );
        let queued_spans_max = variables.number("OTEL_BSP_MAX_QUEUE_SIZE", 8_192)?;
        Ok(Some(Self {
            destination,
            resource: variables.resource(service)?,
            sampler: Sampler::parse(sampler.as_deref(), argument.as_deref())?,
            queued_spans_max: usize::try_from(queued_spans_max).unwrap_or(usize::MAX),
            delay: Duration::from_millis(variables.number("OTEL_BSP_SCHEDULE_DELAY", 500)?.into()),
        }))
    }
}

/// Errors do not repeat values, which may be secret.
struct Variables<'a>(&'a dyn Fn(&str) -> Option<String>);

impl Variables<'_> {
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

    fn number(&self, name: &str, default: u32) -> Result<u32, String> {
        match self.get(name).map(|text| text.parse()) {
            None => Ok(default),
            Some(Ok(number @ 1..)) => Ok(number),
            Some(_) => Err(format!("{name} is invalid: give a whole number above 0")),
        }
    }

    fn pairs(&self, name: &str) -> Result<Vec<(String, String)>, String> {
        let mut pairs = Vec::new();
        for pair in self.get(name).unwrap_or_default().split_terminator(',') {
            let (key, value) = pair
                .split_once('=')
                .ok_or_else(|| format!("{name} is invalid: give KEY=VALUE,KEY=VALUE"))?;
            let value = percent_decode_str(value.trim()).decode_utf8_lossy();
            pairs.push((key.trim().to_owned(), value.into_owned()));
        }
        Ok(pairs)
    }

    fn destination(&self, flag: Option<&OtlpEndpoint>) -> Result<Option<Destination>, String> {
        let name = self.name_of("ENDPOINT");
        let parse = |text: String| text.parse().map_err(|why| format!("{name} is invalid: {why}"));
        let OtlpEndpoint(mut url) = match (flag, self.get(&name)) {
            (Some(flag), _) => flag.clone(),
            (None, Some(text)) => parse(text)?,
            (None, None) => return Ok(None),
        };
        let protocol = self.name_of("PROTOCOL");
        let is_grpc = match self.get(&protocol).as_deref() {
            None => url.port_u16() != Some(HTTP_PORT) && url.path() == "/",
            Some("grpc") => true,
            Some("http/protobuf") => false,
            Some(_) => return Err(format!("{protocol} is not supported: give grpc or http/protobuf")),
        };
        let is_complete = flag.is_none() && name.contains("TRACES") || url.path().ends_with(HTTP_PATH);
        if !is_grpc && !is_complete {
            OtlpEndpoint(url) = parse(format!("{}{HTTP_PATH}", url.to_string().trim_end_matches('/')))?;
        }
        let file = |setting| self.get(&self.name_of(setting)).map(PathBuf::from);
        Ok(Some(Destination {
            url,
            is_grpc,
            headers: self.headers()?,
            timeout: Duration::from_millis(self.number(&self.name_of("TIMEOUT"), 10_000)?.into()),
            authorities: file("CERTIFICATE"),
            identity: file("CLIENT_CERTIFICATE").zip(file("CLIENT_KEY")),
        }))
    }

    fn headers(&self) -> Result<HeaderMap, String> {
        let (name, mut headers) = (self.name_of("HEADERS"), HeaderMap::new());
        let invalid = || format!("{name} is invalid: give names and values that HTTP allows");
        for (key, value) in self.pairs(&name)? {
            let key = HeaderName::from_str(&key).map_err(|_| invalid())?;
            let mut value = HeaderValue::from_str(&value).map_err(|_| invalid())?;
            value.set_sensitive(true);
            headers.try_append(key, value).map_err(|_| invalid())?;
        }
        Ok(headers)
    }

    fn resource(&self, service: Service) -> Result<Resource, String> {
        let mut attributes = vec![KeyValue::text("service.name", service.name)];
        if let Some(node) = service.node {
            attributes.push(KeyValue::number("raftlog.node", node.into()));
        }
        let mut given = self.pairs("OTEL_RESOURCE_ATTRIBUTES")?;
        if let Some(name) = self.get("OTEL_SERVICE_NAME") {
            given.push(("service.name".to_owned(), name));
        }
        for (key, value) in given {
            attributes.retain(|attribute| attribute.key != key);
            attributes.push(KeyValue::text(&key, &value));
        }
        Ok(Resource { attributes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `variables` are separated by spaces, and have no prefix.
    fn read(flag: &str, variables: &str) -> Result<Option<Settings>, String> {
        let service = Service {
            name: "test",
            node: None,
            warn: |_| (),
        };
        Settings::read(service, flag.parse().ok().as_ref(), &|name| {
            let start = format!("{}=", name.replace("OTEL_", "").replace("EXPORTER_OTLP_", ""));
            variables
                .split(' ')
                .find_map(|pair| Some(pair.strip_prefix(&start)?.to_owned()))
        })
    }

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
            let to = read(flag, variables).unwrap().unwrap().destination;
            assert_eq!((&*to.url.to_string(), to.is_grpc), (url, is_grpc), "{variables}");
        }
    }

    #[test]
    fn errors_name_the_variable_and_no_secret() {
        for variable in [
            "ENDPOINT=a:4317",
            "ENDPOINT=http://a:99999",
            "ENDPOINT=http://me:secret@a",
            "PROTOCOL=http/json",
            "HEADERS=secret",
            "HEADERS=key=secret%0A",
            "TIMEOUT=1s",
            "BSP_MAX_QUEUE_SIZE=0",
            "TRACES_SAMPLER=xray",
        ] {
            let why = read("", &format!("{variable} ENDPOINT=http://a"))
                .err()
                .expect(variable);
            assert!(
                why.contains(variable.split('=').next().unwrap()) && !why.contains("secret"),
                "{why}"
            );
        }
    }
}
