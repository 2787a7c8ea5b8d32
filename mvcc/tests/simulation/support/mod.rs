//! The reference model, random requests and the comparison of a store with the model.

pub(crate) mod model;
pub(crate) mod random;
pub(crate) mod verify;
#[allow(dead_code, reason = "the scenarios use the rest")]
#[path = "../../scenarios/rules/wire.rs"]
pub(crate) mod wire;
