//! The [`Channel`] trait: the gRPC transports over which a client can send calls.

use std::error::Error;

use bytes::Bytes;
use http_body::Body as HttpBody;
use tonic::body::Body;
use tonic::client::GrpcService;

/// A gRPC transport that the generated clients of `revd_api` accept.
///
/// There is a blanket implementation, which covers [`Connection`](crate::Connection), tonic's
/// channel, and the in-process channel of an embedded server.
pub trait Channel:
    GrpcService<
        Body,
        Future: Send,
        ResponseBody: HttpBody<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>> + Send>
                          + Send
                          + 'static,
    > + Clone
    + Send
    + Sync
    + 'static
{
}

impl<T> Channel for T where
    T: GrpcService<
            Body,
            Future: Send,
            ResponseBody: HttpBody<
                Data = Bytes,
                Error: Into<Box<dyn Error + Send + Sync>> + Send,
            > + Send
                              + 'static,
        > + Clone
        + Send
        + Sync
        + 'static
{
}
