//! A call, and the identity of its client.

use std::net::SocketAddr;
use std::sync::Arc;

use http::request::Parts;
use http::{HeaderMap, Method, Uri, header};
use raftlog_net::listener::{CallerConnection, ConnectionSecurity};
use raftlog_time::UnixMicros;
use raftlog_tls::{ClientCertIdentity, TlsModes};

use crate::forwarded::{self, FORWARDED_BY};
use crate::identity::{AuthenticationError, CallerIdentity};
use crate::limits::PrefixAccessLimits;
use crate::method::name;
use crate::reader::ReadAuthorizer;
use crate::table::{self, LimitedClientAccess};
use crate::token::VerifiedToken;

/// The properties of a call that its authorization depends on.
pub(crate) struct CallAuthContext {
    pub(crate) path: String,
    caller: Option<CallerConnection>,
    /// The call claims to be forwarded by another node.
    pub(crate) is_forwarded: bool,
    /// The client's identity, as the forwarding node reports it.
    forwarded: Option<CallerIdentity>,
    /// The token with which the call was admitted.
    pub(crate) by_token: Option<VerifiedToken>,
    /// The call has a token. It may be for a proxy.
    has_token: bool,
    /// The method and URI of the request, if the call came through the HTTP API.
    route: Option<(Method, Uri)>,
    /// The limits with which the call was admitted.
    pub(crate) limits: Option<Arc<PrefixAccessLimits>>,
    /// Present once a call of `OperationLog` is admitted.
    pub(crate) reader: Option<ReadAuthorizer>,
}

impl CallAuthContext {
    pub(crate) fn new(path: &str, headers: &HeaderMap, caller: Option<CallerConnection>) -> Self {
        Self {
            path: path.to_owned(),
            caller,
            is_forwarded: headers.contains_key(FORWARDED_BY),
            forwarded: forwarded::identity(headers),
            by_token: None,
            has_token: bearer_token(headers).is_some(),
            route: None,
            limits: None,
            reader: None,
        }
    }

    /// A call through the HTTP API. Members never forward that way, so the forwarding headers are ignored.
    pub(crate) fn direct(path: &str, request: &Parts, caller: Option<CallerConnection>) -> Self {
        Self {
            is_forwarded: false,
            forwarded: None,
            route: Some((request.method.clone(), request.uri.clone())),
            ..Self::new(path, &request.headers, caller)
        }
    }

    /// The access that the call gives a limited client.
    pub(crate) fn limited_access(&self) -> LimitedClientAccess {
        let route = self.route.as_ref();
        table::limited_access(
            &self.path,
            route.map(|(method, uri)| (method.as_str(), uri.path())),
        )
    }

    pub(crate) fn method(&self) -> &str {
        name(&self.path)
    }

    /// The address of the caller.
    pub(crate) fn from(&self) -> Option<SocketAddr> {
        self.caller.as_ref()?.address()
    }

    pub(crate) fn close(&self) {
        if let Some(caller) = &self.caller {
            caller.close();
        }
    }

    /// When the first of the client's certificate and token expires. For a forwarded call, the forwarding node watches that.
    pub(crate) fn expiry(&self) -> Option<UnixMicros> {
        let of_certificate = self
            .caller
            .as_ref()
            .and_then(CallerConnection::certificate_expiry);
        let of_token = self.by_token.as_ref().map(|token| token.expiry);
        of_certificate.into_iter().chain(of_token).min()
    }

    fn channel(&self) -> Option<ConnectionSecurity> {
        self.caller.as_ref().map(CallerConnection::channel)
    }

    pub(crate) fn is_plaintext(&self) -> bool {
        self.channel() == Some(ConnectionSecurity::Plaintext)
    }

    /// Whether the call has a token that does not count, because this server accepts none.
    pub(crate) fn has_ignored_token(&self) -> bool {
        self.has_token && self.by_token.is_none()
    }

    /// Why a node that forwards the call is not accepted as a member. Its certificate may not be known here yet, or not any more, which is
    /// not the client's fault: it can try another node.
    pub(crate) fn by_unknown_member(&self) -> Option<String> {
        let channel = self
            .channel()
            .filter(|_| self.is_forwarded && self.forwarded.is_some())?;
        match channel {
            ConnectionSecurity::Tls(presented) => match &*presented {
                ClientCertIdentity::Rejected(why) => Some(format!(
                    "the leader does not accept the node that forwards the request: {why}"
                )),
                _ => None,
            },
            ConnectionSecurity::Plaintext => None,
        }
    }

    /// Checks that a member has made the call.
    pub(crate) fn member(&self, modes: TlsModes) -> Result<CallerIdentity, AuthenticationError> {
        let method = || self.method().to_owned();
        match self.channel() {
            // The permissions of a unix socket protect it.
            None => Ok(CallerIdentity::Member),
            Some(ConnectionSecurity::Plaintext) if modes.peers.accepts_plaintext() => {
                Ok(CallerIdentity::Member)
            }
            Some(ConnectionSecurity::Plaintext) => {
                Err(AuthenticationError::MemberWithoutTls { method: method() })
            }
            Some(ConnectionSecurity::Tls(presented)) => match &*presented {
                ClientCertIdentity::Member => Ok(CallerIdentity::Member),
                ClientCertIdentity::Rejected(why) => Err(AuthenticationError::MemberRejected {
                    method: method(),
                    why: why.clone(),
                }),
                _ => Err(AuthenticationError::NoMember { method: method() }),
            },
        }
    }

    /// The identity of the client that has made the call.
    pub(crate) fn client(&self, modes: TlsModes) -> Result<CallerIdentity, AuthenticationError> {
        let Some(channel) = self.channel() else {
            return Ok(CallerIdentity::Member);
        };
        let is_member = matches!(&channel, ConnectionSecurity::Tls(presented) if **presented == ClientCertIdentity::Member);
        if self.forwarded.is_some() && !is_member {
            return Err(AuthenticationError::Impersonation);
        }
        let presented = match channel {
            // While members may use plaintext among themselves, they also forward requests that way.
            ConnectionSecurity::Plaintext
                if modes.clients.accepts_plaintext()
                    || self.is_forwarded && modes.peers.accepts_plaintext() =>
            {
                return Ok(CallerIdentity::Anonymous);
            }
            ConnectionSecurity::Plaintext => return Err(AuthenticationError::ClientWithoutTls),
            ConnectionSecurity::Tls(presented) => presented,
        };
        match (&*presented, &self.by_token) {
            (ClientCertIdentity::Member, _) => Ok(match &self.forwarded {
                Some(identity) => identity.clone(),
                None if self.is_forwarded => CallerIdentity::Anonymous,
                None => CallerIdentity::Member,
            }),
            (ClientCertIdentity::Rejected(why), _) => Err(AuthenticationError::ClientRejected(why.clone())),
            (_, Some(token)) => Ok(token.identity.clone()),
            (ClientCertIdentity::Client(names), None) => CallerIdentity::of_certificate(names),
            (ClientCertIdentity::Nothing, None) => Ok(CallerIdentity::Anonymous),
        }
    }
}

/// The bearer token in the headers of a call.
pub(crate) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
