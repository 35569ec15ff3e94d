//! Lets a handler test answer or record a handler's HTTP requests. A host has no interceptor.

use bytes::Bytes;

/// A handler's outgoing HTTP request with its body fully buffered, after it has passed the
/// permission checks.
///
/// This type omits the headers, because they often contain credentials.
#[derive(Clone, Debug)]
pub struct WholeRequest {
    pub method: String,
    /// The URL, which always has a port.
    pub url: String,
    pub body: Bytes,
}

/// An HTTP response with its body fully buffered.
#[derive(Clone, Debug)]
pub struct WholeResponse {
    pub status: u16,
    pub headers: Vec<(String, Bytes)>,
    pub body: Bytes,
    pub trailers: Vec<(String, Bytes)>,
    /// The error that ends the body, in the form of [`HttpOutcome::Failure`].
    pub body_error: Option<String>,
}

/// The result of a request.
#[derive(Clone, Debug)]
pub enum HttpOutcome {
    Response(WholeResponse),
    /// No response arrived. The text begins with the name of a `wasi:http` error code.
    Failure(String),
    /// The handler stopped waiting before a complete response arrived.
    Abandoned,
}

/// A hook that sees each HTTP request of a handler before it is sent, and may supply the response
/// itself.
pub trait Interceptor: Send + Sync + 'static {
    /// Returns a substitute response or error for an outgoing HTTP request. If this returns `None`,
    /// the request is sent over the network.
    fn answer(&self, request: &WholeRequest) -> Option<HttpOutcome>;

    /// Receives a request that is about to be sent to its server, and returns a number for it.
    fn record_request(&self, request: &WholeRequest) -> usize;

    /// Receives the response or error for an HTTP request. `number` is the value that
    /// [`Self::record_request`] returned for the request.
    ///
    /// This is not called if the handler abandons the request.
    fn record_outcome(&self, number: usize, request: &WholeRequest, outcome: &HttpOutcome);
}
