//! The crate's locks: those of parking_lot, instrumented in unit tests.
//!
//! In unit tests each lock is also a scheduling point, so that [`crate::interleavings`] can explore
//! interleavings that rarely occur otherwise.

#[cfg(test)]
pub(crate) use explored::{Mutex, RwLock, exploring};
#[cfg(not(test))]
pub(crate) use parking_lot::{Mutex, RwLock};

#[cfg(test)]
mod explored {
    use std::cell::Cell;
    use std::time::Duration;

    use parking_lot::{MutexGuard, RwLockReadGuard, RwLockWriteGuard};

    thread_local! {
        /// Shuttle runs all threads of an exploration as coroutines on one OS thread.
        static IS_EXPLORING: Cell<bool> = const { Cell::new(false) };
    }

    /// Runs an exploration, during which every lock taken on this thread is a scheduling point.
    pub(crate) fn exploring(explore: impl FnOnce()) {
        IS_EXPLORING.set(true);
        explore();
        IS_EXPLORING.set(false);
    }

    /// A scheduling point. This is not `yield_now`, because that also counts as a wakeup and would
    /// hide lost wakeups.
    fn switch() {
        shuttle::thread::sleep(Duration::ZERO);
    }

    /// Takes a lock, with scheduling points before the attempt, while the lock is contended, and
    /// after acquiring it. `None` outside explorations.
    fn acquire<G>(try_lock: impl Fn() -> Option<G>) -> Option<G> {
        if !IS_EXPLORING.get() {
            return None;
        }
        switch();
        loop {
            if let Some(guard) = try_lock() {
                switch();
                return Some(guard);
            }
            shuttle::thread::yield_now();
        }
    }

    #[derive(Debug, Default)]
    pub(crate) struct Mutex<T>(parking_lot::Mutex<T>);

    impl<T> Mutex<T> {
        pub(crate) fn new(value: T) -> Self {
            Self(parking_lot::Mutex::new(value))
        }

        pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
            acquire(|| self.0.try_lock()).unwrap_or_else(|| self.0.lock())
        }
    }

    #[derive(Debug, Default)]
    pub(crate) struct RwLock<T>(parking_lot::RwLock<T>);

    impl<T> RwLock<T> {
        pub(crate) fn new(value: T) -> Self {
            Self(parking_lot::RwLock::new(value))
        }

        pub(crate) fn read(&self) -> RwLockReadGuard<'_, T> {
            acquire(|| self.0.try_read()).unwrap_or_else(|| self.0.read())
        }

        pub(crate) fn write(&self) -> RwLockWriteGuard<'_, T> {
            acquire(|| self.0.try_write()).unwrap_or_else(|| self.0.write())
        }
    }
}
