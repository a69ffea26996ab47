//! A client without credentials that tries every door: it makes every gRPC call and requests every HTTP route, on every port that it is
//! given, in plaintext, with TLS, and with a certificate of a foreign CA.
//!
//! It connects from the network namespace of its runtime's threads. Give it only servers of the test, because it deletes what it can.

mod calls;
mod connection;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use futures::future::join_all;
use memchr::memmem;

use calls::StrangerCall;
use connection::{Disguise, HttpVersion, RawResponse, StrangerConnection};

/// A server refuses at once, but the host may be busy.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long a stream is read that is public, and stays open.
const ENDLESS_PATIENCE: Duration = Duration::from_millis(200);
/// `PERMISSION_DENIED`, `UNIMPLEMENTED` and `UNAUTHENTICATED`.
const GRPC_REFUSALS: [&str; 3] = ["7", "12", "16"];
/// A caller that claims to forward a request, with a certificate that is not accepted, is told to try another node.
const UNKNOWN_MEMBER: &[u8] = b"accept%20the%20node%20that%20forwards";
/// The status codes for a request without permission, and for a route that the port does not have.
const HTTP_REFUSALS: [u16; 4] = [401, 403, 404, 405];
/// The most that a finding quotes of a response.
const QUOTED_BYTES_MAX: usize = 300;

/// A port of a process.
#[derive(Debug, Clone)]
pub struct Door {
    name: String,
    address: SocketAddr,
}

impl Door {
    /// The findings begin with `name`.
    pub fn new(name: &str, address: SocketAddr) -> Self {
        let name = name.to_owned();
        Self { name, address }
    }
}

/// See the module.
#[derive(Debug, Clone)]
pub struct Stranger {
    consumer: String,
    members: Vec<String>,
    disguises: Vec<Disguise>,
    /// Parts of the paths that are called; empty for all.
    paths: Vec<String>,
}

/// A call and its response.
#[derive(Debug)]
struct StrangerExchange {
    door: String,
    way: String,
    call: StrangerCall,
    response: Result<RawResponse, String>,
}

/// Everything that a stranger was told.
#[derive(Debug)]
pub struct StrangerReport {
    doors: Vec<String>,
    exchanges: Vec<StrangerExchange>,
}

impl Stranger {
    /// A stranger who knows the name of a consumer, as the metrics show it.
    pub fn new(consumer: &str) -> Self {
        Self {
            consumer: consumer.to_owned(),
            members: Vec::new(),
            disguises: vec![
                Disguise::Plaintext,
                Disguise::NoCertificate,
                Disguise::ForeignCertificate,
            ],
            paths: Vec::new(),
        }
    }

    /// Also makes all calls with this bearer token.
    #[must_use]
    pub fn with_token(mut self, token: &str) -> Self {
        self.disguises.push(Disguise::Token(token.trim().to_owned()));
        self
    }

    /// Also asks each node for the status of these members, whose IDs are in hexadecimal digits.
    #[must_use]
    pub fn with_members(mut self, members: Vec<String>) -> Self {
        self.members = members;
        self
    }

    /// Calls only the paths that contain one of these parts. In an open cluster, some others never end.
    #[must_use]
    pub fn limited_to(mut self, paths: &[&str]) -> Self {
        self.paths = paths.iter().map(|&path| path.to_owned()).collect();
        self
    }

    /// Makes all calls at all doors.
    pub async fn try_doors(&self, doors: &[Door]) -> StrangerReport {
        let http = calls::http(&self.consumer);
        let all = [calls::grpc(&self.consumer, &self.members), http.clone()].concat();
        let visits = doors.iter().map(async |door| {
            let mut exchanges = Vec::new();
            for disguise in &self.disguises {
                exchanges.extend(self.visit(door, disguise, HttpVersion::Http2, &all).await);
                exchanges.extend(self.visit(door, disguise, HttpVersion::Http1, &http).await);
            }
            exchanges
        });
        StrangerReport {
            doors: doors.iter().map(|door| door.name.clone()).collect(),
            exchanges: join_all(visits).await.into_iter().flatten().collect(),
        }
    }

