//! Per-connection resource limits, and what happens when a client exceeds them.

/// The limits of one connection. [`Limits::default`] suits services with many small requests.
///
/// | limit | when it is exceeded |
/// | --- | --- |
/// | `calls` | the new stream is reset with `REFUSED_STREAM`, and the client may retry |
/// | `header_bytes` | status 431; GOAWAY at twice the limit, or if the encoded block exceeds it |
/// | `call_window`, `connection_window` | the client must wait, or gets `FLOW_CONTROL_ERROR` |
/// | `frame_bytes` | GOAWAY with `FRAME_SIZE_ERROR` |
/// | `cancelled` | GOAWAY with `ENHANCE_YOUR_CALM` |
/// | `idle_frames` | GOAWAY with `ENHANCE_YOUR_CALM` |
/// | `owed_frames` | backpressure: input processing pauses until the client reads |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of concurrent streams. With `None` there is no limit and none is
    /// advertised, because some clients read the largest value as negative.
    pub calls: Option<u32>,
    /// The maximum size of a request's header list in bytes, counting 32 extra for each field.
    pub header_bytes: u32,
    /// The receive window of each stream: how many unreleased bytes may arrive. At least 65,535.
    pub call_window: u32,
    /// As `call_window`, for the whole connection.
    pub connection_window: u32,
    /// The maximum frame payload in bytes, from 16,384 to 16,777,215.
    pub frame_bytes: u32,
    /// How many streams the client may cancel, or lose to a stream error, before their responses
    /// start. Each completed response lowers the count by one.
    pub cancelled: u32,
    /// The maximum number of consecutive frames that make no progress, such as empty DATA frames.
    pub idle_frames: u32,
    /// The maximum number of unsent control frames that the client has triggered: PING and SETTINGS
    /// acknowledgements, and resets. A change of the initial window size counts as several frames
    /// while many streams are open.
    pub owed_frames: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            calls: Some(10_000),
            header_bytes: 64 << 10,
            call_window: 1 << 20,
            connection_window: 4 << 20,
            frame_bytes: 16_384,
            cancelled: 1_000,
            idle_frames: 10_000,
            owed_frames: 1_000,
        }
    }
}

impl Limits {
    pub(crate) fn check(&self) {
        assert!(self.call_window >= 65_535, "call_window must be at least 65,535");
        assert!(self.connection_window >= 65_535, "connection_window must be at least 65,535");
        assert!(
            self.call_window.max(self.connection_window) < 1 << 31,
            "windows must be below 2^31"
        );
        assert!(
            (16_384..1 << 24).contains(&self.frame_bytes),
            "frame_bytes must be 16,384 to 16,777,215"
        );
    }
}
