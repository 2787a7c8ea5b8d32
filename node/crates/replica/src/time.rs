//! The time that a driver passes in.

/// A time in nanoseconds on the driver's monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Now(pub u64);

impl std::ops::Add<std::time::Duration> for Now {
    type Output = Self;

    fn add(self, duration: std::time::Duration) -> Self {
        self.plus(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
    }
}

/// The time since an earlier one, or zero if that is later.
impl std::ops::Sub for Now {
    type Output = std::time::Duration;

    fn sub(self, earlier: Self) -> Self::Output {
        std::time::Duration::from_nanos(self.since(earlier))
    }
}

impl Now {
    pub(crate) fn plus(self, nanoseconds: u64) -> Self {
        Self(self.0.saturating_add(nanoseconds))
    }

    /// The time since `earlier`, or 0 if that is later.
    pub(crate) fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
