//! Sends guarded transactions, and finds out what each has done.

use std::slice;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use revd_client::etcdserverpb::RangeRequest;
use revd_client::{Channel, Client, Code, Error, KeyValue, StatusKind, Txn, request};

use super::Revisions;
use super::step::Step;
use crate::failure::{Failure, Outcome, code, is_too_large};
use crate::read::scan::decode;
use crate::text::quote;

/// The default of the servers' `--max-txn-ops`.
pub(super) const TXN_KEYS_MAX: usize = 128;
/// Below the default of the servers' `--max-request-bytes`, which is 1.5 MiB.
const TXN_BYTES_MAX: usize = 1 << 20;
const ATTEMPTS_MAX: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_millis(300);
const LISTED_KEYS_MAX: usize = 10;

/// A number of keys, and the first few of them.
#[derive(Default)]
pub struct KeySample {
    /// The number of all keys.
    pub count: u64,
    /// At most ten of them.
    pub first: Vec<Bytes>,
}

impl KeySample {
    fn add(&mut self, step: &Step) {
        self.count += 1;
        if self.first.len() < LISTED_KEYS_MAX {
            self.first.push(step.key.clone());
        }
    }
}

/// What an undo has done.
#[derive(Default)]
pub struct Report {
    /// The number of keys that now are as planned.
    pub done: u64,
    /// The revisions of the undo's own writes.
    pub revisions: Revisions,
    /// How many of them were identified by their content, because the response was lost.
    pub inferred: u64,
    /// Another client has changed these keys since the plan.
    pub conflicts: KeySample,
    /// These exceed the size limit of a request.
    pub too_large: KeySample,
    /// These may have been written, in revisions that the report lacks.
    pub unknown: KeySample,
    /// These were deleted for a replacement, whose put has failed.
    pub half_replaced: KeySample,
}

pub(super) struct Writer<'a, C> {
    client: &'a Client<C>,
    plan_revision: i64,
    is_cancelled: &'a AtomicBool,
    /// Shrinks when the server rejects a transaction.
    keys_max: AtomicUsize,
    report: Mutex<Report>,
}

impl<'a, C: Channel> Writer<'a, C> {
    pub(super) fn new(
        client: &'a Client<C>,
        plan_revision: i64,
        is_cancelled: &'a AtomicBool,
    ) -> Self {
        let (keys_max, report) = (AtomicUsize::new(TXN_KEYS_MAX), Mutex::default());
        Self { client, plan_revision, is_cancelled, keys_max, report }
    }

    pub(super) fn report(&self) -> MutexGuard<'_, Report> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes the steps in one transaction if possible. Halves one that has a conflict or exceeds a
    /// limit.
    pub(super) async fn write(&self, steps: &[Step]) -> Outcome {
        let mut pending = vec![steps];
        while let Some(steps) = pending.pop() {
            if self.is_cancelled.load(Relaxed) {
                return Err(Failure::new(code::INTERRUPTED, "it was interrupted"));
            }
            let is_finished = match steps {
                [step] => self.write_one(step).await.map(|()| true),
                _ => self.write_several(steps).await,
            };
            match is_finished {
                Ok(true) => {}
                Ok(false) => {
                    let (first, second) = steps.split_at(steps.len() / 2);
                    pending.extend([second, first]);
                }
                Err(error) => return Err(self.failure(steps, error).await),
            }
        }
        Ok(())
    }

    /// The server does not say for which key of a transaction a permission is missing.
    async fn failure(&self, steps: &[Step], error: Error) -> Failure {
        let mut what = format!("the transaction that starts with {} failed", quote(&steps[0].key));
        if is_denied(&error) {
            for step in steps {
                let Err(rejection) = self.probe(step).await else { continue };
                if is_denied(&rejection) {
                    what = format!("the user may not write {}", quote(&step.key));
                }
                break;
            }
        }
        let cause = Failure::from(error);
        Failure { message: format!("{what}: {cause}"), ..cause }
    }

    /// Shows whether the server rejects a step. It writes nothing, because no key has this guard.
    async fn probe(&self, step: &Step) -> Result<(), Error> {
        self.send(&[Step { guard: -1, ..step.clone() }]).await.0.map(drop)
    }

    /// Returns false if the steps have to be divided.
    async fn write_several(&self, steps: &[Step]) -> Result<bool, Error> {
        let bytes: usize = steps.iter().map(Step::bytes).sum();
        if steps.len() > self.keys_max.load(Relaxed) || bytes > TXN_BYTES_MAX {
            return Ok(false);
        }
        match self.commit(steps).await {
            Ok(true) => {
                self.report().done += steps.len() as u64;
                Ok(true)
            }
            Err(error) if error.is(StatusKind::TooManyOps) => {
                self.keys_max.fetch_min(steps.len() - 1, Relaxed);
                Ok(false)
            }
            Err(error) if exceeds_size_limit(&error) => Ok(false),
            other => other,
        }
    }

