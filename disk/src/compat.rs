//! Former names of public items, kept so that existing code compiles.

/// The former name of [`request_short_time_slices`](crate::request_short_time_slices).
///
/// # Errors
///
/// As [`request_short_time_slices`](crate::request_short_time_slices).
#[deprecated(note = "renamed to `request_short_time_slices`")]
pub fn take_short_turns() -> std::io::Result<()> {
    crate::request_short_time_slices()
}
