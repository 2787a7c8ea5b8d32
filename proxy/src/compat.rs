//! Aliases that keep the names of earlier releases compiling.

use crate::Endpoints;

/// The former name of [`Endpoints`].
#[deprecated(note = "renamed to `Endpoints`")]
pub type Places = Endpoints;