    /// Makes the calls in one way, unless the port does not speak that protocol, or ends the handshake.
    async fn visit(
        &self,
        door: &Door,
        disguise: &Disguise,
        version: HttpVersion,
        calls: &[StrangerCall],
    ) -> Vec<StrangerExchange> {
        let mut connection = StrangerConnection::new(door.address, disguise, version);
        let knock = match version {
            HttpVersion::Http1 => StrangerCall::http("GET", "/"),
            HttpVersion::Http2 => StrangerCall::grpc("/grpc.health.v1.Health/Check", &[]),
        };
        if connection.call(&knock, PATIENCE).await.is_err() {
            return Vec::new();
        }
        let mut exchanges = Vec::new();
        let is_wanted = |call: &&StrangerCall| {
            self.paths.is_empty() || self.paths.iter().any(|part| call.path.contains(part))
        };
        for call in calls.iter().filter(is_wanted) {
            // Everybody may watch the health, which never ends. Its first message is at hand.
            let is_endless = call.path == "/grpc.health.v1.Health/Watch";
            let patience = if is_endless { ENDLESS_PATIENCE } else { PATIENCE };
            let response = connection.call(call, patience).await;
            if is_endless && response.is_err() {
                continue;
            }
            exchanges.push(StrangerExchange {
                door: door.name.clone(),
                way: format!("{} by {version:?}", disguise.name()),
                call: call.clone(),
                response: response.map_err(|error| error.to_string()),
            });
        }
        exchanges
    }
}

impl StrangerExchange {
    fn finding(&self, what: &str) -> String {
        let Self { door, way, call, .. } = self;
        format!("{door}: {} {} {way} {what}", call.method, call.path)
    }
}

impl StrangerReport {
    /// Why the cluster is not closed: the [`leaks`](Self::leaks), the calls that need a permission and were not refused, and the doors
    /// that gave no response at all, and so prove nothing.
    pub fn findings(&self, secrets: &[&str]) -> Vec<String> {
        let mut findings = self.leaks(secrets);
        for exchange in &self.exchanges {
            match &exchange.response {
                Err(why) => findings.push(exchange.finding(&format!("gets no response: {why}"))),
                Ok(response) if exchange.call.is_public || is_refusal(&exchange.call, response) => {}
                Ok(response) => {
                    let quoted = response.bytes.iter().take(QUOTED_BYTES_MAX).copied();
                    let quoted = quoted.collect::<Vec<_>>().escape_ascii().to_string();
                    findings.push(exchange.finding(&format!("is not refused: {} {quoted}", response.status)));
                }
            }
        }
        let answered: BTreeSet<_> = self.exchanges.iter().map(|exchange| &exchange.door).collect();
        let silent = self.doors.iter().filter(|door| !answered.contains(door));
        findings.extend(silent.map(|door| format!("{door}: nothing answers")));
        findings
    }

    /// The responses that have one of the secrets: as it is, in hexadecimal digits, or in Base64. A secret should have only letters and
    /// digits, which no format escapes.
    pub fn leaks(&self, secrets: &[&str]) -> Vec<String> {
        let mut leaks = Vec::new();
        for secret in secrets {
            let forms = encodings(secret);
            let finders: Vec<_> = forms.iter().map(memmem::Finder::new).collect();
            let has_secret =
                |response: &RawResponse| finders.iter().any(|it| it.find(&response.bytes).is_some());
            let leaking = self
                .exchanges
                .iter()
                .filter(|it| it.response.as_ref().is_ok_and(has_secret));
            leaks.extend(leaking.map(|exchange| exchange.finding(&format!("reveals {secret}"))));
        }
        leaks
    }
}

fn is_refusal(call: &StrangerCall, response: &RawResponse) -> bool {
    match response.grpc_status.as_deref() {
        Some("14") => memmem::find(&response.bytes, UNKNOWN_MEMBER).is_some(),
        // A port that has no HTTP API says that it serves only gRPC.
        Some("3") if !call.is_grpc => [405, 415].contains(&response.status),
        Some(code) => GRPC_REFUSALS.contains(&code),
        // The web UI rejects the body of an action before it looks at its token.
        None if !call.is_grpc && [415, 422].contains(&response.status) => !call.path.starts_with("/v1/"),
        None => HTTP_REFUSALS.contains(&response.status),
    }
}

/// The forms in which a response may have the secret. Base64 has three, by the position of the secret in the encoded text.
fn encodings(secret: &str) -> Vec<String> {
    assert!(secret.len() >= 8, "{secret} may appear by chance");
    let hexadecimal = secret.bytes().map(|byte| format!("{byte:02x}")).collect();
    let mut forms = vec![secret.to_owned(), hexadecimal];
    for skipped in 0..3 {
        let rest = &secret.as_bytes()[skipped..];
        let whole_groups = &rest[..rest.len() / 3 * 3];
        forms.extend([STANDARD_NO_PAD, URL_SAFE_NO_PAD].map(|engine| engine.encode(whole_groups)));
    }
    forms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_found_at_any_position_in_base64() {
        let forms = encodings("card41111111");
        for before in ["", "a", "ab", "abc"] {
            let has = |text: &str| {
                let encoded = STANDARD_NO_PAD.encode(format!("{before}{text}!"));
                forms.iter().any(|form| encoded.contains(form))
            };
            assert!(has("card41111111") && !has("card42222222"), "{before}");
        }
    }
}
