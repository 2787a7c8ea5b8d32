//! The limit on the size of a key space.

/// A limit on [`Store::quota_bytes`](crate::Store::quota_bytes), which includes the history.
///
/// Check it before a write that adds data. Deletions and compaction are exempt, because they free
/// space. A [`Store`](crate::Store) does not check it by itself: replicas differ in the bytes that
/// they use, and must not differ in the writes that they reject.
///
/// ```
/// use revd_mvcc::Quota;
///
/// assert!(Quota::DEFAULT.admits(1 << 30, 1_000));
/// assert!(!Quota::new(5_000).admits(4_000, 1_000));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota(u64);

impl Quota {
    /// 2 GiB, as in etcd.
    pub const DEFAULT: Self = Self(2 << 30);

    /// No limit.
    pub const UNLIMITED: Self = Self(u64::MAX);

    /// A quota of this many bytes.
    #[must_use]
    pub const fn new(bytes: u64) -> Self {
        Self(bytes)
    }

    /// The limit in bytes.
    #[must_use]
    pub const fn bytes(self) -> u64 {
        self.0
    }

    /// Whether a store that uses `used` bytes may add `added` bytes.
    #[must_use]
    pub const fn admits(self, used: u64, added: u64) -> bool {
        used.saturating_add(added) < self.0
    }

    /// Whether at least 10% of the quota is free.
    #[must_use]
    pub const fn is_ample(self, used: u64) -> bool {
        used <= self.0 - self.0 / 10
    }
}

impl Default for Quota {
    fn default() -> Self {
        Self::DEFAULT
    }
}
