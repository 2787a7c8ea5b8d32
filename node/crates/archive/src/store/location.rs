//! The settings that name an archive.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use url::Url;

use super::{Directory, OnRetry, Store};
use crate::Error;

/// Where an archive is, and what is needed to access it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Location {
    /// `file:///DIRECTORY` or `s3://BUCKET/PREFIX`.
    pub url: String,
    /// The file with the encryption [keys](crate::Keys).
    pub key_file: Option<PathBuf>,
    /// The `AWS_*` environment variables, which have S3's credentials, region and endpoint.
    pub variables: Vec<(String, String)>,
}

impl Location {
    /// Keeps those variables of `environment` that concern S3.
    pub fn new(
        url: &str,
        key_file: Option<PathBuf>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Self {
        let variables = environment.into_iter().filter(|(name, _)| name.starts_with("AWS_"));
        Self { url: url.trim().to_owned(), key_file, variables: variables.collect() }
    }

    /// The directory, if the URL is a valid `file://` URL.
    #[must_use]
    pub fn directory(&self) -> Option<PathBuf> {
        let url = Url::parse(&self.url).ok().filter(|_| self.url.starts_with("file:/"))?;
        let is_path = url.query().is_none() && url.fragment().is_none() && url.path() != "/";
        url.to_file_path().ok().filter(|_| is_path)
    }

    #[cfg_attr(not(feature = "s3"), expect(unused_variables))]
    pub(crate) fn open(&self, on_retry: Option<OnRetry>) -> Result<Arc<dyn Store>, Error> {
        if let Some(root) = self.directory() {
            return Ok(Arc::new(Directory::new(Arc::new(revd_disk::Real::new()), root)));
        }
        let why = match self.url.split_once(':') {
            #[cfg(feature = "s3")]
            Some(("s3", _)) => return super::s3::open(self, on_retry),
            #[cfg(not(feature = "s3"))]
            Some(("s3", _)) => "needs the feature `s3`, which this build lacks",
            Some(("file", _)) => "needs an absolute path without ? or #, as in file:///mnt/archive",
            _ => "must have the form file:///DIRECTORY or s3://BUCKET/PREFIX",
        };
        // The URL is left out, because a mistyped one can contain credentials.
        Err(Error::Invalid(format!("the archive URL {why}")))
    }
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Location").field("key_file", &self.key_file).finish_non_exhaustive()
    }
}
