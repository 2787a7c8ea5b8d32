//! Client-level tests of authentication, RBAC, locks, elections and the JSON gateway, against
//! servers on a simulated disk.

mod access_levels;
mod advisories;
mod gateway;
mod large_responses;
mod locks;
mod long_lists;
mod precedence;
mod revocation;
mod token_keys;
mod tokens;
mod world;
