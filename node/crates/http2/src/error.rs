//! HTTP/2 error codes, stream errors and connection errors.

use std::fmt;

/// An error code for `RST_STREAM` and GOAWAY frames (RFC 9113, section 7).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Code(pub u32);

impl Code {
    /// Not an error, as in a graceful shutdown.
    pub const NO_ERROR: Self = Self(0);
    /// A protocol violation that has no more specific code.
    pub const PROTOCOL_ERROR: Self = Self(1);
    /// The sender of the code has had an internal error.
    pub const INTERNAL_ERROR: Self = Self(2);
    /// The peer has violated flow control.
    pub const FLOW_CONTROL_ERROR: Self = Self(3);
    /// A frame arrived on a closed or half-closed stream.
    pub const STREAM_CLOSED: Self = Self(5);
    /// A frame has an invalid size.
    pub const FRAME_SIZE_ERROR: Self = Self(6);
    /// The request was not processed, so the client can safely retry it.
    pub const REFUSED_STREAM: Self = Self(7);
    /// The stream is no longer needed.
    pub const CANCEL: Self = Self(8);
    /// A header block cannot be decoded.
    pub const COMPRESSION_ERROR: Self = Self(9);
    /// The peer is generating excessive load.
    pub const ENHANCE_YOUR_CALM: Self = Self(11);
}

/// A connection error. A GOAWAY frame is queued: send the remaining output, then close the socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fatal {
    /// The error code in the GOAWAY frame.
    pub code: Code,
    /// The client's violation. It is also sent as the debug data of the GOAWAY frame.
    pub reason: &'static str,
}

impl Fatal {
    pub(crate) const fn new(code: Code, reason: &'static str) -> Self {
        Self { code, reason }
    }

    pub(crate) const fn protocol(reason: &'static str) -> Self {
        Self::new(Code::PROTOCOL_ERROR, reason)
    }
}

impl fmt::Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HTTP/2 protocol violation by the client: {} (code {})", self.reason, self.code.0)
    }
}

impl std::error::Error for Fatal {}

/// An error caused by a received frame (RFC 9113, section 5.4).
#[derive(Clone, Copy, Debug)]
pub(crate) enum FrameError {
    /// A stream error: the stream is reset, and the connection stays open.
    Stream(u32, Code),
    /// A connection error: the connection is closed.
    Connection(Fatal),
}

impl From<Fatal> for FrameError {
    fn from(fatal: Fatal) -> Self {
        Self::Connection(fatal)
    }
}