    async fn write_one(&self, step: &Step) -> Result<(), Error> {
        let result = match step.is_replacement {
            true => self.replace(step).await,
            false => self.commit(slice::from_ref(step)).await,
        };
        if result.as_ref().is_err_and(exceeds_size_limit) {
            self.report().too_large.add(step);
        } else if result? || step.results_in(read_key(self.client, &step.key, 0).await?.0.as_ref())
        {
            self.report().done += 1;
        } else {
            self.report().conflicts.add(step);
        }
        Ok(())
    }

    async fn replace(&self, step: &Step) -> Result<bool, Error> {
        // The object must stay if the server would reject the put for its size or the quota.
        self.probe(step).await?;
        if !self.commit(&[Step { value: None, ..step.clone() }]).await? {
            return Ok(false);
        }
        let put = self.commit(&[Step { guard: 0, ..step.clone() }]).await;
        put.inspect_err(|_| self.report().half_replaced.add(step))
    }

    /// Records the revision of the steps. Returns false if a guard has prevented them.
    async fn commit(&self, steps: &[Step]) -> Result<bool, Error> {
        let before = self.report().revisions.last().max(self.plan_revision);
        let (mut result, is_uncertain) = self.send(steps).await;
        if is_uncertain && !matches!(result, Ok(Some(_))) {
            match self.find(steps, before).await {
                Ok(Some(revision)) => {
                    self.report().inferred += 1;
                    result = Ok(Some(revision));
                }
                Ok(None) if !result.as_ref().is_err_and(Error::is_transient) => {}
                // The read has failed, or a request without a response can still be applied.
                found => {
                    steps.iter().for_each(|step| self.report().unknown.add(step));
                    result = result.and(found);
                }
            }
        }
        let Some(revision) = result? else { return Ok(false) };
        self.report().revisions.insert(revision, revision);
        Ok(true)
    }

    /// Returns the revision if the last attempt has written, and whether a failed one may have.
    /// Retrying is safe, because an attempt that is applied fails the guards of the others.
    async fn send(&self, steps: &[Step]) -> (Result<Option<i64>, Error>, bool) {
        let (mut attempts, mut is_uncertain) = (0_u32, false);
        loop {
            let txn = steps.iter().fold(Txn::new(), |txn, step| step.add_to(txn));
            let error = match self.client.txn(txn).await {
                Ok(response) => {
                    let revision = response.header.unwrap_or_default().revision;
                    return (Ok(response.succeeded.then_some(revision)), is_uncertain);
                }
                Err(error) => error,
            };
            attempts += 1;
            is_uncertain |= error.is_uncertain() || error.is(StatusKind::NoSpace);
            let is_transient = error.is_transient() || error.is(StatusKind::TooManyRequests);
            if !is_transient || attempts == ATTEMPTS_MAX || self.is_cancelled.load(Relaxed) {
                return (Err(error), is_uncertain);
            }
            tokio::time::sleep(RETRY_DELAY * attempts).await;
        }
    }

    /// Finds the revision after `before` that has applied the steps. It can only be the first to
    /// change one of their keys, which other clients may have changed again.
    async fn find(&self, steps: &[Step], mut before: i64) -> Result<Option<i64>, Error> {
        let (client, first) = (self.client, &steps[0]);
        let (current, mut after) = read_key(client, &first.key, 0).await?;
        if first.expects(current.as_ref()) {
            return Ok(None);
        }
        while after - before > 1 {
            let middle = before + (after - before) / 2;
            match first.expects(read_key(client, &first.key, middle).await?.0.as_ref()) {
                true => before = middle,
                false => after = middle,
            }
        }
        for step in steps {
            let (old, _) = read_key(client, &step.key, before).await?;
            let (new, _) = read_key(client, &step.key, after).await?;
            if !step.expects(old.as_ref()) || !step.results_in(new.as_ref()) {
                return Ok(None);
            }
        }
        Ok(Some(after))
    }
}

/// Reads a key at a revision, or at the current one for 0. Also returns the current revision.
/// The read is always linearizable, because it decides whether a write was applied.
async fn read_key(
    client: &Client<impl Channel>,
    key: &Bytes,
    revision: i64,
) -> Result<(Option<KeyValue>, i64), Error> {
    let response = client.range(RangeRequest { revision, ..request::get(key.clone()) }).await?;
    Ok((decode(&response)?.pop(), response.header.unwrap_or_default().revision))
}

fn exceeds_size_limit(error: &Error) -> bool {
    is_too_large(error) || error.is(StatusKind::AboveClientLimit)
}

fn is_denied(error: &Error) -> bool {
    error.status().is_some_and(|status| status.code() == Code::PermissionDenied)
}
