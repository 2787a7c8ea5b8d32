//! Entry points to private parsers for the targets in `tools/fuzz`. They are not a stable API.

pub use crate::auth::fuzzing::*;
pub use crate::gateway::fuzzing::*;
pub use crate::grpc::fuzzing::*;
pub use crate::transport::http2::fuzzing::*;
pub use crate::v2::fuzzing::*;
