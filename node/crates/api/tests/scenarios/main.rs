//! Tests of the protobuf definitions.

mod definitions;
mod responses;
