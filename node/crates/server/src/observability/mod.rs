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

pub(crate) mod endpoints;
pub(crate) mod health;
pub(crate) mod health_results;
pub(crate) mod member;
pub(crate) mod metrics;
pub(crate) mod probe;
pub(crate) mod profiles;
pub(crate) mod reloads;
pub(crate) mod starting;
pub(crate) mod traces;
mod vars;

pub(crate) use health_results::HealthResults;
pub(crate) use member::Member;
pub use member::MemberFacts;
pub(crate) use starting::Starting;
