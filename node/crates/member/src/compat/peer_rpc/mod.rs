//! The released names in `peer_rpc`.

pub mod first_release;

#[deprecated(note = "renamed to `PeerClient`")]
pub type Calls = crate::peer_rpc::PeerClient;
