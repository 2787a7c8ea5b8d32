//! Who is calling: passwords, tokens, and names in certificates.
//!
//! What is read here is read from callers who have not yet shown who they are, so everything has a
//! bound.

mod jwt;
mod level;
mod logins;
mod passwords;
mod tokens;

pub(crate) use level::{Called, Level, Visitor};
pub(crate) use logins::{Behind, Logins, check};
pub(crate) use passwords::HashError;

#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing {
    pub use super::jwt::fuzzing::*;
    pub use super::tokens::fuzzing::*;
}

/// Bytes that nobody can guess.
pub(crate) fn chance<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("the library ends the process without random numbers");
    bytes
}
