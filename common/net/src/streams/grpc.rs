//! Lets a gRPC service respond with a body that it has encoded itself. A generated server would encode each message, for each client, and
//! hand it to the connection as a whole.

use std::sync::{Arc, Mutex};

use tonic::body::Body;
use tonic::{Response, Status};

/// The length of the [`prefix`] of a message.
pub const PREFIX_BYTES: usize = 5;

/// The stream that a service returns to [`respond`].
pub type PlaceholderStream<M> = tokio_stream::Empty<Result<M, Status>>;

/// The real body, in the extensions of a response.
#[derive(Clone)]
struct PreEncodedBody(Arc<Mutex<Body>>);

/// The bytes that precede an uncompressed message of this length.
pub fn prefix(length: usize) -> [u8; PREFIX_BYTES] {
    let length = u32::try_from(length).expect("a message is far smaller than 4 GiB");
    let [a, b, c, d] = length.to_be_bytes();
    [0, a, b, c, d]
}

/// The response for a service to return. [`attach_body`] puts the body in place of the placeholder.
pub fn respond<P>(placeholder: P, body: Body) -> Response<P> {
    let mut response = Response::new(placeholder);
    let replacement = PreEncodedBody(Arc::new(Mutex::new(body)));
    response.extensions_mut().insert(replacement);
    response
}

/// Gives a response of [`respond`] its body, after it has left the generated server.
pub fn attach_body(mut response: http::Response<Body>) -> http::Response<Body> {
    if let Some(PreEncodedBody(body)) = response.extensions_mut().remove()
        && let Ok(mut body) = body.lock()
    {
        std::mem::swap(response.body_mut(), &mut body);
    }
    response
}
