//! The hooks through which a gRPC call that was selected for distributed tracing records its span.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

use revd_member::trace::RequestTrace;

use crate::status::Code;

/// The span of one sampled call.
pub(crate) trait CallSpan: Debug + Send {
    /// Where the member records the stages of the call.
    fn trace(&self) -> RequestTrace;

    /// Receives the request once it is decoded.
    fn observer(&self) -> Arc<dyn RequestObserver>;

    /// Ends the span with the status code of the call.
    fn end(self: Box<Self>, code: Code);
}

/// Takes the attributes of a span from the request.
pub(crate) trait RequestObserver: Debug + Send + Sync {
    /// Called with the decoded request message.
    fn decoded(&self, message: &dyn Any);
}
