//! The writes of a [`Db`] that do not block.

use std::time::Duration;

use super::{BoxError, Db, Error, Pending, Result, Transaction, WriteBatch, copy, transaction};
use crate::{Interval, LeaseId};

/// Writing without blocking, on any async runtime or none. Each call queues the write at once, and
/// it takes effect before that of any later call, blocking or not. Reads see it once it is durable.
/// Up to 65,536 writes with 256 MiB can wait; further ones fail with [`Error::QueueFull`].
impl Db {
    /// Like [`Db::put`].
    pub fn put_async(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Pending<i64> {
        self.put_with_lease_async(key, value, LeaseId(0))
    }

    /// Like [`Db::put_with_lease`].
    pub fn put_with_lease_async(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: impl Into<LeaseId>,
    ) -> Pending<i64> {
        self.shared.inbox.submit_put(&self.scope.key(key.as_ref()), value.as_ref(), lease.into())
    }

    /// Like [`Db::delete`].
    pub fn delete_async(&self, key: impl AsRef<[u8]>) -> Pending<bool> {
        let (scope, key) = (self.scope.clone(), copy(key));
        self.shared
            .inbox
            .submit(key.len(), move |writer| Ok(writer.delete(&scope, key.into())? > 0))
    }

    /// Like [`Db::delete_range`].
    pub fn delete_range_async(&self, keys: impl Into<Interval>) -> Pending<u64> {
        let (scope, keys) = (self.scope.clone(), keys.into());
        let bytes = keys.start().len() + keys.end().map_or(0, |end| end.len());
        self.shared.inbox.submit(bytes, move |writer| Ok(writer.delete(&scope, keys)? as u64))
    }

    /// Like [`Db::delete_prefix`].
    pub fn delete_prefix_async(&self, prefix: impl AsRef<[u8]>) -> Pending<u64> {
        self.delete_range_async(Interval::prefix(copy(prefix)))
    }

    /// Like [`Db::write`].
    pub fn write_async(&self, batch: WriteBatch) -> Pending<i64> {
        let (bytes, writes) = (batch.bytes(), batch.into_writes(&self.scope));
        self.shared.inbox.submit(bytes, move |writer| writes?.apply(writer))
    }

    /// Like [`Db::compare_and_swap`].
    pub fn compare_and_swap_async<V: AsRef<[u8]>>(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<V>,
        new: Option<V>,
    ) -> Pending<bool> {
        let (scope, key, values) =
            (self.scope.clone(), copy(key), [expected, new].map(|it| it.map(copy)));
        let bytes = key.len() + values.iter().flatten().map(|value| value.len()).sum::<usize>();
        self.shared.inbox.submit(bytes, move |writer| {
            let [expected, new] = values;
            transaction::run_contained(writer, &scope, |txn| {
                txn.compare_and_swap(key, expected, new)
            })?
        })
    }

    /// Like [`Db::transact`], but `body` runs on the store's thread. A panic in it is
    /// [`Error::Aborted`].
    pub fn transact_async<T: Send + 'static>(
        &self,
        body: impl FnOnce(&mut Transaction<'_>) -> Result<T, BoxError> + Send + 'static,
    ) -> Pending<T> {
        let scope = self.scope.clone();
        self.shared.inbox.submit(size_of_val(&body), move |writer| {
            transaction::run_contained(writer, &scope, body)?.map_err(Error::of_body)
        })
    }

    /// Like [`Db::transact_async`], but the inner result is that of `body`, unchanged.
    pub fn try_transact_async<T: Send + 'static, E: Send + 'static>(
        &self,
        body: impl FnOnce(&mut Transaction<'_>) -> Result<T, E> + Send + 'static,
    ) -> Pending<Result<T, E>> {
        let scope = self.scope.clone();
        self.shared.inbox.submit(size_of_val(&body), move |writer| {
            transaction::run_contained(writer, &scope, body)
        })
    }

    /// Like [`Db::grant_lease`].
    pub fn grant_lease_async(&self, ttl: Duration) -> Pending<LeaseId> {
        self.shared.inbox.submit(0, move |writer| writer.grant(ttl))
    }

    /// Like [`Db::keep_alive`].
    pub fn keep_alive_async(&self, lease: impl Into<LeaseId>) -> Pending<()> {
        let renewal = self.shared.inbox.begin_renewal(lease.into());
        self.shared.inbox.submit(0, move |writer| writer.renew(renewal?)).optional()
    }

    /// Like [`Db::revoke_lease`].
    pub fn revoke_lease_async(&self, lease: impl Into<LeaseId>) -> Pending<()> {
        let lease = lease.into();
        self.shared.inbox.submit(0, move |writer| writer.revoke(lease))
    }
}
