//! The declaration of an endpoint, which ties a route to the types of its request and its response.

use std::marker::PhantomData;

use axum::http::{Method, Request, StatusCode, Uri};
use axum::response::Response;
use axum::routing::MethodFilter;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::parameters::UrlQueryParameters;
use crate::parameters::typed::{AnyApiParameter, ParameterLocation};
use crate::problem::HttpProblem;
use crate::{json, strict};

pub(crate) struct ApiRoute {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    /// The gRPC method whose permission the route needs.
    pub(crate) rpc: &'static str,
    pub(crate) parameters: &'static [&'static AnyApiParameter],
    /// Maximum size of the request's body; 0 if the body is not read.
    pub(crate) body_max: usize,
}

impl ApiRoute {
    /// Whether the request has this method and this path, which must have no parameter.
    pub(crate) fn matches<B>(&self, request: &Request<B>) -> bool {
        *request.method() == self.method && request.uri().path() == self.path
    }

    pub(crate) fn method_filter(&self) -> MethodFilter {
        MethodFilter::try_from(self.method.clone()).expect("the methods are common")
    }

    pub(crate) fn query_names(&self) -> impl Iterator<Item = &'static str> + Clone {
        let in_query = self
            .parameters
            .iter()
            .filter(|it| it.location == ParameterLocation::Query);
        in_query.map(|it| it.name)
    }

    /// Decodes the query, and rejects parameters that the route does not declare.
    pub(crate) fn query<'a>(&self, uri: &'a Uri) -> Result<UrlQueryParameters<'a>, HttpProblem> {
        UrlQueryParameters::of(uri, &self.query_names())
    }
}

/// A route whose requests have the body `B`, and whose successful responses have the body `R`. `()` stands for no body.
pub(crate) struct TypedApiRoute<B, R> {
    pub(crate) route: ApiRoute,
    /// Covariant, so a response that is declared with `'static` may borrow for a shorter time.
    bodies: PhantomData<fn() -> (B, R)>,
}

/// A body whose bytes the API does not interpret.
pub(crate) enum RawBytesBody {}

/// The content of `openapi.json`.
pub(crate) enum OpenApiDocumentBody {}

impl<B, R> TypedApiRoute<B, R> {
    pub(super) const fn new(route: ApiRoute) -> Self {
        Self {
            route,
            bodies: PhantomData,
        }
    }
}

#[expect(clippy::unused_self, reason = "the endpoint selects the types")]
impl<B, R> TypedApiRoute<B, R> {
    /// See [`strict::parse`].
    pub(crate) fn parse_body(&self, body: Bytes, expected: &str) -> Result<B, HttpProblem>
    where
        B: DeserializeOwned,
    {
        strict::parse(body, expected)
    }

    pub(crate) fn response(&self, status: StatusCode, body: &R) -> Response
    where
        R: Serialize,
    {
        json::response(status, body)
    }
}
