//! The requests of each kind of load. The [generator](crate::generator) decides when they are sent.

pub mod bystander;
pub mod fill;
pub mod floods;
pub mod herd;
pub mod json;
pub mod keys;
pub mod kube;
pub mod leases;
pub mod light_load;
pub mod watches;
