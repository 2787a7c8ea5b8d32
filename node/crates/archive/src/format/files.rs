//! Reads and writes whole files, and tells a damaged file from a damaged response.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use super::envelope;
use super::name::Id;
use crate::{Archive, Error};

/// How often a file is read while each response has other wrong bytes.
const READS_MAX: usize = 5;

const CACHE_BYTES_MAX: usize = 32 << 20;

/// Keeps the first files that are read, for a second pass.
#[derive(Default)]
pub(crate) struct Cache {
    files: BTreeMap<Id, Bytes>,
    bytes: usize,
}

impl Archive {
    pub(crate) fn with_cache(&self) -> Self {
        Self { cache: Some(Arc::new(Mutex::default())), ..self.clone() }
    }

    fn cache(&self) -> Option<MutexGuard<'_, Cache>> {
        self.cache.as_ref()?.lock().ok()
    }

    pub(super) fn put(&self, name: &str, file: Bytes) -> Result<(), Error> {
        let bytes = file.len() as u64;
        self.store.put(name, file).map_err(|error| self.failed("write", name, error))?;
        (self.on_transfer)(bytes);
        Ok(())
    }

    pub(crate) fn delete(&self, name: &str) -> Result<(), Error> {
        self.store.delete(name).map_err(|error| self.failed("delete", name, error))
    }

    pub(super) fn get_unverified(&self, name: &str) -> Result<Option<Bytes>, Error> {
        self.store.get(name).map_err(|error| self.failed("read", name, error))
    }

    /// Reads a file with this id. It is corrupt only if two responses have the same wrong bytes.
    pub(super) fn get(&self, name: &str, id: Id) -> Result<Bytes, Error> {
        if let Some(file) = self.cache().and_then(|cache| cache.files.get(&id).cloned()) {
            return Ok(file);
        }
        let mut previous = None;
        for _ in 0..READS_MAX {
            let file = self.get_unverified(name)?.ok_or_else(|| Error::missing(name))?;
            let found = envelope::id(&file);
            if found == id {
                (self.on_transfer)(file.len() as u64);
                let fits = |it: &MutexGuard<'_, Cache>| it.bytes + file.len() <= CACHE_BYTES_MAX;
                if let Some(mut cache) = self.cache().filter(fits) {
                    cache.bytes += file.len();
                    cache.files.insert(id, file.clone());
                }
                return Ok(file);
            }
            if previous.replace(found) == Some(found) {
                return Err(Error::corrupt(name, "its checksum does not match"));
            }
        }
        Err(self.failed("read", name, io::Error::other("each response has other wrong bytes")))
    }

    pub(super) fn get_all(&self, files: &[(String, Id)]) -> Vec<Result<Bytes, Error>> {
        let get = |(name, id): &(String, Id)| self.get(name, *id);
        if let [only] = files {
            return vec![get(only)];
        }
        std::thread::scope(|scope| {
            let spawn = |file| std::thread::Builder::new().spawn_scoped(scope, move || get(file));
            let threads: Vec<_> = files.iter().map(spawn).collect();
            let files = files.iter().zip(threads).map(|(file, thread)| match thread {
                Ok(thread) => thread.join().unwrap_or_else(|it| std::panic::resume_unwind(it)),
                Err(_) => get(file),
            });
            files.collect()
        })
    }
}
