//! Users, roles and tokens, and the JSON gateway, as clients meet them, at servers on a simulated
//! disk.

mod advisories;
mod gateway;
mod later;
mod levels;
mod queues;
mod responses;
mod revocation;
mod token_keys;
mod tokens;
mod world;
