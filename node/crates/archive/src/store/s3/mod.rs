//! An archive in an S3 bucket. `object_store` signs and retries the requests, and renews the
//! credentials.

mod client;
mod credentials;
mod failure;
mod listing;
mod settings;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::{AmazonS3, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ListResult, ObjectStoreExt, RetryConfig};
use tokio::runtime::{Builder, Runtime};

use self::client::Client;
use self::settings::Settings;
use super::{Location, OnRetry, Store};
use crate::Error;

const CONCURRENCY: usize = 16;

/// The timeout for a request, and for its response's body. Large bodies get more time.
const TIMEOUT: Duration = Duration::from_secs(20);

fn retries(is_restore: bool) -> RetryConfig {
    // An archiver reports a failure and repeats its work, so its retries only cover brief faults. A
    // retry reuses the signature, whose temporary credentials are valid for at least 5 minutes.
    let (max_retries, seconds) = if is_restore { (usize::MAX, 300) } else { (3, 5) };
    RetryConfig { max_retries, retry_timeout: Duration::from_secs(seconds), ..Default::default() }
}

/// Validates the settings, without using the network.
pub(super) fn open(
    location: &Location,
    on_retry: Option<OnRetry>,
) -> Result<Arc<dyn Store>, Error> {
    Ok(Arc::new(Bucket::new(location, TIMEOUT, on_retry).map_err(Error::Invalid)?))
}

struct Bucket {
    client: AmazonS3,
    /// Adds a checksum to uploads. Object Lock needs one, and some other stores reject it.
    checksumming: AmazonS3,
    sends_checksums: AtomicBool,
    url: String,
    /// Empty, or ends with a slash.
    prefix: String,
    /// Drives the connections. `None` only while the store is dropped.
    runtime: Option<Runtime>,
}

impl Bucket {
    fn new(
        location: &Location,
        timeout: Duration,
        on_retry: Option<OnRetry>,
    ) -> Result<Self, String> {
        let Settings { builder, bucket, prefix, ca_file, proxy } = Settings::parse(location)?;
        let url = format!("s3://{bucket}/{prefix}").trim_end_matches('/').to_owned();
        let builder = builder
            .with_retry(retries(on_retry.is_some()))
            .with_http_connector(Client::new(ca_file, proxy, timeout, on_retry)?)
            .with_disable_bulk_delete(true);
        let invalid = |error| format!("cannot use {url}: {error}");
        let client = builder.clone().build().map_err(invalid)?;
        let builder = builder.with_credentials(Arc::clone(client.credentials()));
        let checksumming =
            builder.with_checksum_algorithm(Checksum::SHA256).build().map_err(invalid)?;
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("revd-s3")
            .enable_all()
            .build()
            .map_err(|error| format!("cannot start a thread for {url}: {error}"))?;
        Ok(Self {
            client,
            checksumming,
            sends_checksums: true.into(),
            url,
            prefix,
            runtime: Some(runtime),
        })
    }

    fn wait<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        let runtime = self.runtime.as_ref().expect("the store is not being dropped");
        runtime.block_on(request).map_err(|error| failure::cause(&error))
    }

    fn path(&self, name: &str) -> io::Result<Path> {
        Path::parse(format!("{}{name}", self.prefix)).map_err(io::Error::other)
    }

    fn name<'p>(&self, path: &'p Path) -> Option<&'p str> {
        path.as_ref().strip_prefix(&self.prefix)
    }

    fn list_pages(
        &self,
        prefix: &str,
        mut options: PaginatedListOptions,
        visit: &mut dyn FnMut(ListResult),
    ) -> io::Result<()> {
        let prefix = Some(prefix).filter(|prefix| !prefix.is_empty());
        loop {
            let page = self.wait(self.client.list_paginated(prefix, options.clone()))?;
            visit(page.result);
            match page.page_token.filter(|token| !token.is_empty()) {
                None => return Ok(()),
                token if token == options.page_token => {
                    return Err(io::Error::other("the server repeats a page of the listing"));
                }
                token => (options.page_token, options.offset) = (token, None),
            }
        }
    }
}

fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Store for Bucket {
    fn url(&self) -> String {
        self.url.clone()
    }

    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        let path = self.path(name)?;
        let put = |has_checksum| {
            let client = if has_checksum { &self.checksumming } else { &self.client };
            self.wait(client.put(&path, bytes.clone().into())).map(drop)
        };
        let has_checksum = self.sends_checksums.load(Relaxed);
        match put(has_checksum) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                put(!has_checksum).map_err(|_| error)?;
                self.sends_checksums.store(!has_checksum, Relaxed);
                Ok(())
            }
            result => result,
        }
    }

    fn get(&self, name: &str) -> io::Result<Option<Bytes>> {
        let path = self.path(name)?;
        found(self.wait(async { self.client.get(&path).await?.bytes().await }))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        found(self.wait(self.client.delete(&self.path(name)?))).map(drop)
    }

    fn directories(&self) -> io::Result<Vec<String>> {
        let options = PaginatedListOptions { delimiter: Some("/".into()), ..Default::default() };
        let mut names = Vec::new();
        self.list_pages(&self.prefix, options, &mut |page| {
            let listed = page.common_prefixes.iter().filter_map(|path| self.name(path));
            names.extend(listed.map(str::to_owned));
        })?;
        Ok(names)
    }

    fn list(&self, dir: &str, after: &str, visit: &mut dyn FnMut(&str)) -> io::Result<()> {
        let offset = (!after.is_empty()).then(|| format!("{}{after}", self.prefix));
        let options = PaginatedListOptions { offset, ..Default::default() };
        self.list_pages(&format!("{}{dir}/", self.prefix), options, &mut |page| {
            let names = page.objects.iter().filter_map(|file| self.name(&file.location));
            // A server may ignore the offset.
            names.filter(|name| *name > after).for_each(&mut *visit);
        })
    }

    fn concurrency(&self) -> usize {
        CONCURRENCY
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        // Dropping a runtime waits for its threads, which panics within another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
