//! Health checks, metrics, traces and profiles.
//!
//! - [`endpoints`]: routes a request to one of the following;
//! - [`health`], [`probe`]: `/health`, `/livez` and `/readyz`; [`health_results`] counts their
//!   results;
//! - [`metrics`], `vars`, [`profiles`]: `/metrics`, `/debug/vars` and `/debug/pprof`;
//! - `traces`: distributed tracing, exported over OTLP.
//!
//! The endpoints query a [`Member`], which is a trait. They can therefore respond while the member
//! is still [`Starting`], and a unit test can present any state of a member.

pub mod endpoints;
pub mod health;
pub mod health_results;
pub mod member;
pub mod metrics;
pub mod probe;
pub mod profiles;
pub mod starting;
pub(crate) mod traces;
mod vars;

pub use health_results::HealthResults;
pub use member::{Member, MemberFacts};
pub use starting::Starting;
